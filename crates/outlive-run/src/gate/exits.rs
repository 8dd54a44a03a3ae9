//! Keeps changes from being confirmed through an *exit*: a socket or device of the service that is
//! not known to be held, or to end within the service.
//!
//! The kernel counts an *alert* before a process can use a new exit. Changes are answered early
//! only while there has been no alert since a search that found no exit. If earlier changes are
//! still uncommitted, the kernel also stops that process, and it continues after their commit.

use std::io::PipeReader;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use outlive_directory::{Lease, lock, processes};
use rustix::process::{Pid, Signal, kill_process};

use super::commits::Commits;
use super::hooks::{Exit, Hooks, Kind};

/// After a search that has found an exit or was slow, none follows for so many times its length.
const REST_FACTOR: u32 = 30;
/// A search that takes longer costs more than the commit that it may save.
const SLOW_SEARCH: Duration = Duration::from_millis(5);
/// The C library and the engines of containers open some sockets for an instant. An exit of such a
/// kind is named only after this time.
const NAMED_AFTER: Duration = Duration::from_millis(500);
/// Interval between two looks at the lease, while a stopped process waits for that.
const LEASE_LOOK: Duration = Duration::from_millis(20);

pub(super) struct Exits {
    hooks: Arc<Hooks>,
    /// The number of alerts before the last search that has found no exit.
    none_at: AtomicU64,
    searches: Mutex<Searches>,
}

#[derive(Default)]
struct Searches {
    next: Option<Instant>,
    /// While they find exits: the number of changes before the first one did.
    early_changes: Option<u64>,
    /// The inode of the last exit, and when it was first found.
    last: Option<(u64, Instant)>,
}

/// Why changes wait, with a remedy. `None` if that is too brief to mention.
pub(super) type Obstacle = Option<String>;

impl Exits {
    pub(super) fn new(hooks: &Arc<Hooks>) -> Self {
        Self {
            hooks: Arc::clone(hooks),
            none_at: u64::MAX.into(),
            searches: Mutex::default(),
        }
    }

    /// Succeeds if the service has no exit. A change must be counted before, so that it stops any
    /// process which gets one afterwards.
    pub(super) fn rule_out(&self) -> Result<(), Obstacle> {
        let words = self.hooks.words();
        let is_known = || self.none_at.load(Ordering::SeqCst) == words.alerts.get();
        if is_known() {
            return Ok(());
        }
        let mut searches = lock(&self.searches);
        if !is_known() && searches.next.is_none_or(|at| at <= Instant::now()) {
            self.search(&mut searches)?;
        }
        if is_known() { Ok(()) } else { Err(None) }
    }

    fn search(&self, searches: &mut Searches) -> Result<(), Obstacle> {
        let words = self.hooks.words();
        let alerts = words.alerts.get();
        let (exits, took) = processes::timed(|| self.hooks.exits());
        let now = Instant::now();
        searches.next = Some(now + took * REST_FACTOR);
        let exits = exits.map_err(|error| {
            format!("the service's descriptors cannot be listed ({error}): report this as a bug")
        })?;
        let Some(exit) = exits.iter().find(|it| !may_be_brief(it)).or(exits.first()) else {
            words.is_armed.set(1);
            self.none_at.store(alerts, Ordering::SeqCst);
            *searches = Searches {
                next: searches.next.filter(|_| took > SLOW_SEARCH),
                ..Searches::default()
            };
            return Ok(());
        };
        searches.early_changes.get_or_insert(words.changes.get());
        self.disarm_if_safe(searches);
        let known = searches.last.filter(|(inode, _)| *inode == exit.inode);
        let (_, since) = *searches.last.insert(known.unwrap_or((exit.inode, now)));
        if may_be_brief(exit) && now - since < NAMED_AFTER {
            return Err(None);
        }
        words.named_exits.count();
        Err(Some(describe(exit)))
    }

    /// While changes wait, no process need be stopped once those that did not wait are committed.
    fn disarm_if_safe(&self, searches: &Searches) {
        let words = self.hooks.words();
        if searches
            .early_changes
            .is_some_and(|it| it <= words.committed.get())
        {
            words.is_armed.set(0);
        }
    }

    /// Commits whenever the kernel asks for that, until the other end of the pipe is closed, or the
    /// owner ends. A process that is still stopped then is killed with the service.
    pub(super) fn serve_requests(
        &self,
        commits: &Commits,
        lease: &Lease,
        end: &PipeReader,
    ) -> Result<(), outlive::Error> {
        while let Some(stopped) = self.hooks.await_requests(end) {
            let commit = || commits.wait(&commits.send(Duration::ZERO)?);
            commit()?;
            // Without a lease, the program is frozen by the same signal.
            while !stopped.is_empty() && lease.left().is_zero() {
                std::thread::sleep(LEASE_LOOK);
                commit()?;
            }
            self.disarm_if_safe(&lock(&self.searches));
            for process in stopped
                .into_iter()
                .filter_map(|id| Pid::from_raw(id.cast_signed()))
            {
                // An error means that it has ended.
                let _ = kill_process(process, Signal::CONT);
            }
        }
        Ok(())
    }
}

fn may_be_brief(exit: &Exit) -> bool {
    match exit.kind {
        Kind::UnixDatagram | Kind::UncoveredNetwork => true,
        Kind::UnixPeer => exit.name().is_empty(),
        _ => false,
    }
}

fn describe(exit: &Exit) -> String {
    let process = processes::describe(exit.process).unwrap_or_else(|| format!("process {}", exit.process));
    let descriptor = format!("descriptor {} of {process}", exit.descriptor);
    let at = match exit.name() {
        [] => String::new(),
        [0, name @ ..] => format!(" at @{}", name.escape_ascii()),
        path => format!(" at {}", path.strip_suffix(&[0]).unwrap_or(path).escape_ascii()),
    };
    let without = "configure the service without it";
    match exit.kind {
        Kind::ForeignSocket => format!(
            "{descriptor} is a socket that was opened outside the service, whose packets cannot be held: let the service open it itself"
        ),
        Kind::UncoveredNetwork => format!(
            "{descriptor} is a socket in a network namespace that has no gate: use at most 128 of them"
        ),
        Kind::UnixPeer => format!(
            "{descriptor} is a Unix socket{at}, whose replies cannot be held, since its other end is outside the service: connect by TCP, or make that process a part of the service"
        ),
        Kind::UnixDatagram => format!(
            "{descriptor} is a Unix socket for datagrams{at}, whose messages cannot be held: use UDP or TCP"
        ),
        Kind::OtherSocket => format!(
            "{descriptor} is a socket of the family {} and the protocol {}, whose messages cannot be held: {without}",
            exit.detail >> 16,
            exit.detail & 0xffff
        ),
        Kind::Device => {
            let path = std::fs::read_link(format!("/proc/{}/fd/{}", exit.process, exit.descriptor));
            format!(
                "{descriptor} is the device {}, whose output cannot be held: {without}",
                path.unwrap_or_default().display()
            )
        }
        Kind::Ring => format!(
            "{process} can open sockets through io_uring, where the gate does not see that: {without}"
        ),
        Kind::Narrow => format!(
            "{process} is a program of 32 bits, whose new sockets the gate does not see: use a build of 64 bits"
        ),
    }
}
