//! Regions that are created with copies on several units.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_region_gets_two_copies_and_a_witness_that_all_have_its_first_view() {
    let site = Site::new().await;
    let region = site.create("r").await.unwrap();
    assert_eq!(site.places(&region), [A, B, C]);
    let roles: Vec<_> = region.members.iter().map(|member| member.role()).collect();
    assert_eq!(
        roles,
        [MemberRole::Mirror, MemberRole::Mirror, MemberRole::Witness]
    );
    let id = |place: usize| site.id(place).try_into().unwrap();
    let first = View::first([
        (id(A), Held::Mirror),
        (id(B), Held::Mirror),
        (id(C), Held::Witness),
    ]);

    let opened = site.all_granted("r", site.open("r", "p").await).await;
    assert_eq!(granted(&site, &opened), [A, B, C]);
    for (member, mut data) in members(&opened).iter().zip(connect(&opened)) {
        assert_eq!(
            views(&region, &mut data),
            [Some(first.clone()), Some(first.clone())]
        );
        let size = if member.role() == MemberRole::Witness {
            WITNESS_BYTES
        } else {
            MIB
        };
        assert_eq!(data.len, size);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_creation_that_a_unit_refuses_leaves_nothing_behind() {
    let site = Site::new().await;
    let free = site.free().await;
    site.refuse_space(B, Some(ErrorCode::DiskFull));
    assert_eq!(site.create("r").await.unwrap_err().code, ErrorCode::DiskFull);
    // Clients try again after this answer.
    site.refuse_space(B, Some(ErrorCode::MediaFailed));
    assert_eq!(
        site.create("r").await.unwrap_err().code,
        ErrorCode::UnitUnreachable
    );
    site.refuse_space(B, None);
    assert_eq!(site.free().await, free);
    assert!(site.client.list().await.is_empty());
    // The name and the space are free again.
    site.create("r").await.unwrap();
}

fn by_default(name: &str) -> CreateRegionRequest {
    CreateRegionRequest {
        copies: 0,
        ..mirrored(name)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_region_is_mirrored_by_default_where_there_are_three_hosts() {
    let site = Site::in_memory(3).await;
    site.remove(C).await.unwrap();
    let early = create(&site.client, by_default("early")).await.unwrap();
    assert_eq!((early.members.len(), early.single_copy), (0, None));
    site.add_unit(C).await.unwrap();
    let region = create(&site.client, by_default("r")).await.unwrap();
    assert_eq!(
        (region.members.len(), region.copies, region.min_copies),
        (3, 3, 2)
    );
    let one = CreateRegionRequest {
        copies: 1,
        ..mirrored("one")
    };
    create(&site.client, one).await.unwrap();
    site.client.create("raw", RegionKind::Raw, MIB).await.unwrap();
    let is_intended = async |name| {
        site.client
            .show(name)
            .await
            .unwrap()
            .single_copy
            .unwrap()
            .is_intended
    };
    assert!(is_intended("one").await && is_intended("raw").await && !is_intended("early").await);
    site.set_copies("early", 1, 0).await.unwrap();
    assert!(is_intended("early").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_room_for_the_second_copy_a_default_creation_fails_and_says_how_to_get_one() {
    let site = Site::in_memory(3).await;
    let large = CreateRegionRequest {
        size: site.free().await["b:1"],
        ..by_default("r")
    };
    let refused = create(&site.client, large.clone()).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::NoSpace);
    assert!(refused.message.contains("--copies 1"), "{}", refused.message);
    create(&site.client, CreateRegionRequest { copies: 1, ..large })
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_is_unreachable_becomes_the_witness_and_gets_its_part_when_it_is_back() {
    let mut site = Site::new().await;
    site.close(B).await;
    let region = site.create("r").await.unwrap();
    assert_eq!(site.places(&region), [A, C, B]);
    assert_eq!(region.members[2].role(), MemberRole::Witness);
    assert_eq!(granted(&site, &site.open("r", "p").await.unwrap()), [A, C]);
    site.reopen(B).await;
    site.agreed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn regions_that_are_created_concurrently_spread_over_the_units() {
    let site = Site::in_memory(3).await;
    // No creation ends before all have their units.
    let held = site.fuse.preparing.lock().await;
    let mut creations = tokio::task::JoinSet::new();
    for name in ["r", "s", "t"] {
        let client = site.client.clone();
        creations.spawn(async move { create(&client, mirrored(name)).await.unwrap() });
    }
    site.until("all have their units", async || {
        site.fuse.prepares.load(std::sync::atomic::Ordering::SeqCst) == 9
    })
    .await;
    drop(held);
    let regions = creations.join_all().await;
    let mut witnesses: Vec<_> = regions.iter().map(|region| site.places(region)[2]).collect();
    witnesses.sort_unstable();
    assert_eq!(witnesses, [A, B, C], "so each unit has two of the six copies");
}
