//! Copies that readers report as damaged, and that owners verify.

use super::*;
use crate::support::ADMINISTRATOR;

#[tokio::test(flavor = "multi_thread")]
async fn a_reported_copy_is_named_to_the_owner_until_it_has_verified_it() {
    let site = Site::in_memory(3).await;
    site.create("r").await.unwrap();
    site.open("r", "p").await.unwrap();
    let shown = async || {
        let member = site.client.show("r").await.unwrap().members.remove(B);
        (member.damage(), member.repairs)
    };
    let report = async || site.report_damage(ADMINISTRATOR, "r", B).await.unwrap();
    report().await;
    assert_eq!(shown().await, (Damage::Reported, 0));
    for _ in 0..2 {
        assert_eq!(site.checked("r", &[]).await, [site.id(B)]);
    }
    // This damage may lie where the owner has been already.
    report().await;
    assert_eq!(
        site.checked("r", &[(B, CheckOutcome::Repaired)]).await,
        [site.id(B)]
    );
    assert!(
        site.checked("r", &[(B, CheckOutcome::BeyondRepair)])
            .await
            .is_empty()
    );
    assert_eq!(shown().await, (Damage::BeyondRepair, 1));
    site.checked("r", &[(B, CheckOutcome::Whole)]).await;
    assert_eq!(shown().await, (Damage::None, 1));
    assert_eq!(
        (site.status(A).await.repairs, site.status(B).await.repairs),
        (0, 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_manager_knows_of_damage_until_the_copy_is_found_whole() {
    let mut site = Site::new().await;
    site.create("r").await.unwrap();
    site.open("r", "p").await.unwrap();
    site.report_damage(ADMINISTRATOR, "r", B).await.unwrap();
    assert_eq!(site.checked("r", &[]).await, [site.id(B)]);
    for (outcome, damage) in [
        (CheckOutcome::BeyondRepair, Damage::Reported),
        (CheckOutcome::Whole, Damage::None),
    ] {
        site.checked("r", &[(B, outcome)]).await;
        site.until("the unit's catalog says so", async || {
            let catalog = site.catalog(B).await;
            catalog.is_some_and(|catalog| catalog.damaged().is_empty() == (damage == Damage::None))
        })
        .await;
        site.restart_manager(A).await;
        site.attached().await;
        assert_eq!(site.client.show("r").await.unwrap().members[B].damage(), damage);
        assert_eq!(site.checked("r", &[]).await.is_empty(), damage == Damage::None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_readers_report_damage_only_of_mirrors_and_at_a_bounded_rate() {
    let site = Site::in_memory(3).await;
    let request = CreateRegionRequest {
        readers: vec!["reader".into()],
        ..mirrored("r")
    };
    create(&site.client, request).await.unwrap();
    let refusal = async |identity, place| Some(site.report_damage(identity, "r", place).await.err()?.code);
    assert_eq!(refusal("stranger", A).await, Some(ErrorCode::NoSuchRegion));
    assert_eq!(refusal("reader", C).await, Some(ErrorCode::Invalid));
    assert!(!site.manager.unattended()[0].is_damaged);
    assert_eq!(refusal("reader", A).await, None);
    assert!(site.manager.unattended()[0].is_damaged);
    let begun = std::time::Instant::now();
    // One after another, reports on a busy machine stay below the bound.
    let report = || refusal("reader", A);
    let four = || async { <[_; 4]>::from(tokio::join!(report(), report(), report(), report())) };
    loop {
        let refusals = <[_; 4]>::from(tokio::join!(four(), four(), four(), four()));
        if refusals.as_flattened().contains(&Some(ErrorCode::Limit)) {
            break;
        }
        assert!(begun.elapsed() < crate::support::PATIENCE, "no bound");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_that_failed_without_the_other_mirror_is_tried_again_when_that_is_back() {
    let mut site = Site::new().await;
    site.create("r").await.unwrap();
    site.open("r", "p").await.unwrap();
    site.close(B).await;
    assert!(
        site.checked("r", &[(A, CheckOutcome::BeyondRepair)])
            .await
            .is_empty()
    );
    site.reopen(B).await;
    site.until("the owner is asked again", async || {
        site.manager.check_disks().await;
        site.checked("r", &[]).await == [site.id(A)]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_unit_that_pins_memory_verifies_a_reported_mirror_itself() {
    let mut site = Site::in_memory(3).await;
    site.unit(B).allow_rdma_memory(1 << 20).unwrap();
    site.restart_manager(A).await;
    site.attached().await;
    site.create("r").await.unwrap();
    site.all_granted("r", site.open("r", "p").await).await;
    for place in [A, B] {
        site.unit(place).scrub_on(std::thread::current());
        site.report_damage(ADMINISTRATOR, "r", place).await.unwrap();
    }
    site.until("the unit is asked", async || {
        site.unit(B).scrub_requests().len() == 1
    })
    .await;
    assert_eq!(site.unit(A).scrub_requests(), []);
}
