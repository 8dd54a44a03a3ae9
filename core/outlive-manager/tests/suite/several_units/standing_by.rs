//! Backups that can take a region over without the manager.

use outlive_identity::SigningRequest;
use outlive_proto::v1::IssueIdentityRequest;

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

async fn issue(client: &Client, name: &str) {
    let request = IssueIdentityRequest {
        name: name.into(),
        signing_request: SigningRequest::new(&name.parse().unwrap())
            .unwrap()
            .der()
            .to_vec(),
        ..IssueIdentityRequest::default()
    };
    client.clone().issue_identity(request).await.unwrap();
}

/// Tickets for all three members, which are not renewed.
async fn complete_tickets(client: &Client, label: &str) -> Opened {
    let mut watch = Watch::start_as(client, "r", label).await;
    loop {
        let tickets = watch.await_successor().await;
        if tickets.members.len() == 3 {
            return tickets;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_election_may_come_before_between_or_after_the_members_of_a_takeover() {
    for before in 0..=2 {
        let mut site = Site::new().await;
        site.create("r").await.unwrap();
        let _owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
        let tickets = members(&complete_tickets(&site.client, "q").await);
        site.close(A).await;
        site.manager.stop();
        let mut admissions = [B, C]
            .into_iter()
            .map(|place| Data::connect(&tickets[place]).unwrap());
        let mut admitted: Vec<_> = admissions.by_ref().take(before).collect();
        site.restart_manager(B).await;
        site.attached().await;
        admitted.extend(admissions);
        let late = site.take_over("r", 1, "late").await.unwrap_err();
        assert_eq!((late.code, late.owner.as_str()), (ErrorCode::LostRace, "q"));
        for member in &mut admitted {
            member.read(0, 1).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_unit_that_returns_loses_the_tickets_whose_rights_ended_meanwhile() {
    let site = Site::new().await;
    site.create("r").await.unwrap();
    let _owner = connect(&site.all_granted("r", site.open("r", "p").await).await);
    let mut tickets = Vec::new();
    for name in ["revoked", "removed", "reissued", "allowed"] {
        site.client
            .change("r", name, AccessRight::Owner, true)
            .await
            .unwrap();
        tickets.push(members(&complete_tickets(&site.client_as(name), name).await).remove(B));
    }
    // The name's next holder gets its rights, but the former one must not keep them.
    issue(&site.client, "reissued").await;
    site.agreed().await;
    site.cut_off(B).await;
    site.client.revoke("reissued").await.unwrap();
    issue(&site.client, "reissued").await;
    site.client.revoke("revoked").await.unwrap();
    site.client
        .change("r", "removed", AccessRight::Owner, false)
        .await
        .unwrap();
    site.reconnect(B);
    site.attached().await;
    site.agreed().await;
    let are_valid: Vec<_> = tickets
        .iter()
        .map(|ticket| Data::connect(ticket).is_ok())
        .collect();
    assert_eq!(are_valid, [false, false, false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ticket_for_a_single_copy_does_not_outlast_an_interrupted_mirroring() {
    let mut site = Site::new().await;
    let single = CreateRegionRequest {
        copies: 1,
        ..mirrored("r")
    };
    create(&site.client, single).await.unwrap();
    let _owner = Data::connect(&site.client.primary("r", "p").await.unwrap()).unwrap();
    let ticket = Watch::start_as(&site.client, "r", "q")
        .await
        .await_successor()
        .await;
    site.miss_next_withdrawal(A);
    tokio::select! {
        done = site.mirror("r") => panic!("{done:?}"),
        () = site.missed_withdrawal(A) => {}
    }
    site.restart_manager(A).await;
    assert!(Data::connect(&ticket).is_err());
}
