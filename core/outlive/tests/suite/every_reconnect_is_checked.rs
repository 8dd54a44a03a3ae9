//! An owner notices an older medium, whichever call makes its next connection.
#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use std::io::ErrorKind;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use outlive::connecting::{Connecting, Rdma, SessionOptions, Transport};
use outlive::layers::Relation;
use outlive::{Commit, Error, Growth, OpenOptions, Primary, RegionSpec, Session};
use outlive_fabric::tcp::ConnectOptions;
use outlive_fabric::{Endpoint, FabricError, Ticket};

use crate::support::{RETRY_FOR, Server};

/// A server that can return with an older medium just when a client connects to its unit.
struct Site {
    server: Mutex<Server>,
    sockets: Arc<dyn Transport>,
    restore_at_connect: Mutex<Option<Vec<u8>>>,
}

impl Site {
    /// Also returns the owner of a region, and the sequence of its snapshot.
    fn start() -> (Arc<Self>, Primary, u64) {
        let server = Server::on_file("16MiB");
        let context = server.context();
        let site = Arc::new(Self {
            server: Mutex::new(server),
            sockets: context.clone().with_rdma(Rdma::Off).transport(),
            restore_at_connect: Mutex::default(),
        });
        let options = SessionOptions { retry_for: RETRY_FOR };
        let session = Session::connect_over(site.clone(), context.control(), options).unwrap();
        session
            .create("r", &RegionSpec::checkpoint(1 << 20).slots(3))
            .unwrap();
        let primary = session.primary("r", &OpenOptions::default()).unwrap();
        let snapshot = primary.save("state").unwrap().wait().unwrap().sequence;
        (site, primary, snapshot)
    }

    fn copy(&self) -> Vec<u8> {
        let mut server = self.server.lock().unwrap();
        server.stop();
        let copy = std::fs::read(server.medium()).unwrap();
        server.resume();
        copy
    }

    fn restore(&self, copy: &[u8]) {
        let mut server = self.server.lock().unwrap();
        server.stop();
        std::fs::write(server.medium(), copy).unwrap();
        server.resume();
    }

    fn reader(&self) -> outlive::Backup {
        self.server.lock().unwrap().session().backup("r").unwrap()
    }

    fn state(&self) -> Vec<u8> {
        let sets = self.reader().read_all().unwrap();
        sets.iter().flat_map(|set| set.bytes.clone()).collect()
    }
}

impl Transport for Site {
    fn control(&self, timeout: Duration) -> Connecting {
        self.sockets.control(timeout)
    }

    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        if let Some(copy) = self.restore_at_connect.lock().unwrap().take() {
            self.restore(&copy);
            return Err(FabricError::Lost(ErrorKind::ConnectionReset.into()));
        }
        self.sockets.data(address, ticket, options)
    }
}

/// The calls that make a new connection. Each gets the sequence of a snapshot.
const CHANGES: [fn(&Primary, u64) -> outlive::Result<()>; 4] = [
    |primary, _| primary.resize(2 << 20),
    |primary, _| primary.grow(&Growth::new(2 << 20, primary.max_snapshot(), 0)),
    |primary, _| primary.keep_for(Duration::from_secs(3600)),
    |primary, snapshot| primary.pin(&[snapshot]),
];

fn append(primary: &Primary, update: &str) -> outlive::Result<()> {
    primary.append(update).and_then(Commit::wait).map(drop)
}

#[test]
fn a_change_that_finds_commits_missing_ends_the_owner() {
    for change in CHANGES {
        let (site, primary, snapshot) = Site::start();
        primary.extender().extend(2 << 20).unwrap();
        let copy = site.copy();
        append(&primary, " lost").unwrap();
        let (tell, told) = mpsc::channel();
        primary.on_setback(move |setback| tell.send(setback.relation).unwrap());
        *site.restore_at_connect.lock().unwrap() = Some(copy);

        let changed = change(&primary, snapshot);
        assert!(matches!(changed, Err(Error::Lost { .. })), "{changed:?}");
        assert!(matches!(primary.ended(), Some(Error::Lost { .. })));
        assert_eq!(told.try_recv(), Ok(Relation::Lost));
        assert!(append(&primary, " late").is_err());
        assert_eq!(site.state(), b"state");
    }
}

#[test]
fn a_change_continues_after_a_restart_that_has_lost_nothing() {
    for change in CHANGES {
        let (site, primary, snapshot) = Site::start();
        primary.extender().extend(2 << 20).unwrap();
        append(&primary, " kept").unwrap();
        let copy = site.copy();
        primary.confirm().unwrap().wait().unwrap();
        *site.restore_at_connect.lock().unwrap() = Some(copy);

        change(&primary, snapshot).unwrap();
        assert!(site.restore_at_connect.lock().unwrap().is_none());
        append(&primary, " next").unwrap();
        assert_eq!(site.state(), b"state kept next");
    }
}

#[test]
fn an_owner_does_not_write_with_a_layout_that_the_medium_has_lost() {
    let (site, mut primary, _) = Site::start();
    let copy = site.copy();
    primary.resize(2 << 20).unwrap();
    site.restore(&copy);

    let error = append(&primary, " late").unwrap_err();
    assert!(matches!(error, Error::Older { .. }), "{error:?}");
    assert!(error.to_string().contains("layout"), "{error}");
    primary.reopen().unwrap();
    append(&primary, " next").unwrap();
    assert_eq!(site.state(), b"state next");
}

#[test]
fn a_pin_that_the_medium_has_lost_is_written_again() {
    let (site, primary, snapshot) = Site::start();
    let copy = site.copy();
    primary.pin(&[snapshot]).unwrap();
    site.restore(&copy);

    append(&primary, " next").unwrap();
    assert!(site.reader().snapshots().unwrap()[0].pinned);
}

#[test]
fn changes_and_appends_of_several_threads_take_turns() {
    const ROUNDS: usize = 10;
    let (site, primary, snapshot) = Site::start();
    // The manager refuses one of two requests for space that overlap, before either takes its turn.
    primary.extender().extend(2 << 20).unwrap();
    let primary = &primary;
    std::thread::scope(|scope| {
        for change in CHANGES {
            scope.spawn(move || {
                for _ in 0..ROUNDS {
                    change(primary, snapshot).unwrap();
                    append(primary, "+").unwrap();
                }
            });
        }
    });
    let expected = format!("state{}", "+".repeat(ROUNDS * CHANGES.len()));
    assert_eq!(site.state(), expected.as_bytes());
}
