//! Units whose regions others take over.

use super::*;

const IN_SYNC: CopyState = CopyState::InSync;

/// Creates a region, and connects its owner to all members.
async fn owned(site: &Site, name: &str) -> Vec<Data> {
    site.create_on_first_three(name).await;
    connect(&site.all_granted(name, site.open(name, "p").await).await)
}

async fn members_are(site: &Site, name: &str, expected: &[usize]) {
    site.until("the members", async || {
        site.places(&site.client.show(name).await.unwrap()) == expected
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_unit_goes_when_its_successor_has_everything() {
    let site = Site::with(4, |_| {}).await;
    let free = site.free().await;
    let mut owners = Vec::new();
    for name in ["r", "s"] {
        owners.push(owned(&site, name).await);
        let all = [(A, IN_SYNC), (B, IN_SYNC), (C, IN_SYNC)];
        site.tend(name, 1, &all).await.unwrap();
    }
    assert_eq!(site.drain(A).await.unwrap().regions, ["r", "s"]);
    for (name, owner) in ["r", "s"].iter().zip(&mut owners) {
        members_are(&site, name, &[A, B, C, D]).await;
        // The owner learns of the other members when it asks for this one.
        owner[2].await_closed();
    }
    let resyncing = [(A, IN_SYNC), (B, IN_SYNC), (C, IN_SYNC), (D, CopyState::Mending)];
    site.tend("r", 1, &resyncing).await.unwrap();
    site.tend("s", 1, &resyncing.map(|(place, _)| (place, IN_SYNC)))
        .await
        .unwrap();
    members_are(&site, "s", &[B, C, D]).await;
    members_are(&site, "r", &[A, B, C, D]).await;
    let refused = site.remove(A).await.unwrap_err();
    assert!(refused.message.contains("holds regions"), "{}", refused.message);
    for name in ["r", "s"] {
        site.tend(name, 1, &resyncing.map(|(place, _)| (place, IN_SYNC)))
            .await
            .unwrap();
        members_are(&site, name, &[B, C, D]).await;
        // The owner's view may name the unit until it says otherwise.
        owners.remove(0)[0].read(0, 1).unwrap();
        site.tend(name, 1, &[(B, IN_SYNC), (C, IN_SYNC), (D, IN_SYNC)])
            .await
            .unwrap();
    }
    site.until("the unit is empty", async || {
        site.free().await["a:1"] == free["a:1"]
    })
    .await;
    site.remove(A).await.unwrap();
    assert_eq!(site.free().await.len(), 3);
    // It can come back.
    site.add_unit(A).await.unwrap();
    site.agreed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_copy_is_replaced_only_if_another_one_has_everything() {
    let mut site = Site::with(4, |network| network.mirror_away = Duration::ZERO).await;
    let mut owners = Vec::new();
    for name in ["r", "s"] {
        owners.push(owned(&site, name).await);
    }
    site.close(A).await;
    let report = |state| [(A, CopyState::Away), (B, state), (C, IN_SYNC)];
    site.tend("s", 1, &report(CopyState::Mending)).await.unwrap();
    site.tend("r", 1, &report(IN_SYNC)).await.unwrap();
    members_are(&site, "r", &[B, C, D]).await;
    members_are(&site, "s", &[A, B, C]).await;
    // The next owner may go on from another mirror than the one before.
    site.tend("s", 1, &report(IN_SYNC)).await.unwrap();
    members_are(&site, "s", &[B, C, D]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_is_lost_during_a_join_leaves_so_that_the_join_can_end() {
    let mut site = Site::with(4, |network| network.mirror_away = Duration::ZERO).await;
    let _owner = owned(&site, "r").await;
    site.tend("r", 1, &[(A, IN_SYNC), (B, IN_SYNC), (C, IN_SYNC)])
        .await
        .unwrap();
    site.drain(C).await.unwrap();
    members_are(&site, "r", &[A, B, C, D]).await;
    site.close(A).await;
    site.tend("r", 1, &[(A, CopyState::Away), (B, IN_SYNC), (C, IN_SYNC)])
        .await
        .unwrap();
    members_are(&site, "r", &[B, C, D]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_witness_is_replaced() {
    let mut site = Site::with(4, |network| network.witness_away = Duration::ZERO).await;
    let _owner = owned(&site, "r").await;
    site.close(C).await;
    site.tend("r", 1, &[(A, IN_SYNC), (B, IN_SYNC), (C, CopyState::Away)])
        .await
        .unwrap();
    members_are(&site, "r", &[A, B, D]).await;
    site.reopen(C).await;
    site.tend("r", 1, &[(A, IN_SYNC), (B, IN_SYNC), (D, IN_SYNC)])
        .await
        .unwrap();
    site.agreed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_dead_owner_said_replaces_no_copy() {
    let mut site = Site::with(4, |network| network.mirror_away = Duration::ZERO).await;
    let mut owners = Vec::new();
    for name in ["r", "s"] {
        owners.push(owned(&site, name).await);
        let all = [(A, IN_SYNC), (B, IN_SYNC), (C, IN_SYNC)];
        site.tend(name, 1, &all).await.unwrap();
    }
    drop(owners.remove(0));
    site.until("the owner is missed", async || {
        !site.client.show("r").await.unwrap().owner_alive
    })
    .await;
    site.close(A).await;
    // Each round looks at both regions.
    members_are(&site, "s", &[B, C, D]).await;
    site.agreed().await;
    members_are(&site, "r", &[A, B, C]).await;
}

/// Its owner may have said too late that this copy was the only one with everything.
#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_unit_lets_owners_in_until_one_can_do_without_it() {
    let mut site = Site::with(4, |network| network.mirror_away = Duration::ZERO).await;
    let owner = owned(&site, "r").await;
    site.close(A).await;
    site.tend("r", 1, &[(A, CopyState::Away), (B, IN_SYNC), (C, IN_SYNC)])
        .await
        .unwrap();
    members_are(&site, "r", &[B, C, D]).await;
    drop(owner);
    site.until("the owner is missed", async || {
        !site.client.show("r").await.unwrap().owner_alive
    })
    .await;
    site.reopen(A).await;
    site.attached().await;
    // A unit that answers late is left out of a grant, and given to the client that asks again.
    let lets_readers_in = async || {
        let reader = open_reader(&site.client, "r").await.unwrap();
        granted(&site, &reader).contains(&A)
    };
    site.until("it lets readers in", lets_readers_in).await;
    let mut opened = site.take_over("r", 1, "q").await.unwrap();
    site.until("it lets the owner in", async || {
        let is_in = granted(&site, &opened).contains(&A);
        if !is_in {
            opened = site.reconnect_owner("r", 2).await.unwrap();
        }
        is_in
    })
    .await;
    let _owner = connect(&opened);
    site.tend("r", 2, &[(B, IN_SYNC), (C, IN_SYNC), (D, IN_SYNC)])
        .await
        .unwrap();
    site.agreed().await;
    let reader = open_reader(&site.client, "r").await.unwrap();
    assert!(!granted(&site, &reader).contains(&A));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_unit_that_is_used_again_after_all_keeps_its_place() {
    let site = Site::with(4, |_| {}).await;
    let _owner = owned(&site, "r").await;
    let all = [(A, IN_SYNC), (B, IN_SYNC), (C, IN_SYNC), (D, IN_SYNC)];
    site.tend("r", 1, &all[..3]).await.unwrap();
    site.drain(A).await.unwrap();
    members_are(&site, "r", &[A, B, C, D]).await;
    site.add_unit(A).await.unwrap();
    site.tend("r", 1, &all).await.unwrap();
    members_are(&site, "r", &[A, B, C]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_unit_is_removed_if_the_site_would_then_depend_on_an_absent_one() {
    let mut site = Site::new().await;
    if site.etcd.is_some() {
        // etcd decides there, and no unit.
        return;
    }
    site.agreed().await;
    site.close(A).await;
    let refused = site.remove(C).await.unwrap_err();
    assert!(refused.message.contains("would depend on"), "{refused}");
    let directory = site.catalog(B).await.unwrap().directory().cloned().unwrap();
    assert_eq!(directory.units.len(), 3);

    site.reopen(A).await;
    site.agreed().await;
    site.remove(C).await.unwrap();
    // The list was first restated, above any that an earlier manager may have left on a minority.
    let revision = site.catalog(A).await.unwrap().directory().unwrap().revision;
    assert_eq!(revision, directory.revision + 3);
}
