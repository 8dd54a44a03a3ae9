//! On the unit's host, writes and long reads take a shorter way. The unit's counters show that they
//! pass none of its code.

use outlive::status::{MemberReport, Role, TransportKind};
use outlive::{Error, OpenOptions, Primary, RegionSpec, Session, TakeoverOptions};

use crate::support::{Server, eventually, primary_of};

fn commit_each(primary: &Primary, count: u32) {
    for number in 0..count {
        let commit = primary.append(number.to_le_bytes()).expect("appended");
        commit.wait().expect("committed");
    }
}

fn without_sharing(server: &Server) -> Session {
    Session::connect(&server.context().with_shared_memory(false)).expect("a session")
}

#[test]
fn commits_pass_the_unit_by_and_a_successor_has_them_all() {
    let server = Server::in_memory("16MiB,shared");
    let (session, primary) = primary_of(&server, "r");
    let writes = || session.status().unwrap().units[0].writes;
    let mut backup = session.backup("r").unwrap();
    commit_each(&primary, 100);
    let before = writes();
    primary.save(vec![7; 100_000]).unwrap().wait().unwrap();
    commit_each(&primary, 1000);
    assert_eq!(writes(), before);

    let options = TakeoverOptions::default();
    let taken = backup.takeover(&options).unwrap();
    let late = primary.append(b"late").and_then(|commit| commit.wait());
    assert!(late.unwrap_err().is_fenced());
    commit_each(&taken.primary, 100);
    let sets = without_sharing(&server).backup("r").unwrap().read_all().unwrap();
    assert_eq!(sets.snapshot.unwrap().bytes, vec![7; 100_000]);
    assert_eq!(sets.updates.len(), 1100);
}

#[test]
fn the_status_shows_the_transport_that_a_member_uses_now() {
    let server = Server::in_memory("16MiB,shared");
    let shown = |session: &Session| -> Vec<TransportKind> {
        let report = MemberReport {
            pair: "r".to_owned(),
            id: vec![1; 16],
            address: "a:1".to_owned(),
            role: Role::Backup,
            generation: 1,
            sequence: 0,
            state_bytes: 0,
            max_state_bytes: 0,
            journal_used_bytes: 0,
            journal_capacity_bytes: 0,
            takeover: None,
            leaving: false,
        };
        session.report_member(&report).unwrap();
        let member = session.status().unwrap().pairs.remove(0).members.remove(0);
        member.transports.iter().map(|it| it.kind).collect()
    };
    let (session, primary) = primary_of(&server, "r");
    commit_each(&primary, 100);
    assert_eq!(shown(&session), [TransportKind::SharedMemory]);

    let (other, _of_another_region) = primary_of(&server, "s");
    assert!(shown(&other).is_empty());
    let backup = other.backup("r").unwrap();
    assert_eq!(shown(&other), [TransportKind::Tcp]);
    drop(backup);
    eventually(|| shown(&other).is_empty().then_some(()));
}

#[test]
fn other_media_and_sessions_that_say_so_write_over_the_network() {
    for (server, shares) in [
        (Server::in_memory("16MiB,shared"), false),
        (Server::in_memory("16MiB"), true),
        (Server::on_file("16MiB"), true),
    ] {
        let session = Session::connect(&server.context().with_shared_memory(shares)).unwrap();
        session.create("r", &RegionSpec::checkpoint(1 << 20)).unwrap();
        commit_each(&session.primary("r", &OpenOptions::default()).unwrap(), 100);
        assert!(session.status().unwrap().units[0].writes >= 100);
    }
}

#[test]
fn nothing_is_committed_to_the_memory_of_a_unit_that_has_ended() {
    let mut server = Server::in_memory("16MiB,shared");
    let (_session, primary) = primary_of(&server, "r");
    commit_each(&primary, 100);
    server.restart();
    let late = primary.append(b"late").and_then(|commit| commit.wait());
    assert!(late.is_err(), "{late:?}");
}

#[test]
fn a_large_state_is_read_from_the_file_while_the_reader_has_the_right() {
    const BYTES: usize = 12 << 20;
    let server = Server::on_file("64MiB");
    let session = server.session();
    let spec = RegionSpec::checkpoint(32 << 20).max_snapshot(BYTES as u64);
    session.create("r", &spec).unwrap();
    let state: Vec<u8> = (0..=250).cycle().take(BYTES).collect();
    let primary = session.primary("r", &OpenOptions::default()).unwrap();
    let sequence = primary.save(state.clone()).unwrap().wait().unwrap().sequence;
    session
        .grant("r", "bob", outlive::admin::AccessRight::Reader)
        .unwrap();
    let bob = server.context_with(server.credentials("bob"));
    let mut backups = [false, true].map(|shares| {
        let reader = Session::connect(&bob.clone().with_shared_memory(shares)).unwrap();
        reader.backup("r").unwrap()
    });
    let sent = || session.status().unwrap().units[0].bytes_read;
    let [over_tcp, direct] = backups.each_mut().map(|backup| {
        let (before, mut into) = (sent(), vec![0; BYTES]);
        backup.read_range(sequence, 0, &mut into).unwrap();
        assert!(into == state);
        sent() - before
    });
    assert!(
        over_tcp >= BYTES as u64 && direct < over_tcp / 2,
        "{direct} of {over_tcp}"
    );
    session
        .deny("r", "bob", outlive::admin::AccessRight::Reader)
        .unwrap();
    let denied = backups[1].read_range(sequence, 0, &mut vec![0; BYTES]);
    assert!(
        matches!(denied, Err(Error::NoAccess { .. } | Error::NoSuchRegion { .. })),
        "{denied:?}"
    );
}
