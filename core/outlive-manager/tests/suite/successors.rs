//! A successor takes a region over at its unit. The catalog follows, and each generation has one
//! owner.

use std::sync::{Arc, Barrier};
use std::time::Duration;

use crate::support::faults::{Fuse, fused_admin};
use crate::support::{Calls, Client, Data, Watch, World, memory, options, serve};
use outlive_fabric::{FabricError, Refusal};
use outlive_layout::MetadataPage;
use outlive_manager::Manager;
use outlive_media::MediaSpec;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{AccessRight, ErrorCode, Opened, RegionKind, Role};

const MIB: u64 = 1 << 20;

/// A region whose owner of generation 1 has written to it.
async fn owned(world: &World) -> Data {
    world.client.create("r", RegionKind::Raw, MIB).await.unwrap();
    let mut owner = Data::connect(&world.client.primary("r", "a:1").await.unwrap()).unwrap();
    owner.write(0, b"first").unwrap().unwrap();
    owner
}

/// Becomes a successor as `owner`. Returns the grant for the takeover.
async fn stand_by(client: &Client, owner: &str) -> (Watch, Opened) {
    let mut watch = Watch::start_as(client, "r", owner).await;
    let successor = watch.await_successor().await;
    (watch, successor)
}

/// Why a connection was refused.
fn refusal(connected: Result<Data, FabricError>) -> Refusal {
    match connected.err() {
        Some(FabricError::Refused(refusal)) => refusal,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_takes_over_at_the_unit_and_the_catalog_follows() {
    let world = World::new(&memory(64)).await;
    let mut old = owned(&world).await;
    let (mut watch, successor) = stand_by(&world.client, "b:1").await;
    assert_eq!((successor.generation, successor.fenced_generation), (2, 1));

    let mut new = Data::connect(&successor).unwrap();
    let fenced = FabricError::Stopped(Refusal::Fenced { generation: 2 });
    assert_eq!(old.await_closed().to_string(), fenced.to_string());
    assert_eq!(new.read(0, 5).unwrap(), b"first");
    new.write(0, b"second").unwrap().unwrap();
    let page = MetadataPage::decode(&new.read_page().unwrap()).unwrap();
    assert_eq!(
        (page.generation, page.owner.as_str(), page.owner_identity.as_str()),
        (2, "b:1", crate::support::ADMINISTRATOR)
    );

    let told = watch.await_kind(Kind::Generation).await.region.unwrap();
    assert_eq!((told.generation, told.owner.as_str()), (2, "b:1"));
    let late = world.client.take_over("r", 1, "c:1").await.unwrap_err();
    assert_eq!(
        (late.code, late.generation, late.owner.as_str()),
        (ErrorCode::LostRace, 2, "b:1")
    );
    // The successor owns the region like any other owner, and can have successors as well.
    world.client.reconnect("r", 2).await.unwrap();
    assert_eq!(watch.await_successor().await.generation, 3);
    world.client.close("r", 2).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_successors_the_first_one_wins() {
    let world = World::new(&memory(64)).await;
    let _old = owned(&world).await;
    let (_watch, first) = stand_by(&world.client, "b:1").await;
    let (_other_watch, second) = stand_by(&world.client, "c:1").await;
    let _new = Data::connect(&second).unwrap();
    // The manager may have learned of the takeover already and voided the ticket.
    let refused = refusal(Data::connect(&first));
    assert!(
        matches!(refused, Refusal::Fenced { generation: 2 } | Refusal::Ticket),
        "{refused}"
    );
    let late = world.client.take_over("r", 1, "b:1").await.unwrap_err();
    assert_eq!((late.code, late.owner.as_str()), (ErrorCode::LostRace, "c:1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_and_a_manager_never_give_one_generation_to_two() {
    let world = World::new(&memory(64)).await;
    let mut owner = owned(&world).await;
    let mut won_at_the_unit = 0;
    // The delay of the manager's takeover after the unit's. The loser of a round gets a better
    // start in the next one. So the rounds gather around the point where either can win, on any
    // machine.
    let mut head_start = Duration::ZERO;
    for generation in 1..40 {
        let (_watch, successor) = stand_by(&world.client, "unit").await;
        assert_eq!(successor.generation, generation + 1);
        let client = world.client.clone();
        let asking = tokio::spawn(async move {
            tokio::task::spawn_blocking(move || std::thread::sleep(head_start))
                .await
                .unwrap();
            client.take_over("r", generation, "manager").await
        });
        let at_unit = tokio::task::spawn_blocking(move || Data::connect(&successor))
            .await
            .unwrap();
        let asked = asking.await.unwrap();
        owner = match (at_unit, asked) {
            (Ok(new), Err(late)) => {
                assert_eq!((late.code, late.owner.as_str()), (ErrorCode::LostRace, "unit"));
                won_at_the_unit += 1;
                head_start /= 2;
                new
            }
            (Err(_), Ok(opened)) => {
                head_start = head_start * 2 + Duration::from_micros(20);
                Data::connect(&opened).unwrap()
            }
            (at_unit, asked) => panic!("{:?}, {asked:?}", at_unit.err()),
        };
        owner.write(0, b"mine").unwrap().unwrap();
        let region = world.client.show("r").await.unwrap();
        assert!(region.generation <= generation + 1);
    }
    assert!(won_at_the_unit > 0, "the manager was always faster");
    drop(owner);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_manager_learns_who_took_over_while_there_was_none() {
    let mut world = World::new(&memory(64)).await;
    let mut old = owned(&world).await;
    let (_watch, successor) = stand_by(&world.client, "b:1").await;
    world.manager.stop();
    let mut new = Data::connect(&successor).unwrap();
    old.await_closed();

    world.restart_manager().await;
    let region = world.client.show("r").await.unwrap();
    assert_eq!(
        (region.generation, region.owner.as_str(), region.owner_alive),
        (2, "b:1", true)
    );
    new.write(0, b"goes on").unwrap().unwrap();
    assert_eq!(
        world.client.reconnect("r", 1).await.unwrap_err().code,
        ErrorCode::Fenced
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_outlives_unit_and_manager() {
    let folder = tempfile::tempdir().unwrap();
    let media = MediaSpec::File {
        path: folder.path().join("media"),
        size: Some(32 << 20),
    };
    let world = World::new(&media).await;
    let old = owned(&world).await;
    let (_watch, successor) = stand_by(&world.client, "b:1").await;
    world.manager.stop();
    let new = Data::connect(&successor).unwrap();
    drop((old, new, _watch, world));

    // Only the region's metadata page records the takeover now.
    let world = World::on(crate::support::reopened(&media).await).await;
    let late = world.client.reconnect("r", 1).await.unwrap_err();
    assert_eq!((late.code, late.generation), (ErrorCode::Fenced, 2));
    Data::connect(&world.client.reconnect("r", 2).await.unwrap()).unwrap();
    let region = world.client.show("r").await.unwrap();
    assert_eq!((region.generation, region.owner.as_str()), (2, "b:1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn who_may_not_own_a_region_any_more_does_not_succeed() {
    let world = World::new(&memory(64)).await;
    let mut old = owned(&world).await;
    let change = |right, allow| world.client.change("r", "heir", right, allow);
    change(AccessRight::Owner, true).await.unwrap();
    change(AccessRight::Reader, true).await.unwrap();
    let heir = world.client_as("heir");
    let (_watch, successor) = stand_by(&heir, "b:1").await;
    change(AccessRight::Owner, false).await.unwrap();
    assert_eq!(refusal(Data::connect(&successor)), Refusal::Ticket);
    old.write(0, b"undisturbed").unwrap().unwrap();
    // A reader that asks to be a successor can only watch.
    let mut watch = Watch::start_as(&heir, "r", "b:1").await;
    let taken = world.client.open("r", Role::Primary, true, "c:1").await.unwrap();
    assert_eq!(taken.generation, 2);
    while watch.next().await.region.unwrap().generation < 2 {}
    assert!(watch.successor.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_leaves_no_successor_of_the_generation_before() {
    let world = World::new(&memory(64)).await;
    let _old = owned(&world).await;
    let (_watch, successor) = stand_by(&world.client, "b:1").await;
    let taken = world.client.open("r", Role::Primary, true, "c:1").await.unwrap();
    let mut new = Data::connect(&taken).unwrap();
    assert_eq!(refusal(Data::connect(&successor)), Refusal::Ticket);
    new.write(0, b"undisturbed").unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_that_has_lost_a_race_reads_and_succeeds_the_winner_without_a_manager() {
    let world = World::new(&memory(64)).await;
    let _old = owned(&world).await;
    let (_watch, winner) = stand_by(&world.client, "b:1").await;
    let loser = Watch::start_as(&world.client, "r", "c:1")
        .await
        .await_tickets()
        .await;
    world.manager.stop();
    let mut winner = Data::connect(&winner).unwrap();
    winner.write(0, b"winner").unwrap().unwrap();
    let refused = refusal(Data::connect(loser.successor.as_ref().unwrap()));
    assert_eq!(refused, Refusal::Fenced { generation: 2 });
    for _ in 0..2 {
        let mut reader = Data::connect(loser.standby_reader.as_ref().unwrap()).unwrap();
        assert_eq!(reader.read(0, 6).unwrap(), b"winner");
        assert_eq!(reader.write(0, b"no").unwrap(), Err(Refusal::ReadOnly));
    }
    winner.write(0, b"undisturbed").unwrap().unwrap();
    let mut next = Data::connect(&loser.later_successors[0]).unwrap();
    let fenced = FabricError::Stopped(Refusal::Fenced { generation: 3 });
    assert_eq!(winner.await_closed().to_string(), fenced.to_string());
    next.write(0, b"next").unwrap().unwrap();
}

/// The winner's host may die with the manager before new tickets reach the loser.
#[tokio::test(flavor = "multi_thread")]
async fn recording_the_winner_leaves_the_loser_its_later_tickets() {
    let world = World::new(&memory(64)).await;
    let _old = owned(&world).await;
    let loser = Watch::start_as(&world.client, "r", "c:1")
        .await
        .await_tickets()
        .await;
    let (mut watch, winner) = stand_by(&world.client, "b:1").await;
    let _winner = Data::connect(&winner).unwrap();
    watch.await_kind(Kind::Generation).await;
    world.manager.stop();
    let mut next = Data::connect(&loser.later_successors[0]).unwrap();
    next.write(0, b"next").unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn no_standby_ticket_outlasts_its_right_or_a_grant_to_another() {
    let world = World::new(&memory(64)).await;
    let _old = owned(&world).await;
    let change = |allow| world.client.change("r", "heir", AccessRight::Owner, allow);
    change(true).await.unwrap();
    let heir = world.client_as("heir");
    let tickets = Watch::start_as(&heir, "r", "b:1").await.await_tickets().await;
    world.client.open("r", Role::Primary, true, "c:1").await.unwrap();
    assert_eq!(tickets.later_successors.len(), 2);
    for later in &tickets.later_successors {
        assert_eq!(refusal(Data::connect(later)), Refusal::Ticket);
    }
    let tickets = Watch::start_as(&heir, "r", "b:1").await.await_tickets().await;
    change(false).await.unwrap();
    for ticket in tickets.later_successors.iter().chain(&tickets.standby_reader) {
        assert_eq!(refusal(Data::connect(ticket)), Refusal::Ticket);
    }
}

/// The manager may die before the new ticket has reached its successor.
#[tokio::test(flavor = "multi_thread")]
async fn a_ticket_stays_valid_until_two_later_ones_were_issued() {
    let world = World::new(&memory(64)).await;
    let _old = owned(&world).await;
    let mut issued = Vec::new();
    for _ in 0..3 {
        issued.push(stand_by(&world.client, "b:1").await.1);
    }
    assert_eq!(refusal(Data::connect(&issued[0])), Refusal::Ticket);
    Data::connect(&issued[1]).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_deletion_leaves_no_successor_without_a_ticket() {
    let world = World::new(&memory(64)).await;
    let _old = owned(&world).await;
    let (mut watch, _voided) = stand_by(&world.client, "b:1").await;
    assert_eq!(world.client.delete("r").await.unwrap_err().code, ErrorCode::Owned);
    Data::connect(&watch.await_successor().await).unwrap();
}

/// The takeover comes before and after each call of the next manager, and after the last one.
#[tokio::test(flavor = "multi_thread")]
async fn a_successor_takes_over_at_any_step_of_an_election() {
    for step in 0.. {
        let world = World::new(&memory(64)).await;
        let mut old = owned(&world).await;
        let tickets = Watch::start_as(&world.client, "r", "b:1")
            .await
            .await_tickets()
            .await;
        world.manager.stop();
        let fuse = Fuse::new();
        let pause = fuse.pause.get_or_init(|| Barrier::new(2));
        fuse.set(step);
        let unit = fused_admin(world.unit.admin_client(), Arc::clone(&fuse));
        let mut electing = tokio::spawn(async move {
            let manager = Manager::attach(options(unit)).await.unwrap();
            let client = serve(&manager).await;
            // This programs the region, and issues new tickets.
            stand_by(&client, "c:1").await;
            (manager, client)
        });
        let elected = tokio::select! {
            biased;
            () = fuse.paused() => None,
            elected = &mut electing => Some(elected),
        };
        fuse.set(i64::MAX);
        let (new, is_last) = (
            Data::connect(tickets.successor.as_ref().unwrap()),
            elected.is_some(),
        );
        let (_manager, client) = match elected {
            Some(elected) => elected.unwrap(),
            None => {
                pause.wait();
                electing.await.unwrap()
            }
        };
        let mut new = new.unwrap_or_else(|error| panic!("step {step}: {error}"));
        old.await_closed();
        let late = client.take_over("r", 1, "c:1").await.unwrap_err();
        assert_eq!(
            (late.code, late.owner.as_str()),
            (ErrorCode::LostRace, "b:1"),
            "step {step}"
        );
        assert!(matches!(new.write(0, b"second"), Ok(Ok(()))), "step {step}");
        if is_last {
            assert!(step > 15, "{step}");
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_manager_voids_earlier_tickets_before_it_grants_or_deletes() {
    for grants in [true, false] {
        let mut world = World::new(&memory(64)).await;
        let _old = owned(&world).await;
        let tickets = Watch::start_as(&world.client, "r", "b:1")
            .await
            .await_tickets()
            .await;
        world.restart_manager().await;
        if grants {
            world.client.take_over("r", 1, "c:1").await.unwrap();
        } else {
            assert_eq!(world.client.delete("r").await.unwrap_err().code, ErrorCode::Owned);
        }
        for ticket in tickets.successor.iter().chain(&tickets.later_successors) {
            assert_eq!(refusal(Data::connect(ticket)), Refusal::Ticket);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_manager_completes_the_revocation_of_standby_tickets() {
    for stays_reader in [true, false] {
        let (unit, fuse) = (crate::support::unit(&memory(64)), Fuse::new());
        let fused = options(fused_admin(unit.admin_client(), Arc::clone(&fuse)));
        let mut world = World::with(unit, fused).await;
        let mut old = owned(&world).await;
        for right in [AccessRight::Owner, AccessRight::Reader] {
            world.client.change("r", "heir", right, true).await.unwrap();
        }
        let tickets = Watch::start_as(&world.client_as("heir"), "r", "b:1")
            .await
            .await_tickets()
            .await;
        fuse.refuse_revocations(true);
        let unconfirmed = match stays_reader {
            true => world
                .client
                .change("r", "heir", AccessRight::Owner, false)
                .await
                .unwrap_err(),
            false => world.client.revoke("heir").await.unwrap_err(),
        };
        assert_eq!(unconfirmed.code, ErrorCode::FenceUnconfirmed);
        world.restart_manager().await;
        for ticket in tickets.successor.iter().chain(&tickets.later_successors) {
            assert_eq!(refusal(Data::connect(ticket)), Refusal::Ticket);
        }
        assert_eq!(
            Data::connect(tickets.standby_reader.as_ref().unwrap()).is_ok(),
            stays_reader
        );
        old.write(0, b"undisturbed").unwrap().unwrap();
    }
}
