//! Where members go by zone and distance, and which moves the manager refuses or gives up.

use super::*;
use crate::support::site::E;

fn zones(region: &Region) -> String {
    let mut zones: Vec<_> = region.members.iter().map(|member| member.zone.as_str()).collect();
    zones.sort_unstable();
    zones.concat()
}

fn measured(site: &Site, name: &str, round_trips_us: &[u32]) -> CreateRegionRequest {
    let distance = |(place, us): (usize, &u32)| Distance {
        unit: site.id(place),
        round_trip_us: *us,
    };
    CreateRegionRequest {
        distances: round_trips_us.iter().enumerate().map(distance).collect(),
        ..mirrored(name)
    }
}

async fn placed(site: &Site, request: CreateRegionRequest) -> Vec<usize> {
    site.places(&create(&site.client, request).await.unwrap())
}

/// Opens `r`, and reports these members as in sync.
async fn own(site: &Site, places: &[usize]) -> Vec<Data> {
    let owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
    let report: Vec<_> = places.iter().map(|place| (*place, CopyState::InSync)).collect();
    site.tend("r", 1, &report).await.unwrap();
    owner
}

async fn next_members(site: &Site, before: &[usize]) -> Vec<usize> {
    let places = async || site.places(&site.client.show("r").await.unwrap());
    site.until("the members change", async || places().await != before)
        .await;
    places().await
}

#[tokio::test(flavor = "multi_thread")]
async fn mirrors_go_near_the_owner_and_equally_near_units_share_them() {
    let site = Site::in_memory(5).await;
    let mut second = Vec::new();
    for name in ["r", "s", "t"] {
        let places = placed(&site, measured(&site, name, &[30_000, 1_500, 1_900, 1_400, 0])).await;
        assert_eq!((places[0], places[2]), (E, A));
        second.push(places[1]);
    }
    assert_eq!(second, [B, C, D]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_callers_host_is_not_preferred_for_another_owner_or_when_it_fills_up() {
    let site = Site::in_memory(4).await;
    let request = |name| measured(&site, name, &[30_000, 1_500, 1_500, 0]);
    let for_other = CreateRegionRequest {
        owners: vec!["other".into()],
        ..request("r")
    };
    assert_eq!(placed(&site, for_other).await, [B, C, A]);
    site.client.delete("r").await.unwrap();
    site.agreed().await;
    let large = CreateRegionRequest {
        size: site.free().await["d:1"] - MIB,
        ..request("s")
    };
    assert_eq!(placed(&site, large).await, [B, C, A]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_member_gets_its_own_zone_also_if_another_unit_is_nearer_or_the_region_is_mirrored_later() {
    let site = Site::in_memory(5).await;
    site.set_zones("xxyyz").await;
    for (number, copies) in (1..=3).cycle().take(9).enumerate() {
        let name = format!("r{number}");
        let request = CreateRegionRequest {
            copies,
            ..measured(&site, &name, &[0, 100, 1_500, 1_500, 1_500])
        };
        create(&site.client, request).await.unwrap();
        let region = site.set_copies(&name, copies.max(2), 0).await.unwrap();
        assert_eq!((zones(&region).as_str(), region.zone_risk), ("xyz", None));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_manager_knows_the_zone_of_an_unreachable_unit_and_keeps_a_vote_for_it() {
    let mut site = Site::with(5, |_| {}).await;
    site.set_zones("xxyyz").await;
    if !names::await_complete(&site, &[A, B, C, D]).await {
        crate::with_etcd::await_listed(&site, E).await;
    }
    site.close(E).await;
    site.restart_manager(A).await;
    site.attached().await;
    assert_eq!(site.places(&site.create("r").await.unwrap()), [A, C, E]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_or_lost_mirror_is_replaced_within_its_zone() {
    for is_lost in [false, true] {
        let mut site = Site::with(5, |_| {}).await;
        site.set_zones("xxyyz").await;
        assert_eq!(site.places(&site.create("r").await.unwrap()), [A, C, E]);
        let _owner = own(&site, &[A, C, E]).await;
        if is_lost {
            site.close(C).await;
        }
        site.drain(C).await.unwrap();
        assert_eq!(next_members(&site, &[A, C, E]).await.last(), Some(&D));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_third_copy_takes_the_place_of_a_witness_that_is_alone_in_its_zone() {
    let site = Site::in_memory(5).await;
    site.set_zones("xxyyz").await;
    site.create("r").await.unwrap();
    let _owner = own(&site, &[A, C, E]).await;
    site.set_copies_in_use("r", 3, 0, &[A, C, E].map(|place| (place, CopyState::InSync)))
        .await;
    assert_eq!(next_members(&site, &[A, C, E]).await, [A, C]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_cannot_work_or_would_depend_on_one_zone_is_refused() {
    let site = Site::in_memory(5).await;
    let large = CreateRegionRequest {
        size: site.free().await["e:1"],
        ..mirrored("r")
    };
    assert_eq!(placed(&site, large).await, [A, B, C]);
    let refusal = async |from, to| site.move_member("r", from, to).await.unwrap_err().message;
    site.set_zones("xyzxy").await;
    for (from, to, why) in [
        (B, D, "zone x would hold most"),
        (B, E, "too little room"),
        (A, B, "already has that role"),
        (D, E, "holds nothing"),
    ] {
        let said = refusal(from, to).await;
        assert!(said.contains(why), "{said}");
    }
    for _ in 0..2 {
        assert!(site.move_member("r", A, D).await.unwrap().moving.is_some());
    }
    assert!(refusal(B, C).await.contains("--cancel"));
    assert!(
        site.set_copies("r", 3, 0)
            .await
            .unwrap_err()
            .message
            .contains("--cancel")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_whose_space_cannot_be_prepared_is_given_up_before_the_witness_leaves() {
    let site = Site::in_memory(3).await;
    site.manager.raise_format_if_new().await;
    site.create("r").await.unwrap();
    let _owner = own(&site, &[A, B, C]).await;
    site.refuse_space(C, Some(ErrorCode::DiskFull));
    site.move_member("r", B, C).await.unwrap();
    let region = async || site.client.show("r").await.unwrap();
    site.until("it is given up", async || region().await.moving.is_none())
        .await;
    assert_eq!(site.places(&region().await), [A, B, C]);
}
