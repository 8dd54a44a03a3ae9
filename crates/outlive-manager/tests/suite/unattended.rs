//! The manager's process mends regions that nobody uses, and gives way to everybody.

use outlive_proto::v1::{DescribeRegionRequest, ErrorCode};

use crate::support::site::{A, Site, mirrored, open};
use crate::support::{Data, create, typed};

const MANAGER: &str = "system/manager";

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_gets_in_while_the_manager_mends() {
    let site = Site::<false>::new().await;
    let region = site.create("orders").await.unwrap();
    let unattended = || -> Vec<String> {
        let regions = site.manager.unattended().into_iter();
        regions.map(|region| region.name).collect()
    };
    assert_eq!(unattended(), ["orders"]);
    let manager = site.client_as(MANAGER);
    let mended = open(&manager, "orders", "mends").await.unwrap();
    let member = mended.members.iter().find(|member| member.unit == site.id(A));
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
    assert_eq!(opened.generation, mended.generation + 1);
    data.await_closed();
    // It does not come back while the region is used.
    assert!(unattended().is_empty());
    let refused = open(&manager, "orders", "mends").await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::Owned);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_mirrored_regions_need_that() {
    let site = Site::<false>::new().await;
    let mut single = mirrored("single");
    single.copies = 1;
    create(&site.client, single).await.unwrap();
    assert!(site.manager.unattended().is_empty());
}
