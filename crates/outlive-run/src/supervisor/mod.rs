//! The supervisor: it owns or follows the directory, and runs the program while it owns it.
//!
//! ```text
//! start ──► own ◄── take over ◄── stand by ◄─┐
//!            │                               │
//!            ▼                               │
//!       run the program ── fenced, or ───────┘
//!            │             handed over
//!            ▼
//!     it ended for good, or was told to stop
//! ```
//!
//! Every host runs the same supervisor with the same arguments. The region decides which one owns
//! the directory.

mod error;
mod note;
mod options;
mod report;
mod serving;
mod standby;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use outlive::{Error, Primary, RegionSpec, Session};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

pub use self::error::SupervisorError;
pub use self::options::{Forwarding, RunOptions};

use self::report::{Doing, Reporter};
use crate::Owned;
use crate::program::{Program, find_command};
use crate::relay::Relay;
use crate::restarts::Failure;

/// How long another host may take to create the region, once its name is taken.
const CREATION: Duration = Duration::from_secs(600);
/// Pause before the region is opened again while another host creates it.
const CREATION_PAUSE: Duration = Duration::from_millis(100);

/// What a running supervisor is told to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// End the program, let another host take over, and end.
    Stop,
    /// End the program, let another host take over, and stand by.
    HandOver,
}

/// What a supervisor says while it runs.
#[derive(Debug)]
#[non_exhaustive]
pub enum Notice {
    /// It makes the directory and the region equal. That takes long if much differs.
    Comparing,
    /// It follows the directory of another host, which has this address.
    StandingBy {
        /// How that host names itself; empty if it does not run.
        owner: String,
    },
    /// It has taken the directory over.
    TakenOver {
        /// What the takeover found.
        certificate: outlive::Certificate,
    },
    /// The program runs here.
    Running {
        /// The process id of the program's init.
        init: u32,
    },
    /// The program failed and is started again after this pause.
    Restarting {
        /// How it failed.
        failure: Failure,
        /// The pause.
        pause: Duration,
    },
    /// The program failed too often here: another host is to run it.
    HandingOver {
        /// How it failed.
        failure: Failure,
    },
    /// Another host owns the directory now.
    Lost {
        /// Why this one lost it.
        reason: Error,
    },
    /// Something failed and is tried again.
    Retrying {
        /// What, and why.
        problem: String,
    },
}

/// How a supervisor ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The program succeeded, here or on the other host.
    Finished,
    /// It was told to stop.
    Stopped,
}

/// Runs the program on this host whenever it is the owner of the directory, until the program has
/// succeeded, or an order says so.
///
/// # Errors
/// What makes running the program impossible: [`SupervisorError`] says what to do.
pub fn supervise(
    session: &Session,
    options: &RunOptions,
    orders: Receiver<Order>,
    tell: &dyn Fn(Notice),
) -> Result<Outcome, SupervisorError> {
    supervise_with(session, options, &|spec| spec, orders, tell)
}

/// Like [`supervise`]. If the region must be created, `new_region` may change its specification
/// first, for example its [copies](RegionSpec::copies).
///
/// # Errors
/// As for [`supervise`].
pub fn supervise_with(
    session: &Session,
    options: &RunOptions,
    new_region: &dyn Fn(RegionSpec) -> RegionSpec,
    orders: Receiver<Order>,
    tell: &dyn Fn(Notice),
) -> Result<Outcome, SupervisorError> {
    outlive::register_raw_format(crate::RAW_FORMAT);
    // What this host lacks shows now, and not when it has to take over.
    drop(Program::prepare(&options.program)?);
    let mut options = options.clone();
    options.program.open_files = options.program.open_files.or(raise_file_limit());
    let options = &options;
    let relay = options.forwarding.as_ref().map(Forwarding::listen).transpose()?;
    let (reporter, orders) = Reporter::start(session, options, orders)?;
    let mut supervisor = Supervisor {
        session,
        options,
        new_region,
        orders,
        tell,
        relay,
        reporter,
        has_run: false,
        yields_until: None,
        failures: 0,
        outdated: None,
    };
    let outcome = supervisor.run();
    supervisor.reporter.leave(outcome.as_ref().err());
    outcome
}

/// The file system keeps some hundred files open, and all that the program has deleted but not
/// closed. Returns the limit before, which the program keeps: some programs fail with a higher one.
fn raise_file_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        ..limit
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, "the limit on open files stays as it is");
    }
    limit.current
}

struct Supervisor<'a> {
    session: &'a Session,
    options: &'a RunOptions,
    new_region: &'a dyn Fn(RegionSpec) -> RegionSpec,
    orders: Receiver<Order>,
    tell: &'a dyn Fn(Notice),
    relay: Option<Relay>,
    reporter: Reporter,
    /// The program has been started on this host.
    has_run: bool,
    /// This host has given the region up, and lets another one have it until then.
    yields_until: Option<Instant>,
    /// Failures to follow in a row, of a kind that may pass.
    failures: u32,
    /// The snapshot whose files the region did not have any more.
    outdated: Option<u64>,
}

/// The directory, owned by this host.
struct Held {
    directory: Arc<Owned>,
    generation: u64,
    /// How the program failed on the host that handed it over.
    elsewhere: Option<Failure>,
}

impl Supervisor<'_> {
    fn run(&mut self) -> Result<Outcome, SupervisorError> {
        self.create_region()?;
        loop {
            self.reporter.set(Doing::Starting);
            let opened = if self.yields() { None } else { self.open()? };
            let held = match opened {
                Some(primary) => self.begin(primary)?,
                None => match self.stand_by()? {
                    standby::End::TakenOver(held) => held,
                    standby::End::Over(outcome) => return Ok(outcome),
                    standby::End::Again => continue,
                },
            };
            match self.serve(&held)? {
                serving::End::Over(outcome) => return Ok(outcome),
                serving::End::StandBy => {}
            }
        }
    }

    /// Whether another host may still take the region over first.
    fn yields(&self) -> bool {
        self.yields_until.is_some_and(|until| Instant::now() < until)
    }

    fn create_region(&self) -> Result<(), SupervisorError> {
        let name = &self.options.name;
        // Looks first: an identity that owns the region may not create regions.
        let found = match self.session.describe(name) {
            Err(Error::NoSuchRegion { .. }) => {
                // A mistyped command should leave no region behind.
                if let Some(command) = self.options.program.command.first() {
                    find_command(command)?;
                }
                let region = match self.options.size {
                    Some(size) => crate::region(size),
                    None => crate::region_for(&self.options.program.directory)?,
                };
                self.session.create(name, &(self.new_region)(region))
            }
            found => found,
        };
        match found {
            Ok(_) | Err(Error::RegionExists { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Opens the region for writing; `None` if another host owns it.
    fn open(&self) -> Result<Option<Primary>, SupervisorError> {
        let name = &self.options.name;
        let began = Instant::now();
        loop {
            match self.session.primary(name, &self.options.open()) {
                Ok(primary) => return Ok(Some(primary)),
                Err(Error::Owned { .. } | Error::LostRace { .. }) => return Ok(None),
                // Its name is taken before its space is ready: another host is creating it.
                Err(Error::NoSuchRegion { .. }) if began.elapsed() < CREATION => {
                    thread::sleep(CREATION_PAUSE);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn begin(&self, primary: Primary) -> Result<Held, SupervisorError> {
        let generation = primary.generation();
        if let Some(size) = self.options.size
            && size > self.session.describe(&self.options.name)?.size
        {
            primary.resize(size)?;
        }
        (self.tell)(Notice::Comparing);
        let directory = Owned::begin(primary, &self.options.program.directory, &self.options.owner)?;
        Ok(Held {
            directory,
            generation,
            elsewhere: None,
        })
    }

    /// Waits for an order, but not longer than `time`. Without anyone left who could give orders,
    /// it just waits.
    fn await_order(&self, time: Duration) -> Option<Order> {
        match self.orders.recv_timeout(time) {
            Ok(order) => Some(order),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => {
                thread::sleep(time);
                None
            }
        }
    }

    fn forward_to(&self, owner: Option<SocketAddr>) {
        if let Some(relay) = &self.relay {
            relay.forward_to(owner);
        }
    }
}

impl RunOptions {
    /// The owner's options, with which a host opens the region and takes it over.
    fn open(&self) -> outlive::OpenOptions {
        outlive::OpenOptions {
            owner: self.address.clone(),
            level: self.level,
            retry_for: Some(self.give_up_after),
            ..outlive::OpenOptions::default()
        }
    }
}
