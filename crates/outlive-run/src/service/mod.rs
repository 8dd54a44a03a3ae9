//! What `outlive run` keeps running, behind one interface.
//!
//! | form | [`Service`] | [`Manager`](managed::Manager) |
//! |---|---|---|
//! | a command | [`Command`](program::Command) | |
//! | a unit of systemd | [`ManagedService`](managed::ManagedService) | [`unit`] |
//! | a container | the same | [`container`] |
//! | a Compose project | the same | [`container::project`] |
//!
//! The last three share their guard, their record and the moves of their volumes. They differ only
//! in how they are inspected, started, signalled and stopped.

mod command;
pub(crate) mod container;
mod error;
mod input;
pub(crate) mod installed;
pub(crate) mod managed;
pub(crate) mod program;
mod requirements;
mod unit;

use std::ffi::OsStr;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use outlive_directory::{History, Keeping};

pub use self::error::ServiceError;
use self::installed::Installation;
use self::managed::Idle;
pub(crate) use self::requirements::requirements;
use crate::error::SupervisorError;
use crate::gate::Senders;
use crate::machine::{Lack, RunView, StartError};
use crate::program::{Program, ProgramError};

/// Changes the directory's history, as the next change of the directory.
pub(crate) type Revise = Arc<dyn Fn(&dyn Fn(&mut History)) -> io::Result<()> + Send + Sync>;

/// A service on this host, whether or not it runs. `init` is always the first process of the
/// namespaces that hold the mount. The defaults suit a service that only `run` can start.
pub(crate) trait Service: Senders {
    /// Fails if no region is to be created for the service, which would start in `workdir`.
    fn refuse_region(&self, workdir: &Path, files: &Path) -> Result<(), SupervisorError>;

    /// Stops the service for its first start on this host, and moves its files to the local copy.
    fn take_files(&self, _: &FirstStart<'_>) -> Result<(), SupervisorError> {
        Ok(())
    }

    /// Adds the volumes of that start to the local `files`. A host that is to fill the region opens
    /// that first, so that no other host fills it without them. Returns what a person should be
    /// told.
    fn gather_volumes(&self, _files: &Path) -> Result<Vec<String>, SupervisorError> {
        Ok(Vec::new())
    }

    /// Whether the service ran before its first start, and has not come up since.
    fn is_interrupted(&self) -> bool {
        false
    }

    /// Nothing is undone from now on.
    fn keep_first_start(&self) {}

    /// Puts the files back, and starts what ran before. Returns what a person should be told, or
    /// `None` if there is nothing to undo.
    fn undo_first_start(&self, _start_within: Duration) -> Option<String> {
        None
    }

    /// Learns what the last owner has run.
    fn follow(&self, _: &History) {}

    /// Why this host must not start the service on the local `files`.
    fn lack(&self, _files: &Path) -> Option<Lack> {
        None
    }

    /// Why a start in `workdir` would fail, if only that start can show it for sure.
    fn obstacle(&self, _workdir: &Path) -> Option<String> {
        None
    }

    /// What needs an operator, in any role.
    fn warning(&self) -> Option<String> {
        None
    }

    /// Keeps the service from running on this backup host, until the result is dropped.
    fn keep_idle(self: Arc<Self>) -> Result<Option<Idle>, SupervisorError> {
        Ok(None)
    }

    /// Keeps its manager from taking another mount at the directory's path for the owner's, until
    /// the next start.
    fn hold_back(&self) -> io::Result<()> {
        Ok(())
    }

    /// What a start in `workdir` would execute. `None` if that is no file of this host.
    fn installation(&self, workdir: &Path) -> Option<Installation>;

    /// Starts the service in the mounted directory.
    fn start(
        self: Arc<Self>,
        start: Start<'_>,
    ) -> Result<Result<Box<dyn Running>, StartError>, SupervisorError>;

    /// A shell for a script that is to see what the service sees.
    fn shell(&self, stage: &Program, workdir: &Path, script: &OsStr)
    -> Result<std::process::Command, String>;

    fn processes(&self, init: u32) -> Vec<u32>;

    /// Whether those processes have their files at the same paths as the host.
    fn sees_hosts_files(&self) -> bool {
        true
    }

    /// Whether this thread is frozen and killed with the service. `None` if `/proc` does not tell.
    fn has_thread(&self, init: u32, thread: u32) -> Option<bool>;

    /// Call it before the first change of this thread.
    fn note_writer(&self, _thread: u32, _: &Revise) {}

    /// False if this thread answers no client, so that its changes need not wait for anything.
    fn confirms_changes(&self, _thread: u32) -> bool {
        true
    }

    /// Kills its processes without a message to any other process.
    fn kill(&self, init: u32);
}

/// One run of a service. `stage` holds the mount. Dropping both kills the service.
pub(crate) trait Running {
    /// Waits up to this time for the end, and returns what the service does.
    fn watch(&mut self, stage: &mut Program, time: Duration) -> Result<RunView, SupervisorError>;

    /// As [`Program::lease`].
    fn lease(&self, stage: &Program, until: Duration) -> Result<(), ProgramError>;

    /// Takes in a result of the service's check.
    fn note_check(&self, _has_passed: bool) {}

    /// Names a part or a volume that needs an operator.
    fn warning(&self) -> Option<String> {
        None
    }

    /// What a person should be told since the last call.
    fn remarks(&mut self) -> Vec<String>;

    /// Sends it the signal of this name. A later [`watch`](Self::watch) has the result.
    fn signal(&mut self, stage: &Program, name: String);

    /// Asks it to end in good order.
    fn stop(&mut self, stage: &Program) -> Result<(), ProgramError>;

    /// Sends the stop signal to the processes that have not had it. Returns whether there was any.
    fn signal_all(&self, _stage: &Program) -> bool {
        false
    }

    /// Kills what is left. Returns whether the stage can be used for another run.
    fn end(self: Box<Self>, stage: &mut Program) -> bool;

    /// The same for a stage that is given up.
    fn abandon(self: Box<Self>) {}
}

/// What a run begins with.
pub(crate) struct Start<'a> {
    pub(crate) stage: &'a mut Program,
    /// The FUSE device of the mount.
    pub(crate) device: BorrowedFd<'a>,
    pub(crate) workdir: &'a Path,
    pub(crate) revise: Revise,
    pub(crate) leased_until: Duration,
}

/// What the first start on a host depends on.
pub(crate) struct FirstStart<'a> {
    pub(crate) name: &'a str,
    pub(crate) keeping: &'a Keeping,
    /// This host's files are to be set aside if the region has others.
    pub(crate) replaces: bool,
    pub(crate) stop_within: Duration,
    /// Asks whether the region has files.
    pub(crate) is_filled: &'a dyn Fn() -> outlive::Result<bool>,
    pub(crate) remark: &'a dyn Fn(String),
}
