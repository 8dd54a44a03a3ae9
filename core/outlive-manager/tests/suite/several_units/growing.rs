//! Growth without one of the mirrors.

use CopyState::{Away, InSync, Mending};

use super::*;

const WITHOUT_B: [(usize, CopyState); 3] = [(A, InSync), (B, Away), (C, InSync)];

/// A site with the region `r`, and the connections of its owner.
async fn owned(copies: u32, min_copies: u32) -> (Site, Vec<Data>) {
    let site = Site::new().await;
    let request = CreateRegionRequest {
        copies,
        min_copies,
        ..mirrored("r")
    };
    create(&site.client, request).await.unwrap();
    let owner = reconnected(&site, site.open("r", "p").await).await;
    (site, owner)
}

async fn reconnected(site: &Site, opened: Result<Opened, ControlError>) -> Vec<Data> {
    let owner = connect(&site.all_granted("r", opened).await);
    site.tend("r", 1, &[A, B, C].map(|place| (place, InSync)))
        .await
        .unwrap();
    site.until("the manager knows the connections", async || {
        let members = site.client.show("r").await.unwrap().members;
        members.iter().all(|member| member.state() == InSync)
    })
    .await;
    owner
}

/// The region's size, and what B lacks of it.
async fn sizes(site: &Site) -> (u64, u64) {
    let region = site.client.show("r").await.unwrap();
    (region.size, region.members[B].missing_bytes)
}

async fn await_grown(site: &Site, size: u64) {
    site.until("B has grown", async || sizes(site).await == (size, 0))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_first_sees_only_the_short_mirror_grows_it_later() {
    let (mut site, _owner) = owned(2, 1).await;
    site.close(B).await;
    site.client.resize("r", 3 * MIB, 1).await.unwrap();
    assert_eq!(sizes(&site).await, (3 * MIB, 2 * MIB));
    site.refuse_space(B, Some(ErrorCode::NoSpace));
    site.reopen(B).await;
    site.attached().await;
    site.close(A).await;
    site.restart_manager(B).await;
    site.attached().await;
    assert_eq!(sizes(&site).await, (MIB, 0));
    site.refuse_space(B, None);
    site.reopen(A).await;
    await_grown(&site, 3 * MIB).await;
    let owner = reconnected(&site, site.reconnect_owner("r", 1).await).await;
    let lens: Vec<_> = owner.iter().map(|data| data.len).collect();
    assert_eq!(lens, [3 * MIB, 3 * MIB, WITNESS_BYTES]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_without_room_stops_growth_only_while_it_is_in_use() {
    let (site, _owner) = owned(2, 1).await;
    site.refuse_space(B, Some(ErrorCode::NoSpace));
    let refusal = async || site.client.resize("r", 2 * MIB, 1).await.unwrap_err().code;
    assert_eq!(refusal().await, ErrorCode::NoSpace);
    site.cut_off(B).await;
    site.client.resize("r", 2 * MIB, 1).await.unwrap();
    site.reconnect(B);
    site.attached().await;
    let _owner = reconnected(&site, site.reconnect_owner("r", 1).await).await;
    // The owner has not used the new space, and would lose B if it did.
    assert_eq!(refusal().await, ErrorCode::NoSpace);

    assert!(site.tend("r", 1, &WITHOUT_B).await.unwrap().members.is_empty());
    site.client.resize("r", 3 * MIB, 1).await.unwrap();
    assert_eq!(sizes(&site).await, (3 * MIB, 2 * MIB));
    site.refuse_space(B, None);
    await_grown(&site, 3 * MIB).await;
    site.until("the owner gets a ticket for B", async || {
        site.tend("r", 1, &WITHOUT_B).await.unwrap().members.len() == 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn growth_does_not_wait_for_a_silent_mirror_that_the_owner_has_lost() {
    let (site, _owner) = owned(2, 1).await;
    site.tend("r", 1, &WITHOUT_B).await.unwrap();
    let silence = site.answering(B);
    let silent = silence.lock().await;
    site.client.resize("r", 3 * MIB, 1).await.unwrap();
    drop(silent);
    await_grown(&site, 3 * MIB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_grows_only_if_its_owner_can_commit_without_the_unreachable_mirror() {
    for (copies, min_copies, [first, third], grows) in [
        (2, 1, [Mending, InSync], false),
        (2, 1, [InSync, Away], false),
        (2, 2, [InSync, InSync], false),
        (3, 2, [InSync, Mending], false),
        (3, 2, [InSync, InSync], true),
    ] {
        let (site, _owner) = owned(copies, min_copies).await;
        site.cut_off(B).await;
        site.tend("r", 1, &[(A, first), (B, InSync), (C, third)])
            .await
            .unwrap();
        let refusal = site.client.resize("r", 2 * MIB, 1).await.err();
        assert_eq!(
            refusal.map(|it| it.code),
            (!grows).then_some(ErrorCode::UnitUnreachable)
        );
        assert_eq!(sizes(&site).await.0 > MIB, grows);
    }
}
