//! Writers and readers of one service, which record what it has told them.
//!
//! Each write adds a new number, and each read asks for the newest one. No request has a timeout,
//! so a reply counts however late it arrives.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Mutex, mpsc};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use outlive_harness::Machines;

use super::connection::{Connection, Protocol};
use crate::site::{PATIENCE, comes_within, eventually};

/// The owner's clients are quick, so that some writes are uncommitted at any moment.
const OWNER_PAUSE: Duration = Duration::from_millis(2);
/// The backup host's client only shows when that host serves.
const BACKUP_PAUSE: Duration = Duration::from_millis(20);
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);
/// After this time without a reply, a client opens another connection beside the waiting one.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// Far more than a commit takes, and far less than a lease.
const HELD_AFTER: Duration = Duration::from_millis(300);

/// Numbers that a service must have.
#[derive(Default)]
pub(super) struct Promises {
    pub(super) acknowledged: BTreeSet<u64>,
    pub(super) seen: BTreeSet<u64>,
}

pub(super) struct Load {
    protocol: Protocol,
    port: u16,
    next_number: AtomicU64,
    /// The number of the newest write to `a` and to `b`.
    newest: [AtomicU64; 2],
    /// The writes that `a` and `b` have acknowledged.
    writes: [AtomicU64; 2],
    promises: Mutex<Promises>,
}

#[derive(Clone, Copy)]
enum Role {
    Writer,
    Reader,
}

#[derive(Clone, Copy)]
struct Client<'a> {
    load: &'a Load,
    role: Role,
    host: char,
    pause: Duration,
    is_over: &'a AtomicBool,
}

impl Load {
    pub(super) fn new(protocol: Protocol, port: u16) -> Self {
        Self {
            protocol,
            port,
            next_number: AtomicU64::new(1),
            newest: Default::default(),
            writes: Default::default(),
            promises: Mutex::default(),
        }
    }

    /// Starts the clients. The calling thread must be [plugged in](Machines::plug_in).
    pub(super) fn start<'a>(
        &'a self,
        scope: &'a Scope<'a, '_>,
        [owner, backup]: [char; 2],
        is_over: &'a AtomicBool,
    ) {
        self.retry(owner, |connection| connection.create());
        for (count, role, host, pause) in [
            (3, Role::Writer, owner, OWNER_PAUSE),
            (2, Role::Reader, owner, OWNER_PAUSE),
            (1, Role::Writer, backup, BACKUP_PAUSE),
        ] {
            let client = Client {
                load: self,
                role,
                host,
                pause,
                is_over,
            };
            for _ in 0..count {
                scope.spawn(move || client.keep_connecting(scope));
            }
        }
    }

    /// Waits until this host has acknowledged `count` more writes.
    pub(super) fn await_writes(&self, host: char, count: u64) {
        let before = self.writes_of(host).load(SeqCst);
        let has_come = comes_within(PATIENCE, || self.writes_of(host).load(SeqCst) > before + count);
        assert!(has_come, "{host} takes no writes at port {}", self.port);
    }

    /// Waits until this host has stopped acknowledging writes.
    pub(super) fn await_held_replies(&self, host: char) {
        let (mut writes, mut since) = (0, Instant::now());
        let has_come = comes_within(PATIENCE, || {
            let now = self.writes_of(host).load(SeqCst);
            if now != writes {
                (writes, since) = (now, Instant::now());
            }
            since.elapsed() > HELD_AFTER
        });
        assert!(has_come, "{host} goes on acknowledging writes");
    }

    /// Takes the promises since the last call. Returns them, and those that `owner` has broken.
    pub(super) fn audit(&self, owner: char) -> (Promises, Promises) {
        let made = std::mem::take(&mut *self.promises.lock().unwrap());
        let missing = self.retry(owner, |connection| {
            let mut missing = BTreeSet::new();
            for &number in made.acknowledged.union(&made.seen) {
                if !connection.has(number)? {
                    missing.insert(number);
                }
            }
            // No writer uses zero, so this shows that a lost number would be noticed.
            assert!(!connection.has(0)?);
            Ok(missing)
        });
        let broken = Promises {
            acknowledged: &made.acknowledged & &missing,
            seen: &made.seen & &missing,
        };
        (made, broken)
    }

    fn retry<T>(&self, host: char, requests: impl Fn(&mut Connection) -> io::Result<T>) -> T {
        let began = Instant::now();
        let gives_up = || began.elapsed() > PATIENCE;
        let mut result = None;
        eventually(&format!("{host} answers at port {}", self.port), || {
            result = requests(&mut self.connection(host, &gives_up)).ok();
            result.is_some()
        });
        result.unwrap()
    }

    fn connection<'a>(&self, host: char, gives_up: &'a dyn Fn() -> bool) -> Connection<'a> {
        Connection::new(
            self.protocol,
            (Machines::address(host), self.port).into(),
            gives_up,
        )
    }

    fn writes_of(&self, host: char) -> &AtomicU64 {
        &self.writes[index(host)]
    }
}

impl<'a> Client<'a> {
    /// Opens a new connection whenever the present one has failed or stalled. A stalled connection
    /// still waits for its reply, in its own thread.
    fn keep_connecting(self, scope: &'a Scope<'a, '_>) {
        while !self.is_over.load(SeqCst) {
            let (progress, replies) = mpsc::channel();
            scope.spawn(move || {
                let is_over = || self.is_over.load(SeqCst);
                let mut connection = self.load.connection(self.host, &is_over);
                while !is_over() && self.ask(&mut connection).is_ok() && progress.send(()).is_ok() {
                    thread::sleep(self.pause);
                }
            });
            while replies.recv_timeout(STALLED_AFTER).is_ok() {}
            thread::sleep(RECONNECT_PAUSE);
        }
    }

    fn ask(self, connection: &mut Connection) -> io::Result<()> {
        let load = self.load;
        let newest = &load.newest[index(self.host)];
        match self.role {
            Role::Writer => {
                let number = load.next_number.fetch_add(1, SeqCst);
                newest.store(number, SeqCst);
                connection.add(number)?;
                load.promises.lock().unwrap().acknowledged.insert(number);
                load.writes_of(self.host).fetch_add(1, SeqCst);
            }
            Role::Reader => {
                let number = newest.load(SeqCst);
                if connection.has(number)? {
                    load.promises.lock().unwrap().seen.insert(number);
                }
            }
        }
        Ok(())
    }
}

fn index(host: char) -> usize {
    usize::from(host == 'b')
}
