//! The manager's process resyncs regions that no client uses, and yields to any client.

use outlive_proto::v1::{DescribeRegionRequest, ErrorCode};

use crate::support::site::calls::{mirrored, open, open_reader};
use crate::support::site::{A, Site};
use crate::support::{Calls, Data, Watch, create, typed};

const MANAGER: &str = "system/manager";

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_gets_in_while_the_manager_resyncs() {
    let site = Site::<false>::new().await;
    let region = site.create("orders").await.unwrap();
    let unattended = || -> Vec<String> {
        let regions = site.manager.unattended().into_iter();
        regions.map(|region| region.name).collect()
    };
    assert_eq!(unattended(), ["orders"]);
    let manager = site.client_as(MANAGER);
    let resyncing = open(&manager, "orders", "resync").await.unwrap();
    let member = resyncing.members.iter().find(|member| member.unit == site.id(A));
    let member = outlive_proto::v1::Opened {
        region: Some(region),
        ..member.unwrap().clone()
    };
    let mut data = Data::connect(&member).unwrap();
    // For others, the region has no owner.
    let request = DescribeRegionRequest {
        room: false,
        name: "orders".into(),
    };
    let seen = typed(site.client.clone().describe_region(request).await).unwrap();
    assert_eq!((seen.owner.as_str(), seen.owner_alive), ("", false));

    let opened = site.open("orders", "p").await.unwrap();
    assert_eq!(opened.generation, resyncing.generation + 1);
    data.await_closed();
    // It does not come back while the region is used.
    assert!(unattended().is_empty());
    let refused = open(&manager, "orders", "resync").await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::Owned);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_does_not_keep_the_manager_from_resyncing_and_a_successor_does() {
    let site = Site::<false>::new().await;
    let region = site.create("orders").await.unwrap();
    let granted = open_reader(&site.client, "orders").await.unwrap();
    let member = outlive_proto::v1::Opened {
        region: Some(region),
        ..granted.members[0].clone()
    };
    let _reader = Data::connect(&member).unwrap();
    let _events = Watch::start(&site.client, "orders").await;
    site.until("the manager knows of the reader", async || {
        site.client.show("orders").await.unwrap().readers == 1
    })
    .await;
    assert_eq!(site.manager.unattended().len(), 1);

    let mut successor = Watch::start_as(&site.client, "orders", "next").await;
    successor.await_successor().await;
    assert!(site.manager.unattended().is_empty());
    drop(successor);
    site.until("the successor has left", async || {
        site.manager.unattended().len() == 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_loses_no_race_against_the_manager() {
    let site = Site::<false>::new().await;
    site.create("orders").await.unwrap();
    let resyncing = open(&site.client_as(MANAGER), "orders", "resync").await.unwrap();
    let before = resyncing.generation - 1;
    let taken = site.take_over("orders", before, "first").await.unwrap();
    assert_eq!(taken.generation, resyncing.generation + 1);
    for expected in [before, resyncing.generation] {
        let refused = site.take_over("orders", expected, "second").await.unwrap_err();
        assert_eq!(refused.code, ErrorCode::LostRace);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_mirrored_regions_need_that() {
    let site = Site::<false>::new().await;
    let mut single = mirrored("single");
    single.copies = 1;
    create(&site.client, single).await.unwrap();
    assert!(site.manager.unattended().is_empty());
}
