//! A heap's processes obey an operator, and wait for an absent server.

use std::thread;
use std::time::Instant;

use outlive::admin::PairOrder;
use outlive::connecting::SessionOptions;
use outlive_testing::Server;

use crate::*;

const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) fn eventually(mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE);
        thread::sleep(Duration::from_millis(10));
    }
}

fn count(heap: &mut Heap) -> &mut u64 {
    heap.value("count").unwrap()
}

/// An owner that has counted to 1, and a standby with the same name. The manager knows both.
fn service(session: &Session) -> (Heap, Standby) {
    let mut heap = own(session, &options("same"));
    *count(&mut heap) = 1;
    commit(&mut heap);
    let mut standby = open(session, "same");
    eventually(|| {
        follow(&mut standby);
        heap.status().unwrap().standbys == Some(1) && session.status().unwrap().pairs[0].members.len() == 2
    });
    (heap, standby)
}

#[test]
fn an_idle_owner_hands_over_also_during_a_pause() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    let (mut heap, standby) = service(&session);
    let successor = thread::spawn(|| standby.own().unwrap());
    *count(&mut heap) = 2;
    session.direct("h", PairOrder::Pause, PATIENCE).unwrap();
    session.switchover("h", PATIENCE).unwrap();
    assert_eq!(*count(&mut successor.join().unwrap()), 1);
    assert_eq!(heap.status().unwrap_err().exit_code(), 8);
    heap.close().unwrap();
}

#[test]
fn a_busy_owner_hands_over_every_commit_that_it_has_begun() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    let (mut heap, standby) = service(&session);
    let successor = thread::spawn(|| standby.own().unwrap());
    let operator = thread::spawn(move || session.switchover("h", PATIENCE));
    let mut last = heap.commit().unwrap();
    let error = loop {
        *count(&mut heap) += 1;
        match heap.commit() {
            Ok(commit) => last = commit,
            Err(error) => break error,
        }
    };
    assert_eq!(error.exit_code(), 8, "{error}");
    last.wait().unwrap();
    operator.join().unwrap().unwrap();
    assert_eq!(*count(&mut successor.join().unwrap()), *count(&mut heap) - 1);
}

#[test]
fn a_switchover_that_no_standby_takes_comes_back() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    let (mut heap, standby) = service(&session);
    *count(&mut heap) = 2;
    assert!(session.switchover("h", PATIENCE).is_err());
    assert_eq!(heap.commit().unwrap().wait().unwrap().generation, 2);
    heap.close().unwrap();
    assert_eq!(*count(&mut standby.own().unwrap()), 2);
}

#[test]
fn no_standby_takes_over_during_a_pause() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    let (mut heap, mut standby) = service(&session);
    session.direct("h", PairOrder::Pause, PATIENCE).unwrap();
    assert!(heap.status().unwrap().is_paused);
    heap.close().unwrap();
    assert!(
        standby
            .own_within(Duration::from_secs(1))
            .err()
            .unwrap()
            .is_transient()
    );
    session.direct("h", PairOrder::Resume, PATIENCE).unwrap();
    assert_eq!(*count(&mut standby.own().unwrap()), 1);
}

#[test]
fn a_stop_ends_idle_processes_and_keeps_their_commits() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    let (mut heap, standby) = service(&session);
    assert_eq!(
        session
            .direct("h", PairOrder::Stop, PATIENCE)
            .unwrap()
            .obeyed
            .len(),
        2
    );
    assert!(!session.describe("h").unwrap().owner_alive);
    assert!(matches!(standby.own(), Err(Error::Stopped { .. })));
    assert!(matches!(heap.commit(), Err(Error::Stopped { .. })));
    assert_eq!(*count(&mut own(&session, &options("next"))), 1);
}

#[test]
fn an_owner_outlasts_an_absent_server_unless_it_has_a_retry_time() {
    let mut server = Server::on_file("48MiB");
    let session = Session::connect(&server.context()).unwrap();
    let (longer, mut limited) = (SessionOptions::default().retry_for * 3 / 2, options("b"));
    limited.retry_for = Some(longer);
    let others = [
        ("own", &session, &limited),
        ("session", &server.session_for(longer), &options("c")),
    ]
    .map(|(name, session, options)| Heap::open(session, name, options).unwrap().own().unwrap());
    let mut heap = own(&session, &options("a"));
    data(&mut heap)[0] = 1;
    server.stop();
    let begun = heap.commit().unwrap();
    let growing = thread::spawn(move || heap.allocate(DATA, 8).map(|_| heap).unwrap());
    for mut other in others {
        eventually(|| other.status().is_err_and(|error| error.exit_code() == 10));
    }
    server.resume();
    begun.wait().unwrap();
    commit(&mut growing.join().unwrap());
    assert_eq!(data(&mut own(&session, &options("d")))[0], 1);
}

#[test]
fn a_paused_service_starts_again_after_a_restart_of_everything() {
    let mut server = Server::on_file("16MiB");
    let process = server.process();
    let _members = service(&process.session());
    server.session().direct("h", PairOrder::Pause, PATIENCE).unwrap();
    process.kill();
    server.restart();
    let mut heap = open(&server.session(), "same").own_within(PATIENCE).unwrap();
    assert!(*count(&mut heap) == 1 && heap.status().unwrap().is_paused);
}

#[test]
fn a_switchover_to_a_program_that_fails_at_once_is_an_error() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    let (mut heap, standby) = service(&session);
    *count(&mut heap) = 2;
    let operator = session.clone();
    let operator = thread::spawn(move || operator.switchover("h", PATIENCE));
    let successor = standby.own().unwrap();
    let serves =
        |it: &outlive::status::MemberView| it.role == outlive::status::Role::Primary && it.generation == 2;
    eventually(|| session.status().unwrap().pairs[0].members.iter().any(serves));
    successor.abandon().unwrap();
    assert!(operator.join().unwrap().is_err());
    commit(&mut heap);
    heap.close().unwrap();
    assert_eq!(*count(&mut own(&session, &options("next"))), 2);
}

/// Opens the heap once the manager knows its owner. A process that finds the heap vacant counts as
/// a standby only when it reads again, which these do not before their switchover.
fn stand_by(session: &Session, options: &Options) -> Standby {
    eventually(|| session.describe("h").unwrap().owner_alive);
    Heap::open(session, "h", options).unwrap()
}

/// Switches over to a successor that does its `work` and is killed. Returns the former owner.
fn deploy_badly(server: &Server, newer: &Options, work: impl FnOnce(&mut Heap)) -> Heap {
    let (session, process) = (server.session(), server.process());
    let mut heap = own(&session, &options("old"));
    *count(&mut heap) = 1;
    commit(&mut heap);
    let standby = stand_by(&process.session(), newer);
    eventually(|| heap.status().unwrap().standbys == Some(1));
    let operator = thread::spawn(move || session.switchover("h", PATIENCE));
    let mut successor = standby.own().unwrap();
    work(&mut successor);
    process.kill();
    assert!(operator.join().unwrap().is_err());
    heap
}

#[test]
fn the_former_owner_comes_back_after_commits_that_changed_nothing() {
    for size in [512 << 10, 1 << 20] {
        let (server, mut newer) = (Server::in_memory("32MiB"), options("new"));
        newer.size = size;
        let mut heap = deploy_badly(&server, &newer, commit);
        let standby = open(&server.session(), "next");
        *count(&mut heap) += 1;
        commit(&mut heap);
        heap.close().unwrap();
        assert_eq!(*count(&mut standby.own().unwrap()), 2);
    }
}

#[test]
fn the_former_owner_does_not_undo_a_commit_of_its_successor() {
    let server = Server::in_memory("16MiB");
    let mut heap = deploy_badly(&server, &options("new"), |successor| {
        *count(successor) = 7;
        commit(successor);
    });
    assert_eq!(heap.status().unwrap_err().exit_code(), 8);
    assert_eq!(*count(&mut own(&server.session(), &options("old"))), 7);
}

#[test]
fn the_former_owner_comes_back_after_a_crash_late_in_a_migration() {
    let (server, mut newer) = (Server::in_memory("16MiB"), options("new"));
    (newer.layout, newer.migrates_from) = (1, vec![0]);
    let mut heap = deploy_badly(&server, &newer, |successor| {
        assert_eq!(successor.begin_migration().unwrap(), Some(0));
        *count(successor) = 7;
        // The conversion outlasts the time after which a successor has usually settled.
        thread::sleep(Duration::from_secs(4));
    });
    commit(&mut heap);
    heap.close().unwrap();
    assert_eq!(*count(&mut own(&server.session(), &options("old"))), 1);
}

fn migrate_to_seven(heap: &mut Heap) {
    heap.migrate(|heap, _| heap.value::<u64>("count").map(|count| *count = 7))
        .unwrap();
}

#[test]
fn the_former_owner_comes_back_after_a_crash_that_follows_a_migration() {
    let (server, mut newer) = (Server::in_memory("16MiB"), options("new"));
    (newer.layout, newer.migrates_from) = (1, vec![0]);
    let mut heap = deploy_badly(&server, &newer, migrate_to_seven);
    commit(&mut heap);
    heap.close().unwrap();
    assert_eq!(*count(&mut own(&server.session(), &options("old"))), 1);
}

#[test]
fn a_switchover_ends_before_a_migration_is_stored_and_another_one_takes_it_back() {
    let (server, mut newer) = (Server::in_memory("16MiB"), options("new"));
    (newer.layout, newer.migrates_from) = (1, vec![0]);
    let session = server.session();
    let switch = |from: &mut Heap, to: &Options, work: fn(&mut Heap)| {
        let standby = stand_by(&session, to);
        eventually(|| from.status().unwrap().standbys == Some(1));
        thread::scope(|scope| {
            let operator = scope.spawn(|| session.switchover("h", PATIENCE));
            let mut successor = standby.own().unwrap();
            work(&mut successor);
            (operator.join().unwrap(), successor)
        })
    };
    let (outcome, mut new) = switch(&mut own(&session, &options("old")), &newer, migrate_to_seven);
    outcome.unwrap();
    // This commit has the number of the migration, and must not be mistaken for it.
    let (outcome, _failed) = switch(&mut new, &options("old"), |old| {
        *count(old) += 1;
        commit(old);
        old.fail_migration(&"any failure");
    });
    assert!(outcome.is_err());
    assert_eq!(new.status().unwrap_err().exit_code(), 8);
    assert_eq!(*count(&mut own(&session, &options("old"))), 1);
}

#[test]
fn a_failed_switchover_names_the_cause_of_its_own_candidate() {
    let server = Server::in_memory("16MiB");
    let (session, mut newer) = (server.session(), options("new"));
    (newer.layout, newer.migrates_from) = (1, vec![0]);
    let _heap = own(&session, &options("old"));
    let attempt = |end: &dyn Fn(Heap)| {
        let standby = stand_by(&session, &newer);
        eventually(|| session.status().unwrap().pairs[0].members.len() == 2);
        thread::scope(|scope| {
            let operator = scope.spawn(|| session.switchover("h", PATIENCE));
            end(standby.own().unwrap());
            operator.join().unwrap().unwrap_err().to_string()
        })
    };
    let first = attempt(&|mut heap| heap.fail_migration(&"an earlier mistake"));
    let error = attempt(&|mut heap| {
        heap.migrate(|_, _| Ok::<_, Error>(())).unwrap();
        commit(&mut heap);
        heap.abandon().unwrap();
    });
    assert!(
        error.contains("its program has failed") && !error.contains("earlier"),
        "{error}\nthe first attempt: {first}\nthe members now: {:#?}",
        session.status().map(|status| status.pairs)
    );
}
