//! How many copies a region has, and what the manager knows about them.

use CopyState::{InSync, Mending, Unspecified};

use super::*;

fn rule(region: &Region) -> (u32, u32) {
    (region.copies, region.min_copies)
}

/// The states of the members of the first region in a status.
async fn states(site: &Site) -> Vec<CopyState> {
    let status = site.client.clone().status(StatusRequest {}).await.unwrap();
    let members = &status.get_ref().regions[0].members;
    members.iter().map(RegionMember::state).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn three_copies_and_their_minimum_are_stored_and_reach_a_unit_that_was_unreachable() {
    let mut site = Site::new().await;
    let request = CreateRegionRequest {
        copies: 3,
        ..mirrored("r")
    };
    let region = create(&site.client, request).await.unwrap();
    assert_eq!(rule(&region), (3, 2));
    assert!(
        region
            .members
            .iter()
            .all(|member| member.role() == MemberRole::Mirror)
    );
    assert_eq!(rule(&site.open("r", "p").await.unwrap().region.unwrap()), (3, 2));
    for (copies, min_copies) in [(1, 0), (2, 3), (4, 0)] {
        let refused = site.set_copies("r", copies, min_copies).await.unwrap_err();
        assert_eq!(refused.code, ErrorCode::Invalid, "{refused}");
    }
    site.close(C).await;
    site.set_copies_in_use("r", 3, 1, &[]).await;
    assert_eq!(rule(&site.set_copies("r", 3, 0).await.unwrap()), (3, 1));
    assert_eq!(
        rule(&site.tend("r", 1, &[]).await.unwrap().region.unwrap()),
        (3, 1)
    );
    site.reopen(C).await;
    site.agreed().await;
    let catalog = site.catalog(C).await.unwrap();
    assert_eq!(catalog.copy_rules().next().unwrap().1.min_copies(), 1);
    site.restart_manager(C).await;
    assert_eq!(rule(&site.client.show("r").await.unwrap()), (3, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_witness_gives_way_to_a_third_copy_only_if_that_has_room() {
    let site = Site::in_memory(3).await;
    let request = CreateRegionRequest {
        size: site.free().await["c:1"],
        ..mirrored("r")
    };
    create(&site.client, request).await.unwrap();
    assert_eq!(
        site.set_copies("r", 3, 0).await.unwrap_err().code,
        ErrorCode::NoSpace
    );
    assert_eq!(rule(&site.client.show("r").await.unwrap()), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_third_copy_is_refused_while_a_unit_is_silent_unnoticed() {
    let site = Site::in_memory(3).await;
    site.create("r").await.unwrap();
    let silent = site.answering(B).lock_owned().await;
    let refused = site.set_copies("r", 3, 0).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::UnitUnreachable, "{refused}");
    drop(silent);
    assert_eq!(rule(&site.client.show("r").await.unwrap()), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_views_count_and_not_what_a_dead_owner_has_said() {
    let mut site = Site::new().await;
    let region = site.create("r").await.unwrap();
    assert_eq!(states(&site).await, [InSync; 3]);
    let opened = site.all_granted("r", site.open("r", "p").await).await;
    let mut owner = connect(&opened);
    site.tend("r", 1, &[A, B, C].map(|place| (place, InSync)))
        .await
        .unwrap();
    // The owner goes on without B, and dies before its next report.
    change_view(&region, &mut owner, |view| view.members[B].in_sync = false);
    site.until("the owner is seen", async || {
        states(&site).await == [InSync, Mending, InSync]
    })
    .await;
    drop(owner);
    site.until("the owner is missed", async || {
        !site.client.show("r").await.unwrap().owner_alive
    })
    .await;
    assert_eq!(states(&site).await, [InSync, Mending, InSync]);
    site.restart_manager(A).await;
    site.until("the next manager finds it by itself", async || {
        site.manager
            .unattended()
            .first()
            .is_some_and(|region| region.is_behind)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_member_is_not_in_sync_before_the_owner_is_back_there() {
    for place in [B, C] {
        let mut site = Site::new().await;
        site.create("r").await.unwrap();
        let _owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
        site.tend("r", 1, &[A, B, C].map(|place| (place, InSync)))
            .await
            .unwrap();
        site.until("the owner is seen", async || states(&site).await == [InSync; 3])
            .await;
        site.close(place).await;
        site.reopen(place).await;
        site.attached().await;
        assert_eq!(states(&site).await[place], Unspecified);
    }
}

/// An owner that found the unit as a witness in its view would never fill it.
#[tokio::test(flavor = "multi_thread")]
async fn a_witness_joins_again_as_a_mirror_only_when_no_view_names_it() {
    let site = Site::in_memory(3).await;
    let region = site.create("r").await.unwrap();
    let mut owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
    let places = async || site.places(&site.client.show("r").await.unwrap());
    let all = [A, B, C].map(|place| (place, InSync));
    site.tend("r", 1, &all).await.unwrap();
    site.set_copies_in_use("r", 3, 0, &all).await;
    site.until("the witness leaves", async || places().await == [A, B])
        .await;
    site.tend("r", 1, &all[..2]).await.unwrap();
    site.agreed().await;
    // Each round looks at all regions. So one has passed when another region has changed twice.
    site.create("s").await.unwrap();
    let _other = connect(&site.all_granted("s", site.open("s", "p").await).await);
    site.tend("s", 1, &all).await.unwrap();
    site.set_copies_in_use("s", 3, 0, &all).await;
    let other = async || site.places(&site.client.show("s").await.unwrap());
    site.until("its witness leaves", async || other().await.len() == 2)
        .await;
    let stay: Vec<_> = other().await.into_iter().map(|place| (place, InSync)).collect();
    site.tend("s", 1, &stay).await.unwrap();
    site.agreed().await;
    assert_eq!(places().await, [A, B]);

    change_view(&region, &mut owner[..2], |view| view.members.truncate(2));
    site.until("it joins", async || places().await == [A, B, C]).await;
    assert_eq!(
        site.client.show("r").await.unwrap().members[C].role(),
        MemberRole::Mirror
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_status_names_a_region_in_need_also_behind_the_first_thousand() {
    let site = Site::in_memory(3).await;
    // Concurrently, so that the units record many creations in one flush.
    let mut creators = tokio::task::JoinSet::new();
    for creator in 0..50 {
        let client = site.client.clone();
        creators.spawn(async move {
            for number in 0..=outlive_manager::limits::STATUS_REGIONS / 50 {
                let name = format!("a{creator}-{number}");
                client.create(&name, RegionKind::Raw, 4096).await.unwrap();
            }
        });
    }
    creators.join_all().await;
    site.create("r").await.unwrap();
    site.report_damage(
        crate::support::ADMINISTRATOR,
        "r",
        site.places(&site.client.show("r").await.unwrap())[0],
    )
    .await
    .unwrap();
    let status = site.client.clone().status(StatusRequest {}).await.unwrap();
    let later = &status.get_ref().regions[outlive_manager::limits::STATUS_REGIONS..];
    assert_eq!(later.iter().map(|region| &region.name).collect::<Vec<_>>(), ["r"]);
}
