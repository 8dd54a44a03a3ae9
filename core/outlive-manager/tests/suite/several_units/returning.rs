//! What a unit missed while it was unreachable.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn it_takes_over_names_rights_and_deletions() {
    let mut site = Site::new().await;
    for name in ["kept", "moved", "gone"] {
        site.create(name).await.unwrap();
    }
    for name in ["kept", "moved"] {
        site.client
            .change(name, "reader", AccessRight::Reader, true)
            .await
            .unwrap();
    }
    let id = site.client.show("moved").await.unwrap().id;
    site.close(C).await;
    site.client
        .change("kept", "reader", AccessRight::Reader, false)
        .await
        .unwrap();
    let reader = site.client_as("reader");
    assert_eq!(
        reader.list().await.len(),
        1,
        "the unreachable unit has earlier lists"
    );
    site.client.delete("gone").await.unwrap();
    site.client.rename("moved", "gone", 0).await.unwrap();
    // Its name is free again, on the units that know of it.
    create(
        &site.client,
        CreateRegionRequest {
            copies: 1,
            ..mirrored("moved")
        },
    )
    .await
    .unwrap();

    site.reopen(C).await;
    site.agreed().await;
    let names = async |client: &Client| {
        let regions = client.list().await.into_iter();
        regions.map(|region| region.name).collect::<Vec<_>>()
    };
    assert_eq!(names(&site.client).await, ["gone", "kept", "moved"]);
    assert_eq!(site.client.show("gone").await.unwrap().id, id);
    assert_eq!(names(&reader).await, ["gone"]);
    // The unit that was unreachable now counts like the others.
    site.close(A).await;
    let opened = site.open("gone", "p").await.unwrap();
    assert_eq!(granted(&site, &opened), [B, C]);
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_that_lost_their_right_meanwhile_are_stopped() {
    let site = Site::new().await;
    site.create("r").await.unwrap();
    let mut readers = Vec::new();
    for name in ["revoked", "removed", "allowed"] {
        site.client
            .change("r", name, AccessRight::Reader, true)
            .await
            .unwrap();
        let mut opened = Opened::default();
        site.until("all let it read", async || {
            opened = open_reader(&site.client_as(name), "r").await.unwrap();
            opened.members.len() == 3
        })
        .await;
        readers.push(connect(&opened).remove(B));
    }
    site.cut_off(B).await;
    site.client.revoke("revoked").await.unwrap();
    site.client
        .change("r", "removed", AccessRight::Reader, false)
        .await
        .unwrap();
    let [revoked, removed, allowed] = &mut readers[..] else {
        unreachable!()
    };
    revoked.read(0, 1).unwrap();
    site.reconnect(B);
    revoked.await_closed();
    removed.await_closed();
    site.agreed().await;
    allowed.read(0, 1).unwrap();
}
