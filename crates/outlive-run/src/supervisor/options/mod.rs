//! The options of a supervisor.

pub(super) mod access;
pub(super) mod settings;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use outlive::Level;
use outlive_directory::OwnerOptions;

use super::{Check, Forwarding, Managed, Observer};
use crate::address::Address;
use crate::launch::Hostname;
use crate::program::ProgramOptions;

/// What `outlive run` needs to know; [`Supervision`] has more. All hosts use the same `name` and
/// `region`.
#[derive(Clone, Debug)]
pub struct RunOptions {
    /// The name of the region, by which `status` and `switchover` know the program, too.
    pub name: String,
    /// How other hosts reach this one: `HOST:PORT` of its relay, or a label without one.
    pub address: String,
    /// The program, and the directory that survives.
    pub program: ProgramOptions,
    /// How the directory is kept.
    pub owner: OwnerOptions,
    /// Size with which the [region](crate::region()) begins. A smaller one grows to it when this
    /// host opens it. `None`: a new one gets [what the directory needs](crate::region_for).
    pub size: Option<u64>,
    /// Level of the commits. `None`: the strongest that the unit's medium offers.
    pub level: Option<Level>,
    /// How long an owner may be silent before another host takes over. A broken connection counts
    /// immediately.
    pub suspect_after: Duration,
    /// How long the program waits for a unit that is unreachable, before it gets errors.
    pub give_up_after: Duration,
    /// The signal that asks the program to end.
    pub stop_signal: i32,
    /// How long the program has to end after that signal, a hook to run, and the last changes to
    /// be committed.
    pub stop_within: Duration,
    /// Forward clients to the host that runs the program.
    pub forwarding: Option<Forwarding>,
    /// A command to run on this host whenever it has become the owner, before the program starts.
    pub on_takeover: Option<OsString>,
}

/// Further options of a supervisor.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Supervision {
    /// The folder that the program starts in. The region remembers it. `None`: as before, and at
    /// first its directory, if that has no files.
    pub workdir: Option<PathBuf>,
    /// The program is a service that another manager starts. The [command](ProgramOptions::command)
    /// is not used then.
    pub managed: Option<Managed>,
    /// Variables of the service's containers, and paths of its executables, that need not be the
    /// same on each host.
    pub may_differ: Vec<String>,
    /// The service's next start on this host need not match what the last owner ran.
    pub accepts_changes: bool,
    /// The IP addresses that move with the program. They make it a service.
    pub addresses: Vec<Address>,
    /// The host's name as the program, its checks and entered commands see it.
    pub hostname: Hostname,
    /// Paths, as the program sees them, whose files need not survive this host.
    pub not_kept: Vec<PathBuf>,
    /// The program syncs whatever it acknowledges. Otherwise its packets wait until the writes
    /// before them are committed, or each write waits where that is impossible.
    pub trusts_syncs: bool,
    /// Tells that the program is ready, and later that it hangs. A program with a check is a
    /// service: exit code 0 is a failure, too.
    pub check: Option<Check>,
    /// How long the program may take until it first passes its check.
    pub ready_within: Duration,
    /// A shell command that undoes [`RunOptions::on_takeover`], when this host ceases to serve.
    pub on_release: Option<OsString>,
    /// A shell command that ends the program in place of the signal. What it prints is the
    /// program's input.
    pub stop_command: Option<OsString>,
    /// At the start the region gets the directory's files, whatever it holds. No other host may run
    /// the program then.
    pub adopt: bool,
    /// The size up to which the region grows. `None`: as far as its units have room.
    pub max_size: Option<u64>,
    /// Shows other threads what the supervisor does.
    pub observer: Observer,
}

impl Default for Supervision {
    /// Ten minutes to get ready: a database may have much to recover.
    fn default() -> Self {
        Self {
            workdir: None,
            managed: None,
            may_differ: Vec::new(),
            accepts_changes: false,
            addresses: Vec::new(),
            hostname: Hostname::default(),
            not_kept: Vec::new(),
            trusts_syncs: false,
            check: None,
            ready_within: Duration::from_secs(600),
            on_release: None,
            stop_command: None,
            adopt: false,
            max_size: None,
            observer: Observer::default(),
        }
    }
}

impl RunOptions {
    /// The owner's options, with which a host opens the region and takes it over.
    pub(super) fn open(&self) -> outlive::OpenOptions {
        outlive::OpenOptions {
            owner: self.address.clone(),
            level: self.level,
            retry_for: Some(self.give_up_after),
            ..outlive::OpenOptions::default()
        }
    }
}
