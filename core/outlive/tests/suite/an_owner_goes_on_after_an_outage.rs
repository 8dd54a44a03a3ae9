//! A region is opened only if no other process has opened it since.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use outlive::connecting::{Connecting, SessionOptions, Transport};
use outlive::{Error, OpenOptions, RegionSpec, Reshape, Session};
use outlive_fabric::tcp::ConnectOptions;
use outlive_fabric::{Endpoint, FabricError, Ticket};

use crate::support::{RETRY_FOR, Server, eventually};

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

/// Reaches the manager, and the unit only while it is not cut off.
struct Flapping {
    inner: Arc<dyn Transport>,
    is_cut_off: AtomicBool,
}

impl Transport for Flapping {
    fn control(&self, timeout: Duration) -> Connecting {
        self.inner.control(timeout)
    }

    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        match self.is_cut_off.load(Ordering::Relaxed) {
            true => Err(FabricError::TimedOut { ms: 0 }),
            false => self.inner.data(address, ticket, options),
        }
    }
}

#[test]
fn a_generation_that_was_granted_and_not_used_is_no_successors() {
    let server = Server::in_memory("16MiB");
    let context = server.context();
    let transport = Arc::new(Flapping {
        inner: context.transport(),
        is_cut_off: AtomicBool::new(false),
    });
    let options = SessionOptions { retry_for: RETRY_FOR };
    let session = Session::connect_over(transport.clone(), context.control(), options).unwrap();
    session.create("r", &RegionSpec::checkpoint(1 << 20)).unwrap();
    let impatient = OpenOptions {
        retry_for: Some(Duration::from_secs(3)),
        ..OpenOptions::default()
    };
    let mut primary = session.primary("r", &impatient).unwrap();
    let larger = Reshape {
        slots: Some(3),
        ..Reshape::default()
    };
    // Without snapshots this is called once, right before the new region gets the name.
    let cut_off = || {
        transport.is_cut_off.store(true, Ordering::Relaxed);
        Ok::<_, Error>(())
    };
    for failed in [primary.reshape_while(&larger, cut_off), primary.reopen()] {
        assert!(matches!(failed, Err(Error::Unreachable { .. })), "{failed:?}");
    }
    transport.is_cut_off.store(false, Ordering::Relaxed);
    primary.reopen().unwrap();
    primary.append("goes on").unwrap().wait().unwrap();
    assert_eq!(session.describe("r").unwrap().slots, 3);
}
