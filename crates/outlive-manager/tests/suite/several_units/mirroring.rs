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
