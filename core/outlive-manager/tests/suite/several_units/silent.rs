//! A unit that answers no call, and that the manager has not given up. No ping ends these waits,
//! and a call to it would take a minute.

use super::*;

/// Far below the time that a call to a unit may take.
const SOON: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_that_asks_for_a_silent_member_delays_nobody() {
    let site = Site::new().await;
    site.create("r").await.unwrap();
    let _owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
    let silence = site.answering(B);
    let _silent = silence.lock().await;
    let known = [
        (A, CopyState::InSync),
        (B, CopyState::Away),
        (C, CopyState::InSync),
    ];
    let others = async {
        site.until("the manager has the report", async || {
            let members = site.client.show("r").await.unwrap().members;
            members.iter().any(|member| member.state() == CopyState::Away)
        })
        .await;
        let ticket = Watch::start_as(&site.client, "r", "q")
            .await
            .await_successor()
            .await;
        assert_eq!(granted(&site, &ticket), [A, C]);
        assert_eq!(
            granted(&site, &open_reader(&site.client, "r").await.unwrap()),
            [A, C]
        );
        site.take_over("r", 1, "q").await.unwrap();
        site.client.close("r", 2).await.unwrap();
    };
    let both = async { tokio::join!(site.tend("r", 1, &known), others) };
    let (tended, ()) = tokio::time::timeout(SOON, both).await.unwrap();
    assert!(tended.unwrap().members.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_gets_the_tickets_of_a_slow_member_later_and_events_meanwhile() {
    let site = Site::new().await;
    site.create("r").await.unwrap();
    let owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
    let silence = site.answering(B);
    let slow = silence.lock().await;
    let mut watch = Watch::start_as(&site.client, "r", "q").await;
    assert_eq!(granted(&site, &watch.await_successor().await), [A, C]);
    drop(owner);
    watch.await_kind(Kind::OwnerLost).await;
    drop(slow);
    while granted(&site, &watch.await_successor().await) != [A, B, C] {}
}

/// An open first asks the units things that need no flush, and gives up one that is silent then.
/// A reconnection begins with the grant.
#[tokio::test(flavor = "multi_thread")]
async fn an_owner_is_granted_a_mirror_that_is_slower_than_the_majority() {
    let site = Site::new().await;
    site.create("r").await.unwrap();
    let _owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
    let silence = site.answering(B);
    let slow = silence.lock().await;
    let answers = async {
        // Only time makes a unit slow.
        tokio::time::sleep(Duration::from_millis(200)).await;
        drop(slow);
    };
    let (opened, ()) = tokio::join!(site.reconnect_owner("r", 1), answers);
    assert_eq!(granted(&site, &opened.unwrap()), [A, B, C]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_space_of_a_replaced_region_is_usable_on_a_member_that_was_slow() {
    let site = Site::new().await;
    for name in ["old", "new"] {
        site.create(name).await.unwrap();
    }
    site.all_granted("old", site.open("old", "p").await).await;
    site.miss_next_withdrawal(B);
    site.client.rename("new", "old", 1).await.unwrap();
    site.agreed().await;
    site.create("next").await.unwrap();
}
