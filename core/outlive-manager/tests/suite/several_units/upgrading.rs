//! The format gate. The sites of these tests begin at the oldest level, like upgraded ones.

use outlive_proto::formats::{NEWEST, OLDEST};
use outlive_proto::v1::unit_watch_server::UnitWatch;

use super::*;
use crate::support::{SECRET, typed};

fn release(format_level: u32) -> Build {
    let version = format!("0.{format_level}.0");
    Build {
        version,
        format_level,
    }
}

async fn finish(site: &Site) -> Result<u32, ControlError> {
    typed(site.unit_calls().finish_upgrade(FinishUpgradeRequest {}).await).map(|it| it.format_level)
}

async fn level(site: &Site) -> u32 {
    typed(site.unit_calls().format_level(FormatLevelRequest {}).await)
        .unwrap()
        .format_level
}

/// Waits until these units have the level in their superblocks and catalogs.
async fn await_stored(site: &Site, places: &[usize], level: u32) {
    for &place in places {
        site.until("the unit has the level", async || {
            let catalog = site.catalog(place).await.map(|it| it.format_level());
            (catalog, site.unit(place).volume().format_level()) == (Some(level), level)
        })
        .await;
    }
}

async fn assert_refused(site: &Site, obstacle: &str) {
    let refused = finish(site).await.unwrap_err();
    assert!(refused.message.contains(obstacle), "{refused}");
    assert_eq!(level(site).await, OLDEST);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_is_finished_only_when_no_process_may_be_older() {
    let mut site = Site::new().await;
    site.create("r").await.unwrap();
    site.close(C).await;
    assert_refused(&site, "the build of unit c:1 is not known").await;
    site.set_build(C, release(OLDEST));
    site.reopen(C).await;
    site.attached().await;
    assert_refused(&site, "unit c:1 runs 0.4.0").await;
    site.close(C).await;
    site.set_build(C, Build::current());
    site.reopen(C).await;
    site.attached().await;

    let stand_by = async |build| {
        let process = Some(ManagerProcess {
            address: "m:1".to_owned(),
            ..ManagerProcess::default()
        });
        let standby = Some(StandbyManager {
            process,
            build,
            ..StandbyManager::default()
        });
        let request = tonic::Request::new(ManagerStateRequest { standby });
        site.unit(B).admin().manager_state(request).await.unwrap();
    };
    stand_by(Some(release(OLDEST))).await;
    assert_refused(&site, "manager m:1 runs 0.4.0").await;
    stand_by(Some(Build::current())).await;

    let report = async |leaving| {
        let member = Some(MemberStatus {
            id: vec![1; 16],
            address: "p:1".to_owned(),
            ..MemberStatus::default()
        });
        let request = ReportMemberRequest {
            pair: "r".to_owned(),
            member,
            leaving,
            ..ReportMemberRequest::default()
        };
        site.client.clone().report_member(request).await.unwrap();
    };
    report(false).await;
    assert_refused(&site, "member p:1 of r").await;
    report(true).await;

    await_stored(&site, &[A, B, C], OLDEST).await;
    assert_eq!(finish(&site).await, Ok(NEWEST));
    await_stored(&site, &[A, B, C], NEWEST).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_and_members_before_the_previous_release_are_refused_with_the_step_to_take() {
    const STEP: &str = "upgrade the whole site to 0.4.0 first";
    let mut site = Site::new().await;
    site.create("r").await.unwrap();
    for build in [None, Some(release(OLDEST - 1))] {
        let older = AttachRequest {
            proof: SECRET.to_vec(),
            build,
            ..AttachRequest::default()
        };
        let refused = typed(site.unit(A).admin_client().attach(older).await).unwrap_err();
        assert!(refused.message.contains(STEP), "{refused}");
    }
    let member = MemberStatus {
        id: vec![1; 16],
        build: Some(release(OLDEST - 1)),
        ..MemberStatus::default()
    };
    let report = ReportMemberRequest {
        pair: "r".to_owned(),
        member: Some(member),
        ..ReportMemberRequest::default()
    };
    let refused = typed(site.client.clone().report_member(report).await).unwrap_err();
    assert!(refused.message.contains(STEP), "{refused}");

    site.close(C).await;
    site.set_build(C, release(OLDEST - 1));
    site.replace(C).await;
    site.until("the unit is refused", async || {
        site.status(C).await.member.unwrap().away.contains(STEP)
    })
    .await;
    // Its host can still run its own release.
    assert_eq!(site.unit(C).volume().format_level(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_level_stays_when_a_manager_begins_with_an_old_disk() {
    let mut site = Site::new().await;
    site.agreed().await;
    site.close(A).await;
    let old_disk = std::fs::read(site.medium_file(A)).unwrap();
    site.reopen(A).await;
    site.attached().await;
    finish(&site).await.unwrap();

    site.close(A).await;
    site.manager.resign().await;
    site.close_removed(C);
    std::fs::write(site.medium_file(A), old_disk).unwrap();
    site.reopen(A).await;
    assert_eq!(site.unit(A).volume().format_level(), OLDEST);
    site.restart_manager(A).await;
    assert_eq!(level(&site).await, NEWEST);
    await_stored(&site, &[A], NEWEST).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_manager_completes_an_interrupted_finish() {
    let mut site = Site::new().await;
    site.agreed().await;
    site.unit(C).volume().raise_format_level(NEWEST).unwrap();
    site.restart_manager(A).await;
    await_stored(&site, &[A, B, C], NEWEST).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_site_has_the_newest_level_and_refuses_older_servers() {
    let mut site = Site::new().await;
    site.manager.raise_format_if_new().await;
    assert_eq!(level(&site).await, NEWEST);

    let older = AttachRequest {
        proof: SECRET.to_vec(),
        build: Some(release(OLDEST)),
        ..AttachRequest::default()
    };
    let refused = typed(site.unit(A).admin_client().attach(older).await).unwrap_err();
    assert!(
        refused.message.contains("written by a newer release"),
        "{refused}"
    );
    // The attempt has not fenced the active manager.
    site.create("r").await.unwrap();

    site.close(C).await;
    site.set_build(C, release(OLDEST));
    site.replace(C).await;
    site.until("the older unit is refused", async || {
        site.status(C)
            .await
            .member
            .unwrap()
            .away
            .contains("this unit runs 0.4.0")
    })
    .await;
    site.set_build(C, Build::current());
    await_stored(&site, &[C], NEWEST).await;
}

/// As when several managers start together, and more than one attaches.
#[tokio::test(flavor = "multi_thread")]
async fn a_later_manager_raises_a_site_whose_media_are_new_and_that_has_no_region() {
    for (has_region, is_restarted, expected) in [
        (false, false, NEWEST),
        (true, false, OLDEST),
        (false, true, OLDEST),
    ] {
        let mut site = Site::new().await;
        if has_region {
            site.create("r").await.unwrap();
        }
        if is_restarted {
            site.close(C).await;
            site.reopen(C).await;
        }
        site.restart_manager(A).await;
        site.attached().await;
        site.manager.raise_format_if_new().await;
        assert_eq!(level(&site).await, expected, "{has_region} {is_restarted}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_an_empty_medium_nor_a_newer_one_finishes_an_upgrade() {
    let mut site = Site::with(4, |_| {}).await;
    site.remove(D).await.unwrap();
    site.create("r").await.unwrap();
    site.agreed().await;
    site.restart_manager(A).await;
    site.close(A).await;
    site.replace(A).await;
    site.until("the empty medium is adopted", async || {
        site.status(A).await.member.unwrap().id == site.id(A)
    })
    .await;
    site.manager.raise_format_if_new().await;

    site.close_removed(D);
    site.replace(D).await;
    site.unit(D).volume().raise_format_level(NEWEST).unwrap();
    let refused = site.add_unit(D).await.unwrap_err();
    assert!(refused.message.contains("outlive upgrade finish"), "{refused}");
    assert_eq!(level(&site).await, OLDEST);
    await_stored(&site, &[A, B, C], OLDEST).await;
}
