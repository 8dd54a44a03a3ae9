//! What the machine is told: orders, and the results of its [tasks](super::Task).

use std::time::Duration;

use outlive::membership::Restart;

use super::Note;
use super::lease::Predecessor;
use super::restarts::Failure;
use crate::error::SupervisorError;
use crate::program::ProgramError;

/// What the operator and the manager have ordered since the last event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Orders {
    /// Once it is given, it comes with each event.
    pub(crate) stop: Option<Stop>,
    /// The manager repeats this order and the next, so a host that cannot obey now drops them.
    pub(crate) hands_over: bool,
    pub(crate) restart: Option<Restart>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// Another host may go on.
    Here,
    Everywhere,
}

/// Each [task](super::Task) names the events with which it ends.
#[derive(Debug)]
pub(crate) enum Event {
    /// The task has no result, or an order to stop has cut it short.
    Done,
    Failed(SupervisorError),
    Found {
        /// The region's program had neither finished nor been stopped.
        is_expected: bool,
    },
    Surveyed(Survey),
    /// Another host has the region.
    Refused,
    /// The owner was asked to repair the damage that this error names.
    Reported(SupervisorError),
    /// Nothing helps against this error.
    Fatal(SupervisorError),
    Following,
    Followed(Followed),
    Owning(Tenure),
    Hook(HookEnd),
    /// `None` if no manager has answered in time.
    Peers(Option<Vec<Peer>>),
    Started,
    NotStarted(StartError),
    Observed(Observation),
    /// Whether the signal has reached any process.
    Signalled(bool),
    Ended(Aftermath),
}

/// What the manager says about the region.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Survey {
    pub(crate) generation: u64,
    pub(crate) owner: Owner,
    /// No pause forbids it, or this host ran the program last.
    pub(crate) may_open: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Alive,
    Dead,
    /// The region is closed.
    None,
}

/// What a standby knows after it has read all that the region has.
#[derive(Clone, Debug, Default)]
pub(crate) struct Followed {
    pub(crate) generation: u64,
    /// Zero while the first owner is still saving its directory.
    pub(crate) sequence: u64,
    /// The label of a living owner on another host, or else empty.
    pub(crate) owner: String,
    /// Another host has files that the region has lost.
    pub(crate) is_behind: bool,
    pub(crate) was_last_owner: bool,
    /// The last owner did the same work as this host.
    pub(crate) is_alike: bool,
    /// This host's identity may own the region.
    pub(crate) may_own: bool,
    pub(crate) is_paused: bool,
    pub(crate) lack: Option<Lack>,
    /// The digest of the requirements for which `lack` holds.
    pub(crate) requirements: u64,
    pub(crate) note: Option<Note>,
    /// The port that the task has named is free.
    pub(crate) is_port_free: bool,
    /// See [`Effect::NoteRecovery`](super::Effect::NoteRecovery).
    pub(crate) recovered_in: u64,
    pub(crate) suspected: Option<Suspected>,
}

/// Why a host must not start the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Lack {
    /// It has not found out yet whether it may.
    Unchecked,
    Known(String),
    /// No update or other host ends it, so a host that is just being started exits.
    Lasting(String),
}

impl Lack {
    pub(crate) fn text(&self) -> &str {
        match self {
            Self::Unchecked => "it compares its service with that of the owner",
            Self::Known(text) | Self::Lasting(text) => text,
        }
    }
}

/// The owner seems to be gone.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Suspected {
    pub(crate) since: Duration,
    /// Neither a pause nor a fitter standby holds this host back.
    pub(crate) may_take_over: bool,
}

/// This host owns the directory.
#[derive(Clone, Debug)]
pub(crate) struct Tenure {
    pub(crate) generation: u64,
    pub(crate) fenced_at: Duration,
    pub(crate) predecessor: Predecessor,
    /// What the last owner has left, if this host has followed it.
    pub(crate) note: Option<Note>,
    pub(crate) is_takeover: bool,
    pub(crate) was_last_owner: bool,
    /// The last owner did the same work as this host.
    pub(crate) is_alike: bool,
    /// The region knows that a program of this name has been started.
    pub(crate) is_known: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HookEnd {
    Done,
    Failed(String),
    /// It was killed, since this host is not to serve now.
    CutShort,
}

/// Another host, as the manager knows it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub(crate) state: PeerState,
    pub(crate) has_program_failed: bool,
    pub(crate) has_hook_failed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerState {
    /// It could run the program now.
    Ready,
    Starting,
    Ended,
    Other,
}

#[derive(Debug)]
pub(crate) enum StartError {
    /// The command cannot be executed.
    Command(ProgramError),
    /// This host must not start the service, and would say the same as a standby.
    Lack(String),
    /// The service's manager has failed or is slow, as Docker is just after a boot.
    Manager(String),
}

/// What an owner sees at one moment.
#[derive(Debug, Default)]
pub(crate) struct Observation {
    pub(crate) loss: Option<Loss>,
    pub(crate) leased_until: Duration,
    /// After a broken connection another host takes over without waiting.
    pub(crate) is_connected: bool,
    /// Changes wait so long that the program is not to blame for a failed check.
    pub(crate) is_unit_slow: bool,
    pub(crate) is_paused: bool,
    /// Empty while no program runs.
    pub(crate) run: RunView,
}

/// Why the directory cannot be served any more.
#[derive(Debug)]
pub(crate) enum Loss {
    /// Another process has changed a file of the program.
    Damaged(String),
    /// This host does not own the region any more.
    Ended(outlive::Error),
}

#[derive(Debug, Default)]
pub(crate) struct RunView {
    pub(crate) end: Option<End>,
    /// When each new check began, and how it failed if it did.
    pub(crate) checks: Vec<(Duration, Result<(), String>)>,
    /// What the service's manager is still doing to start it.
    pub(crate) starting: Option<&'static str>,
    /// A container has started that is new in this run, so the service has time to get ready again.
    pub(crate) has_new_part: bool,
    /// The check has begun to fail, and the manager is being asked whether a part is replaced.
    pub(crate) is_inspecting: bool,
    /// A process that writes below the mount, and could pass the check in the program's place.
    pub(crate) writer: Option<String>,
    /// It is not known yet whether there is such a process.
    pub(crate) is_searching: bool,
    /// A container serves in the program's place.
    pub(crate) has_runaway: bool,
    pub(crate) has_waiting_clients: bool,
    /// The result of [`Effect::Signal`](super::Effect::Signal).
    pub(crate) signalled: Option<Result<(), String>>,
}

/// How a run has ended by itself.
#[derive(Debug)]
pub(crate) enum End {
    Exited {
        /// `None` after a success.
        failure: Option<Failure>,
        /// Names the part of the service that has failed.
        detail: Option<String>,
        /// Names a part that its manager had to kill when it was to stop.
        killed: Option<String>,
    },
    NotStarted(StartError),
}

/// What a host finds when no process of a run is left.
#[derive(Debug, Default)]
pub(crate) struct Aftermath {
    pub(crate) loss: Option<Loss>,
    /// Counts in place of whatever has ended the run.
    pub(crate) error: Option<SupervisorError>,
    /// The kernel could not write back the program's pages.
    pub(crate) has_lost_pages: bool,
    /// A port of the program that another process has.
    pub(crate) taken_port: Option<u16>,
    pub(crate) is_nearly_full: bool,
    /// The service ran before its first start, has not come up since, and has no other host.
    pub(crate) may_undo_first_start: bool,
}
