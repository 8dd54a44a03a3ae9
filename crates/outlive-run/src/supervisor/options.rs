//! The options of a supervisor.

use std::ffi::OsString;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use outlive::Level;
use outlive_directory::OwnerOptions;
use rustix::process::{Resource, getrlimit};
use socket2::{Domain, Socket, Type};

use super::{Check, Observer, SupervisorError};
use crate::program::ProgramOptions;
use crate::relay::{Relay, RelayOptions};
use crate::restarts::RestartPolicy;

/// Connections that wait to be accepted.
const BACKLOG: i32 = 1024;
/// Clients of the relay at a time: as many as Redis takes.
const MOST_CLIENTS: u64 = 10_000;
/// File descriptors that clients leave to the directory's files and to the connections of the site.
const RESERVED_DESCRIPTORS: u64 = 768;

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
    /// What to do when the program fails by itself.
    pub restarts: RestartPolicy,
    /// Forward clients to the host that runs the program.
    pub forwarding: Option<Forwarding>,
    /// A command to run on this host whenever it has become the owner, before the program starts:
    /// for an address that moves.
    pub on_takeover: Option<OsString>,
}

/// Further options of a supervisor.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Supervision {
    /// The folder that the program starts in. The region remembers it. `None`: as before, and at
    /// first its directory, unless the command needs files of the present folder.
    pub workdir: Option<PathBuf>,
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

/// Where clients connect, and where the program listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forwarding {
    /// Address at which every host accepts clients.
    pub listen: SocketAddr,
    /// Port of the program on the loopback interface.
    pub program_port: u16,
}

impl Forwarding {
    /// Also listens at an address that this host does not have yet, and says so.
    pub(super) fn listen(&self, remark: &dyn Fn(String)) -> Result<Relay, SupervisorError> {
        let address = self.listen;
        let listener = TcpListener::bind(address).or_else(|error| match error.kind() {
            io::ErrorKind::AddrNotAvailable => {
                remark(format!(
                    "this host does not have the address {}; clients are accepted once it does",
                    address.ip()
                ));
                listen_ahead(address)
            }
            _ => Err(error),
        });
        let relay = listener.and_then(|listener| Relay::over(listener, &relay_options()));
        relay.map_err(|source| SupervisorError::Listen { address, source })
    }

    /// Where the program listens, while it runs on this host.
    pub(super) fn program_address(&self) -> String {
        format!("127.0.0.1:{}", self.program_port)
    }
}

fn relay_options() -> RelayOptions {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let spare = limit.saturating_sub(RESERVED_DESCRIPTORS).max(limit / 8);
    RelayOptions {
        max_connections: usize::try_from(MOST_CLIENTS.min(spare / 2)).unwrap_or(1),
        ..RelayOptions::default()
    }
}

fn listen_ahead(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    // This option of IPv4 holds for both versions.
    socket.set_freebind_v4(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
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
