//! What the machine asks of its driver.

use std::time::Duration;

use outlive::membership::Restarted;

use super::{Note, Outcome};
use crate::error::SupervisorError;
use crate::notice::Notice;

/// An action without a result.
#[derive(Debug)]
pub(crate) enum Effect {
    Say(Box<Notice>),
    /// Say what is tried again, unless the same was said since this host last joined.
    SayRetrying(String),
    /// Say once where else the program might have to start.
    SayWorkdirHint,
    /// Have the status show a warning until it is `None`, and say it when it is new.
    Warn(Topic, Option<String>),
    /// The same, but say nothing.
    Show(Topic, Option<String>),
    Report(Doing),
    /// Report that no host is to run the program again, so that none is missed.
    ReportFinished,
    /// Report that a process had to be killed, until the next start.
    ReportKilled,
    Acknowledge(Restarted),
    /// The directory is equal to that of another host, so no first start is undone any more.
    Joined,
    /// Close the follower. Unless that `is_orderly`, its next start compares all files.
    StopFollowing {
        is_orderly: bool,
    },
    /// Tell the next owner that the programs of all earlier ones have stopped.
    NoteLeasesOver,
    /// Tell the other hosts which executables serve, unless that has succeeded in this run.
    NoteArrival,
    /// Tell the other hosts that the program serves here after it has failed as it did on them. So
    /// the cause was not theirs.
    NoteRecovery,
    /// Run the hook for releases. If it `may_be_needless`, its failure counts only after a crash.
    Release {
        may_be_needless: bool,
    },
    Admit(Clients),
    /// Let the program run until this time, and freeze it then.
    Lease(Duration),
    /// Ask the program to end in good order.
    AskToEnd,
    /// Send the program the signal of this name.
    Signal(String),
    /// Commit what other processes have cached, and remove the mount.
    Unmount,
    /// Drop the directory.
    Vacate(PutBack),
}

/// An action that may take long, and whose result is the next [`Event`](super::Event). Each may
/// also end with `Failed`.
#[derive(Debug)]
pub(crate) enum Task {
    /// Ends with `Done` after this time, or at an order to stop.
    Pause(Duration),
    /// Find or create the region. Ends with `Found` or `Done`.
    FindRegion,
    /// Make the directory usable, and ask the manager about the region. Ends with `Surveyed`.
    Survey,
    /// Open the region, and make the directory equal to it. Ends with `Owning`, `Refused` or
    /// `Done`.
    Open { has_joined: bool },
    /// Look for a way out of an error that no repetition cures. Ends with `Done`, `Reported` or
    /// `Fatal`.
    Recover {
        error: SupervisorError,
        has_joined: bool,
    },
    /// Open the directory as a standby. Ends with `Following`.
    Follow { has_joined: bool },
    /// Apply the owner's changes after a pause. Ends with `Followed`, or with `Done` if there is
    /// more to read.
    Read(Read),
    /// Fence the owner. Ends with `Owning`, with `Refused`, or with `Done` if this host can go on
    /// reading.
    TakeOver { notes_from: u64, has_joined: bool },
    /// Run the hook for takeovers. Ends with `Hook`.
    Engage,
    /// Ask the manager about the other hosts, of which there are none during a pause. Ends with
    /// `Peers` within this time.
    AskPeers(Duration),
    /// Mount the directory, and start the program. Ends with `Started` or `NotStarted`.
    Start,
    /// Ends with `Observed` after this time, or when the program ends.
    Watch(Duration),
    /// Send the stop signal to the processes that have not had it. Ends with `Signalled`.
    SignalAll,
    /// Kill what is left of the program. Ends with `Ended`.
    EndRun(Cleanup),
    /// Commit everything with this note, and give the region up. Ends with `Done`.
    Close(Note, Closing),
    /// The region has ended this owner with this error. Ends with `Done` after a fence.
    Abandon(outlive::Error),
    /// Has no result.
    Exit(Result<Outcome, SupervisorError>),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Read {
    pub(crate) pause: Duration,
    /// The first generation whose note counts.
    pub(crate) notes_from: u64,
    /// A port that another process had when the program failed here.
    pub(crate) awaited_port: Option<u16>,
}

/// What follows a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cleanup {
    /// The program has failed. The mount stays, since other processes would write below it.
    Failure,
    /// The mount stays for the next start.
    Restart,
    /// The program was told to end, and the region is given up in good order.
    Stop,
    /// Nothing more can be committed.
    Abort,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Closing {
    /// This host becomes a standby, so it waits for unit and manager until it is told to stop.
    HandOver,
    Exit,
    /// The region stays open, so that the status misses the program until another host runs it.
    Fail,
}

/// Whether a command's files return to their path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PutBack {
    No,
    /// Only if all other hosts have ended.
    IfLast,
    Yes,
}

/// What the relay does with its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Clients {
    Wait,
    Refused,
    /// Only the processes that `run` has started reach the program at once.
    Family,
    All,
}

/// What a host reports that it does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Doing {
    /// It neither follows nor runs the program.
    Starting {
        why: String,
    },
    /// It owns the directory, and can hand it over, but the program does not serve.
    Unready {
        generation: u64,
        why: String,
    },
    Following {
        generation: u64,
        sequence: u64,
        /// The digest of the requirements that this host meets.
        requirements: u64,
    },
    Running {
        generation: u64,
    },
}

/// What a lasting warning is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    Frozen,
    LostPages,
    Filling,
    MappedStores,
    Directory,
    Mounts,
    NotKept,
    /// A volume or a part of a managed service.
    Parts,
    OtherWriter,
    Unused,
    Check,
    /// The owner starts its program again and again.
    Failing,
    Relay,
    Lockout,
    Address,
    TakeoverHook,
    ReleaseHook,
    /// A backup host cannot make reading the directory's path fail.
    Cover,
    OtherProgram,
    OtherSoftware,
    Refused,
    Unfit,
    FailedHere,
    OtherSettings,
    /// What [`Observer::warn`](crate::supervisor::Observer::warn) has set.
    Outside,
}
