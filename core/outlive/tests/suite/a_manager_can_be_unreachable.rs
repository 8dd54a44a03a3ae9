//! U7, M8: while the manager is down, open connections keep working. The next manager rebuilds
//! everything from the unit.

use std::time::Duration;

use outlive::connecting::SessionOptions;
use outlive::layers::Duty;
use outlive::{BackupOptions, Error, OpenOptions, RegionSpec, TakeoverOptions};

use crate::support::{Deaf, Server, eventually, primary_of};

#[test]
#[ignore = "long"]
fn open_connections_go_on_and_the_next_one_knows_everything() {
    let mut server = Server::on_file("32MiB");
    let (session, primary) = primary_of(&server, "r");
    session
        .create("other", &RegionSpec::raw(1 << 20))
        .expect("created");
    primary
        .save(b"before".to_vec())
        .expect("saved")
        .wait()
        .expect("committed");
    let mut backup = session.backup("r").expect("opened");
    assert_eq!(backup.read_new().expect("read").sets.len(), 1);
    let known = session.regions().expect("listed");

    server.stop_manager();
    for number in 0..100u8 {
        let receipt = primary
            .append([number])
            .expect("appended")
            .wait()
            .expect("committed");
        assert_eq!(receipt.incarnation, server.unit().incarnation());
        let fresh = backup.read_new().expect("read");
        assert_eq!(fresh.sets.len(), 1);
        assert_eq!(fresh.sets[0].bytes, [number]);
    }
    primary
        .save(b"meanwhile".to_vec())
        .expect("saved")
        .wait()
        .expect("committed");
    // Calls that need a manager fail with the reason and the time that was tried.
    let short = SessionOptions {
        retry_for: Duration::from_millis(100),
    };
    let nobody = outlive::Session::connect_with(&server.context(), short)
        .err()
        .expect("nobody is there");
    assert!(matches!(nobody, Error::Unreachable { .. }), "{nobody}");

    server.resume_manager();
    assert_eq!(
        session.regions().expect("listed"),
        known,
        "and the owner is alive"
    );
    let owned = session.primary("r", &OpenOptions::default()).err();
    assert!(
        matches!(owned, Some(Error::Owned { generation: 1, .. })),
        "{owned:?}"
    );
    let receipt = primary
        .append(b"after")
        .expect("appended")
        .wait()
        .expect("committed");
    assert_eq!(receipt.generation, 1, "nobody was fenced");
    let sets = session.backup("r").expect("opened").read_all().expect("read");
    assert_eq!(sets.snapshot.expect("a snapshot").bytes, b"meanwhile");
    assert_eq!(sets.updates[0].bytes, b"after");
    primary.close().expect("closed");
    session.delete("r").expect("deleted");
}

#[test]
#[ignore = "long"]
fn a_backup_with_a_standby_ticket_takes_over_without_it() {
    let mut server = Server::on_file("32MiB");
    let (session, old) = primary_of(&server, "r");
    let takeover = TakeoverOptions::owner("10.0.0.2:6379");
    let options = BackupOptions {
        stand_by: Some(takeover.open.clone()),
        ..BackupOptions::default()
    };
    let mut backup = session.backup_with("r", &options).expect("opened");
    old.append(b"read").expect("appended").wait().expect("committed");
    assert_eq!(backup.read_new().expect("read").sets.len(), 1);
    old.append(b"unread")
        .expect("appended")
        .wait()
        .expect("committed");
    while !backup.stands_by() {
        std::thread::yield_now();
    }

    server.stop_manager();
    let taken = backup.takeover(&takeover).expect("taken over");
    let unread: Vec<_> = taken.unread.iter().map(|set| set.bytes.as_slice()).collect();
    assert_eq!(unread, [b"unread"]);
    let certificate = &taken.certificate;
    assert_eq!((certificate.fenced_generation, certificate.generation), (1, 2));
    let new = taken.primary;
    new.append(b"new").expect("appended").wait().expect("committed");
    let late = old.append(b"too late").and_then(outlive::Commit::wait);
    assert!(late.is_err());

    server.resume_manager();
    let region = session.describe("r").expect("told");
    assert_eq!((region.generation, region.owner.as_str()), (2, "10.0.0.2:6379"));
    assert!(region.owner_alive);
    let sets = session.backup("r").expect("opened").read_all().expect("read");
    let updates: Vec<_> = sets.updates.iter().map(|set| set.bytes.as_slice()).collect();
    assert_eq!(updates, [b"read".as_slice(), b"unread", b"new"]);
    new.close().expect("closed");
}

#[test]
#[ignore = "long"]
fn a_backup_that_has_lost_a_race_follows_and_succeeds_the_winner_without_it() {
    let mut server = Server::on_file("32MiB");
    let (session, _old) = primary_of(&server, "r");
    let [(mut winner, wins), (mut loser, loses), (mut third, last)] =
        ["winner", "loser", "third"].map(|owner| {
            let takeover = TakeoverOptions::owner(owner);
            let options = BackupOptions {
                stand_by: Some(takeover.open.clone()),
                ..BackupOptions::default()
            };
            let backup = session.backup_with("r", &options).expect("opened");
            while !backup.stands_by() {
                std::thread::yield_now();
            }
            (backup, takeover)
        });
    server.stop_manager();
    let won = winner.takeover(&wins).expect("taken over").primary;
    let lost = loser.takeover(&loses).err();
    assert!(
        matches!(lost, Some(Error::LostRace { generation: 2, .. })),
        "{lost:?}"
    );
    assert_eq!(loser.region().owner, "winner");
    won.append(b"won").expect("appended").wait().expect("committed");
    assert_eq!(loser.read_new().expect("read").sets[0].bytes, b"won");
    assert!(loser.stands_by());
    let taken = loser.takeover(&loses).expect("taken over");
    assert_eq!(taken.certificate.generation, 3);
    taken
        .primary
        .append(b"next")
        .expect("appended")
        .wait()
        .expect("committed");

    // The third one has taken part in no race, and learns of both from the sets.
    assert_eq!(third.read_new().expect("read").sets.len(), 2);
    third.await_failure(Duration::ZERO).expect("looked");
    assert_eq!(third.region().generation, 3);
    assert_eq!(
        third.takeover(&last).expect("taken over").certificate.generation,
        4
    );
}

#[test]
#[ignore = "long"]
fn an_open_and_a_close_whose_answers_are_lost_with_their_manager_succeed() {
    let mut server = Server::on_file("32MiB");
    let onlooker = server.session();
    onlooker.create("r", &RegionSpec::checkpoint(1 << 20)).unwrap();
    let (session, deafen) = Deaf::session(&server);
    // Without a check of the content, the open is the call whose answer is lost.
    let session = session.declaring(outlive::layers::Declaration::maintenance());
    let mut replace_manager_when = |owner_alive: bool| {
        eventually(|| (onlooker.describe("r").unwrap().owner_alive == owner_alive).then_some(()));
        server.stop_manager();
        server.resume_manager();
    };
    std::thread::scope(|scope| {
        deafen();
        let opening = scope.spawn(|| session.primary("r", &OpenOptions::default()));
        replace_manager_when(true);
        let primary = opening.join().unwrap().unwrap();
        assert_eq!(primary.generation(), 2);
        deafen();
        let closing = scope.spawn(|| primary.close());
        replace_manager_when(false);
        closing.join().unwrap().unwrap();
    });
}

#[test]
#[ignore = "long"]
fn an_open_waits_for_the_end_of_its_own_lost_grant_beyond_its_time_for_retries() {
    let server = Server::in_memory("32MiB");
    let onlooker = server.session();
    onlooker.create("r", &RegionSpec::checkpoint(1 << 20)).unwrap();
    let (session, worsen) = Deaf::session(&server);
    // Without a check of the content, the open is the call whose answer is lost.
    let session = session.declaring(outlive::layers::Declaration::maintenance());
    // Shorter than the validity of the lost grant's ticket.
    let options = OpenOptions {
        retry_for: Some(Duration::from_millis(4_500)),
        ..OpenOptions::default()
    };
    std::thread::scope(|scope| {
        worsen();
        let opening = scope.spawn(|| session.primary("r", &options));
        eventually(|| onlooker.describe("r").unwrap().owner_alive.then_some(()));
        worsen();
        // The call breaks the connection.
        session.describe("r").unwrap();
        assert_eq!(opening.join().unwrap().unwrap().generation(), 2);
    });
}

#[test]
#[ignore = "long"]
fn a_creation_whose_answer_is_lost_succeeds_although_the_region_was_opened_since() {
    let server = Server::in_memory("32MiB");
    let onlooker = server.session();
    let (session, worsen) = Deaf::session(&server);
    std::thread::scope(|scope| {
        worsen();
        let creating = scope.spawn(|| session.create("r", &RegionSpec::checkpoint(1 << 20)));
        // As a manager does to resync a mirror.
        let opened = eventually(|| onlooker.primary("r", &OpenOptions::default()).ok());
        worsen();
        assert_eq!(creating.join().unwrap().unwrap().id, opened.region());
    });
}

#[test]
#[ignore = "long"]
fn a_successor_declares_itself_to_the_next_manager() {
    let mut server = Server::on_file("32MiB");
    let (session, _job) = primary_of(&server, "r");
    let duty = || session.describe("r").unwrap().purpose.duty;
    assert_ne!(duty(), Some(Duty::Copy));
    let takeover = TakeoverOptions::owner("successor");
    let options = BackupOptions {
        stand_by: Some(takeover.open.clone()),
        ..BackupOptions::default()
    };
    let successor = session.declaring(outlive::layers::Declaration::default().duty(Duty::Copy));
    let mut backup = successor.backup_with("r", &options).unwrap();
    eventually(|| backup.stands_by().then_some(()));
    server.stop_manager();
    let _taken = backup.takeover(&takeover).unwrap();
    // This outlasts the first attempt.
    let retry_for = Duration::from_millis(500);
    assert!(outlive::Session::connect_with(&server.context(), SessionOptions { retry_for }).is_err());
    server.resume_manager();
    eventually(|| (duty() == Some(Duty::Copy)).then_some(()));
}
