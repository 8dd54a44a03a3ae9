//! Regions on one unit that get copies on others.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_region_in_use_gets_a_second_copy() {
    let site = Site::new().await;
    create(
        &site.client,
        CreateRegionRequest {
            copies: 1,
            ..mirrored("r")
        },
    )
    .await
    .unwrap();
    let mut owner = Data::connect(&site.client.primary("r", "p").await.unwrap()).unwrap();
    let mut watch = Watch::start(&site.client, "r").await;
    let region = site.mirror("r").await.unwrap();
    assert_eq!(site.places(&region), [A, B, C]);
    assert!(region.owner_alive, "it has time to connect again");
    owner.await_closed();
    let refused = site.client.reconnect("r", 1).await.unwrap_err();
    assert!(
        refused.message.contains("use a newer version"),
        "{}",
        refused.message
    );

    let opened = site.all_granted("r", site.reconnect_owner("r", 1).await).await;
    assert_eq!(granted(&site, &opened), [A, B, C]);
    let mut members = connect(&opened);
    loop {
        let kind = watch.next().await.kind();
        assert_ne!(kind, Kind::OwnerLost);
        if kind == Kind::OwnerConnected {
            break;
        }
    }
    assert_eq!(
        views(&region, &mut members[0]),
        [None, None],
        "its view was never written"
    );
    let [view, other] = views(&region, &mut members[1]);
    let view = view.unwrap();
    assert!(view.grown && Some(&view) == other.as_ref());
    let in_sync = view.members.iter().filter(|member| member.in_sync);
    let in_sync: Vec<_> = in_sync.map(|member| member.unit.to_vec()).collect();
    assert_eq!(in_sync, [site.id(A)]);
    assert_eq!(
        site.mirror("r").await.unwrap().members.len(),
        3,
        "again does nothing"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_unit_that_is_needed_and_unreachable_is_named_and_not_called_full() {
    let mut site = Site::new().await;
    let single = CreateRegionRequest {
        copies: 1,
        ..mirrored("r")
    };
    create(&site.client, single).await.unwrap();
    site.close(C).await;
    let refused = site.mirror("r").await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::UnitUnreachable);
    assert!(
        refused.message.contains("the unit on c is unreachable"),
        "{refused:?}"
    );
    site.reopen(C).await;
    site.attached().await;
    assert_eq!(site.places(&site.mirror("r").await.unwrap()), [A, B, C]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_single_copy_that_is_known_to_be_the_default_is_mirrored_when_a_third_unit_comes() {
    let site = Site::with(3, |_| {}).await;
    site.remove(C).await.unwrap();
    let single = async |name: &str, copies, beside: &[u8]| {
        let request = CreateRegionRequest {
            copies,
            beside: beside.to_vec(),
            ..mirrored(name)
        };
        create(&site.client, request).await.unwrap().id
    };
    let asked = single("asked", 1, &[]).await;
    single("asked-later", 0, &[]).await;
    site.set_copies("asked-later", 1, 0).await.unwrap();
    single("replaces-asked", 0, &asked).await;
    let default = single("default", 0, &[]).await;
    single("replaces-default", 0, &default).await;

    site.add_unit(C).await.unwrap();
    let named = async |has: fn(&Region) -> bool| {
        let regions = crate::support::page(&site.client, String::new(), 0).await.regions;
        Vec::from_iter(regions.into_iter().filter(has).map(|it| it.name))
    };
    let is_mirrored = |region: &Region| region.members.len() == 3;
    site.until("two regions are mirrored", async || {
        named(is_mirrored).await.len() >= 2
    })
    .await;
    // The manager takes the regions in any order, so a later round shows that it has seen all.
    site.drain(C).await.unwrap();
    single("last", 0, &[]).await;
    site.add_unit(C).await.unwrap();
    site.until("the last region is mirrored", async || {
        named(is_mirrored).await.contains(&"last".to_owned())
    })
    .await;
    assert_eq!(named(is_mirrored).await, ["default", "last", "replaces-default"]);
    let is_unexplained = |region: &Region| region.single_copy.as_ref().is_some_and(|it| !it.is_intended);
    assert!(named(is_unexplained).await.is_empty());
}
