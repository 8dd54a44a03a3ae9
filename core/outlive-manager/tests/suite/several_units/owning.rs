//! Who owns a region that several units grant.

use super::*;

/// A call that does not wait for a unit that is unreachable.
async fn prompt<T>(call: impl Future<Output = T>) -> T {
    let answer = tokio::time::timeout(outlive_manager::limits::UNIT_AWAY, call).await;
    answer.expect("the call waits for nothing")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_knows_no_mirrors_is_refused_by_name() {
    let site = Site::new().await;
    site.create("r").await.unwrap();
    for refused in [
        site.client.primary("r", "p").await,
        site.client.backup("r").await,
        site.client.take_over("r", 0, "p").await,
    ] {
        let refused = refused.unwrap_err();
        assert_eq!(refused.code, ErrorCode::Invalid);
        assert!(
            refused.message.contains("\"r\" has copies on several units"),
            "{}",
            refused.message
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_works_without_any_single_unit_and_does_not_wait_for_it() {
    for away in [A, B, C] {
        let mut site = Site::new().await;
        site.create("r").await.unwrap();
        site.close(away).await;
        let others: Vec<_> = [A, B, C].into_iter().filter(|place| *place != away).collect();
        let opened = prompt(site.open("r", "p")).await.unwrap();
        assert_eq!((opened.generation, granted(&site, &opened)), (1, others.clone()));
        let _owner = connect(&opened);
        let opened = prompt(site.reconnect_owner("r", 1)).await.unwrap();
        assert_eq!((opened.generation, granted(&site, &opened)), (1, others.clone()));
        let opened = prompt(site.take_over("r", 1, "q")).await.unwrap();
        assert_eq!((opened.generation, granted(&site, &opened)), (2, others.clone()));
        let shown = prompt(site.client.show("r")).await.unwrap();
        assert_eq!(
            (shown.generation, shown.owner.as_str(), shown.owner_alive),
            (2, "q", true)
        );
        let fenced = prompt(site.reconnect_owner("r", 1)).await.unwrap_err();
        assert_eq!(fenced.code, ErrorCode::Fenced);
        prompt(site.client.close("r", 2)).await.unwrap();
        assert_eq!(site.client.show("r").await.unwrap().owner, "");
        prompt(site.client.admit("someone", false)).await.unwrap();
        prompt(site.client.change("r", "someone", AccessRight::Reader, true))
            .await
            .unwrap();
        prompt(site.client.rename("r", "s", 0)).await.unwrap();
        prompt(site.client.delete("s")).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_gets_a_unit_that_comes_back_and_a_fenced_owner_gets_none() {
    let mut site = Site::new().await;
    site.create("r").await.unwrap();
    site.close(B).await;
    let _owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
    let known = [
        (A, CopyState::InSync),
        (B, CopyState::Away),
        (C, CopyState::InSync),
    ];
    assert_eq!(site.tend("r", 1, &known).await.unwrap().members, []);
    let states = async || {
        let shown = site.client.show("r").await.unwrap();
        shown
            .members
            .iter()
            .map(|member| member.state())
            .collect::<Vec<_>>()
    };
    assert_eq!(states().await, known.map(|(_, state)| state));

    site.reopen(B).await;
    let mut tended = TendResponse::default();
    site.until("the unit is given", async || {
        tended = site.tend("r", 1, &known).await.unwrap();
        !tended.members.is_empty()
    })
    .await;
    let opened = Opened {
        region: tended.region,
        members: tended.members,
        ..Opened::default()
    };
    assert_eq!(
        (opened.members[0].generation, granted(&site, &opened)),
        (1, vec![B])
    );
    let mut joined = connect(&opened).remove(0);
    joined.write(9000, b"mended").unwrap().unwrap();
    // A mirror that the owner has lost again is given again, in the same generation.
    let again = site.tend("r", 1, &known).await.unwrap();
    assert_eq!(again.members[0].generation, 1);
    joined.await_closed();

    let taken = site.all_granted("r", site.take_over("r", 1, "q").await).await;
    assert_eq!(granted(&site, &taken), [A, B, C]);
    let fenced = site.tend("r", 1, &known).await.unwrap_err();
    assert_eq!((fenced.code, fenced.generation), (ErrorCode::Fenced, 2));
    // What the owner before said of its mirrors says nothing about those of this one.
    let shown = site.client.show("r").await.unwrap();
    assert!(
        shown
            .members
            .iter()
            .all(|member| member.state() == CopyState::Unspecified)
    );
}
