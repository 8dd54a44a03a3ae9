//! A unit that is asked to end waits for the regions that need it.

use tokio::sync::mpsc::unbounded_channel;

use super::*;
use crate::support::PATIENCE;

async fn assert_leaves_immediately(site: &Site, place: usize) {
    let is_advice = |awaited: &[String]| assert!(awaited[0].starts_with("a manager"), "{awaited:?}");
    site.unit(place).await_dispensable(is_advice).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_waits_until_the_others_can_go_on_without_its_copy_or_vote() {
    for (leaving, behind, what) in [(A, B, "copy on b"), (C, B, "copy on b"), (A, C, "vote on c")] {
        let site = Site::new().await;
        site.create("r").await.unwrap();
        let _owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
        let report =
            |state| [A, B, C].map(|place| (place, if place == behind { state } else { CopyState::InSync }));
        site.tend("r", 1, &report(CopyState::Mending)).await.unwrap();
        assert_leaves_immediately(&site, behind).await;
        let (tell, mut told) = unbounded_channel();
        let leaves = site
            .unit(leaving)
            .await_dispensable(|awaited| drop(tell.send(awaited[0].clone())));
        tokio::pin!(leaves);
        let expected = format!("region r: its {what} to catch up");
        tokio::select! {
            () = &mut leaves => panic!("{leaving} does not wait for {behind}"),
            () = async { while told.recv().await.unwrap() != expected {} } => {}
        }
        site.tend("r", 1, &report(CopyState::InSync)).await.unwrap();
        tokio::time::timeout(PATIENCE, leaves).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_does_not_wait_for_a_unit_that_is_unreachable() {
    let mut site = Site::new().await;
    site.create("r").await.unwrap();
    let _owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
    site.close(B).await;
    let known = [
        (A, CopyState::InSync),
        (B, CopyState::Away),
        (C, CopyState::InSync),
    ];
    site.tend("r", 1, &known).await.unwrap();
    assert_leaves_immediately(&site, A).await;
    assert_leaves_immediately(&site, C).await;
}
