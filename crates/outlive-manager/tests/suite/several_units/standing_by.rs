//! Backups that can take a region over without the manager.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_has_tickets_for_all_members_also_after_one_came_back() {
    let mut site = Site::new().await;
    site.create("r").await.unwrap();
    let _owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
    let mut watch = Watch::start_as(&site.client, "r", "q").await;
    let first = watch.await_successor().await;
    assert_eq!((first.generation, granted(&site, &first)), (2, vec![A, B, C]));
    site.close(B).await;
    site.reopen(B).await;
    let known = [
        (A, CopyState::InSync),
        (B, CopyState::Away),
        (C, CopyState::InSync),
    ];
    site.until("the owner has it again", async || {
        !site.tend("r", 1, &known).await.unwrap().members.is_empty()
    })
    .await;
    let is_new = |opened: &Opened| {
        let is_at_b = |member: &&Opened| member.unit == site.id(B);
        let member = opened.members.iter().find(is_at_b);
        member.is_some_and(|member| member.incarnation == site.unit(B).incarnation())
    };
    let mut last = first;
    while !is_new(&last) || granted(&site, &last) != [A, B, C] {
        last = watch.await_successor().await;
    }
    // A watching successor would get new tickets as soon as one member has admitted it, and those
    // replace the ones that it has not used yet.
    drop(watch);
    let mut watch = Watch::start(&site.client, "r").await;
    let _successor = connect(&last);
    watch.await_kind(Kind::Generation).await;
    site.until("the manager knows it", async || {
        let shown = site.client.show("r").await.unwrap();
        (shown.generation, shown.owner.as_str()) == (2, "q")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_successors_with_one_unit_each_the_manager_chooses_one() {
    for expected in [1, 2] {
        let mut site = Site::new().await;
        site.create("r").await.unwrap();
        let owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
        site.close(C).await;
        let mut one = Watch::start_as(&site.client, "r", "one").await;
        let mut two = Watch::start_as(&site.client, "r", "two").await;
        let tickets = (one.await_successor().await, two.await_successor().await);
        // A manager would give other tickets as soon as it knows of one of them.
        site.manager.stop();
        let _one = Data::connect(&members(&tickets.0)[0]).unwrap();
        let _two = Data::connect(&members(&tickets.1)[1]).unwrap();
        drop(owner);
        site.restart_manager(A).await;
        site.until("nobody owns it", async || {
            let shown = site.client.show("r").await.unwrap();
            (shown.generation, shown.owner.as_str()) == (2, "")
        })
        .await;
        site.until("a connected one is named", async || {
            ["one", "two"].contains(&site.client.show("r").await.unwrap().rival_owner.as_str())
        })
        .await;
        let won = site.take_over("r", expected, "one").await.unwrap();
        assert_eq!((won.generation, granted(&site, &won)), (3, vec![A, B]));
        let lost = site.take_over("r", expected, "two").await.unwrap_err();
        assert_eq!((lost.code, lost.generation), (ErrorCode::LostRace, 3));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_unit_that_let_in_the_losing_successor_does_not_speak_for_it_later() {
    let mut site = Site::new().await;
    site.create("r").await.unwrap();
    let owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
    let mut one = Watch::start_as(&site.client, "r", "one").await;
    let mut two = Watch::start_as(&site.client, "r", "two").await;
    let (won, lost) = (one.await_successor().await, two.await_successor().await);
    site.manager.stop();
    let mut loser = Data::connect(&members(&lost)[2]).unwrap();
    let _winner = [0, 1].map(|place| Data::connect(&members(&won)[place]).unwrap());
    drop(owner);
    site.restart_manager(A).await;
    site.attached().await;
    let joined = site.all_granted("r", site.reconnect_owner("r", 2).await).await;
    assert_eq!(granted(&site, &joined), [A, B, C]);
    loser.await_closed();
    // Now a majority needs the unit that the loser had.
    site.close(A).await;
    site.restart_manager(B).await;
    site.until("the owner is known", async || {
        let shown = site.client.show("r").await;
        shown.is_ok_and(|shown| (shown.generation, shown.owner.as_str()) == (2, "one"))
    })
    .await;
    site.reconnect_owner("r", 2).await.unwrap();
}
