//! A region is opened only if no other process has opened it since.

use std::time::Duration;

use outlive::{Error, OpenOptions, RegionSpec};

use crate::support::{Server, eventually};

fn taking() -> OpenOptions {
    OpenOptions {
        take_over: true,
        ..OpenOptions::default()
    }
}

#[test]
fn an_ended_primary_goes_on_unless_it_has_a_successor() {
    let mut server = Server::on_file("16MiB");
    let session = server.session();
    session.create("r", &RegionSpec::checkpoint(1 << 20)).unwrap();
    let impatient = OpenOptions {
        retry_for: Some(Duration::from_secs(2)),
        ..OpenOptions::default()
    };
    let mut primary = session.primary("r", &impatient).unwrap();
    let held = primary.save("before").unwrap().wait().unwrap().sequence;
    primary.hold(&[held]).unwrap();
    server.stop();
    let ended = eventually(|| primary.ended());
    assert!(matches!(ended, Error::Unreachable { .. }), "{ended}");
    server.resume();
    eventually(|| session.describe("r").ok());
    primary.reopen().unwrap();
    assert_eq!(primary.held(), [held]);
    primary.save("after").unwrap().wait().unwrap();

    let successor = session.primary("r", &taking()).unwrap();
    eventually(|| primary.ended());
    assert!(primary.reopen().unwrap_err().is_fenced());
    successor.append("undisturbed").unwrap().wait().unwrap();
}

#[test]
fn what_was_seen_is_opened_only_while_it_is_current() {
    let server = Server::in_memory("16MiB");
    let session = server.session();
    let seen = session.create("r", &RegionSpec::checkpoint(1 << 20)).unwrap();
    let first = session.primary_since(&seen, &taking()).unwrap();
    assert!(matches!(
        session.primary_since(&seen, &taking()),
        Err(Error::Fenced { .. })
    ));
    first.append("undisturbed").unwrap().wait().unwrap();

    first.close().unwrap();
    session.delete("r").unwrap();
    session.create("r", &RegionSpec::checkpoint(1 << 20)).unwrap();
    assert!(matches!(
        session.primary_since(&seen, &taking()),
        Err(Error::Fenced { .. })
    ));
}
