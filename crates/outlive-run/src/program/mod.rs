//! A program that cannot outlive its supervisor.
//!
//! ```text
//! supervisor ─── stage ─── init ─── program
//! serves the     mounts    is process 1 of
//! directory      it        a PID namespace
//! ```
//!
//! - **Ends together.** The init ends when the supervisor does, and with process 1 the kernel ends
//!   all processes of a PID namespace: also daemons, and programs that changed their user. The
//!   mount is in a mount namespace that ends with them.
//! - **All its processes.** A program that succeeds and leaves processes behind, as a daemon does,
//!   runs until the last of them has ended.
//! - **Sees no failure.** When the supervisor dies, the processes are killed before their calls to
//!   its file system fail.
//! - **Never hangs.** A process that waits for the supervisor's file system cannot be killed. So
//!   the stage, which does not use that file system, ends its connection first.
//! - **No stale numbers.** The program is always one of the first processes that it can see. A
//!   number in an old pid file is therefore that of the program itself, or of nobody.
//!
//! Root needs nothing else. An ordinary user gets a user namespace, in which it keeps its number.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use outlive_run::program::{Program, ProgramError, ProgramOptions};
//! # fn serve(device: std::os::fd::OwnedFd) {}
//!
//! fn main() -> Result<(), ProgramError> {
//!     // This executable is also that of stage and init.
//!     outlive_run::run_stage_if_asked();
//!     let (mut program, device) = Program::prepare(&ProgramOptions {
//!         command: ["redis-server", "--dir", "/srv/shop"].map(Into::into).into(),
//!         directory: "/srv/shop".into(),
//!         ..ProgramOptions::default()
//!     })?;
//!     serve(device);
//!     program.run()?;
//!     loop {
//!         if let Some(ended) = program.wait_for(Duration::from_millis(100))? {
//!             println!("the program ended: {ended}");
//!             return Ok(());
//!         }
//!     }
//! }
//! ```

mod assignment;
mod channel;
mod ended;
mod error;
mod freezer;
mod heads;
mod hostname;
mod init;
mod mount;
mod obstacle;
mod stage;
mod syncs;

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use outlive_directory::local_copy::files_of;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal, kill_process};

pub(crate) use self::channel::Channel;
pub use self::ended::Ended;
pub use self::error::ProgramError;
pub(crate) use self::freezer::{ALARM, Freezer};
pub(crate) use self::hostname::Alias;
pub(crate) use self::mount::FUSE_DEVICE;
pub use outlive_directory::is_kept;

pub(crate) use self::mount::FuseMount;
pub use self::mount::{may_mount, remove_dead_mount};
pub use self::obstacle::Obstacle;
pub(crate) use self::stage::run as run_stage;
pub(crate) use self::syncs::{flush_others, hold_entered_syncs, sync_directory};

use self::assignment::Assignment;
use self::channel::{Order, Report};
use crate::identity::Account;

/// What to run, and where.
#[derive(Clone, Debug, Default)]
pub struct ProgramOptions {
    /// The program and its arguments.
    pub command: Vec<OsString>,
    /// The directory that the caller serves to the program.
    pub directory: PathBuf,
    /// The user that the program runs as. By default the present one.
    pub user: Option<String>,
    /// Mount where other programs see it, too, and this process: it must open the directory below
    /// before. Needs [root](may_mount). The mount stays behind if all processes are killed
    /// together; see [`remove_dead_mount`].
    pub shared_mount: bool,
    /// The program's umask. By default the present one of this process.
    pub umask: Option<u32>,
    /// How many files the program may open before it raises its limit itself. By default as many as
    /// this process.
    pub open_files: Option<u64>,
}

/// A program in its own namespaces. Dropping it ends every process in them.
#[derive(Debug)]
pub struct Program {
    command: OsString,
    directory: PathBuf,
    channel: Channel,
    stage: Child,
    init: u32,
    runs: bool,
}

impl Program {
    /// Mounts the directory, and returns the FUSE device over which the caller serves it. The
    /// program starts with [`run`](Self::run).
    ///
    /// A standby can prepare long before it takes over: it then starts faster, and learns
    /// immediately what its host lacks. Until the device is served, only processes in the program's
    /// namespaces wait for it. The directory itself must stay: the kernel drops the mount with it.
    ///
    /// The program inherits environment, limits and working directory that this process has now.
    /// Its standard input is empty. For an ordinary user the device belongs to a user namespace, so
    /// it cannot be cloned (`FUSE_DEV_IOC_CLONE`): threads share it.
    ///
    /// # Errors
    /// If the host or the options do not allow it.
    pub fn prepare(options: &ProgramOptions) -> Result<(Self, OwnedFd), ProgramError> {
        // A deleted folder has no path.
        Self::prepare_in(
            options,
            &std::env::current_dir().unwrap_or_else(|_| "/".into()),
            None,
        )
    }

    /// Like [`prepare`](Self::prepare), for a program that starts in `workdir`, and may see
    /// another name of its host.
    pub(crate) fn prepare_in(
        options: &ProgramOptions,
        workdir: &Path,
        alias: Option<Alias>,
    ) -> Result<(Self, OwnedFd), ProgramError> {
        let Some(command) = options.command.first() else {
            return Err(ProgramError::NoCommand);
        };
        let directory = find_directory(&options.directory)?;
        let account = options.user.as_deref().map(find_account).transpose()?;
        let assignment = Assignment {
            directory,
            workdir: workdir.to_owned(),
            shared_mount: options.shared_mount,
            identity: account.as_ref().and_then(Account::to_assume),
            umask: options.umask,
            open_files: options.open_files,
            alias,
            command: options.command.clone(),
        };
        let (channel, theirs) = Channel::pair().map_err(ProgramError::Stage)?;
        let mut stage = crate::stage::command(crate::stage::PROGRAM);
        stage.args(assignment.to_arguments()).stdin(OwnedFd::from(theirs));
        if let Some(account) = account {
            stage.envs(account.environment);
        }
        stage.envs(assignment.alias.map(|alias| ("HOSTNAME", alias.name)));
        // Ctrl-C reaches only the supervisor, which decides what it means for the program.
        let started = stage.process_group(0).spawn().map_err(ProgramError::Stage)?;
        // Holds the stage's end of the channel.
        drop(stage);
        let mut program = Self {
            command: command.clone(),
            directory: assignment.directory,
            channel,
            stage: started,
            init: 0,
            runs: false,
        };
        match program.receive()? {
            (Report::Mounted { init }, Some(device)) => {
                program.init = init.unsigned_abs();
                Ok((program, device))
            }
            _ => Err(ProgramError::Lost),
        }
    }

    /// Starts the program, or starts it again after it has ended. The device must be served by
    /// then: this returns when the program is loaded, which may lie in the directory.
    ///
    /// # Errors
    /// If it cannot be started. If [`ProgramError::is_final`], a new [`Program`] is needed.
    pub fn run(&mut self) -> Result<(), ProgramError> {
        self.run_with(None)
    }

    /// Like [`run`](Self::run), with a standard input.
    pub(crate) fn run_with(&mut self, input: Option<BorrowedFd<'_>>) -> Result<(), ProgramError> {
        if self.runs {
            return Err(ProgramError::Runs);
        }
        self.channel
            .send_with(&Order::Start, input.as_slice())
            .map_err(|_| ProgramError::Lost)?;
        match self.receive()? {
            (Report::Started, _) => {
                self.runs = true;
                Ok(())
            }
            _ => Err(ProgramError::Lost),
        }
    }

    /// Sends the program a signal. Does nothing if it has ended.
    ///
    /// # Errors
    /// If the processes that hold the program are gone, and it with them.
    pub fn signal(&self, number: i32) -> Result<(), ProgramError> {
        self.channel
            .send(&Order::Signal(number))
            .map_err(|_| ProgramError::Lost)
    }

    /// Has this signal sent to each process that its parent leaves behind from now on.
    pub(crate) fn end_others_with(&self, number: i32) -> Result<(), ProgramError> {
        self.channel
            .send(&Order::EndOthersWith(number))
            .map_err(|_| ProgramError::Lost)
    }

    /// Lets the program run until this time of the clock of leases. Then all its processes
    /// are stopped until a later time is given.
    pub(crate) fn lease(&self, until: Duration) -> Result<(), ProgramError> {
        self.channel
            .send(&Order::Lease(until))
            .map_err(|_| ProgramError::Lost)
    }

    /// The whole path of its directory.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Waits until the program has ended, with everything that it started. `None` if that has not
    /// happened within this time.
    ///
    /// # Errors
    /// If the processes that hold the program were killed, and it with them.
    pub fn wait_for(&mut self, timeout: Duration) -> Result<Option<Ended>, ProgramError> {
        // A timeout that is too large for the system call means none.
        let timeout = Timespec::try_from(timeout).ok();
        let mut events = [PollFd::new(&self.channel, PollFlags::IN)];
        match poll(&mut events, timeout.as_ref()) {
            Ok(0) | Err(rustix::io::Errno::INTR) => return Ok(None),
            Ok(_) => {}
            Err(error) => return Err(ProgramError::Stage(error.into())),
        }
        match self.receive()? {
            (Report::Ended { status }, _) => {
                self.runs = false;
                Ok(Some(Ended::new(status)))
            }
            _ => Err(ProgramError::Lost),
        }
    }

    /// Ends every process in the program's namespaces, and returns when they are gone. A request
    /// that they wait for fails if it is not answered within half a second. After a second this
    /// returns in any case: whatever is left cannot use the directory.
    pub fn kill(self) {
        drop(self);
    }

    /// The process number of the init: whoever enters its namespaces sees what the program sees.
    #[must_use]
    pub fn init(&self) -> u32 {
        self.init
    }

    fn receive(&self) -> Result<(Report, Option<OwnedFd>), ProgramError> {
        match self.channel.receive() {
            Ok(Some((Report::Failed(failure), _))) => Err(error::explain(failure, &self.command)),
            Ok(Some(report)) => Ok(report),
            Ok(None) => Err(ProgramError::Lost),
            Err(error) => Err(ProgramError::Stage(error)),
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.channel.close();
        // Somebody may have stopped it.
        let _ = kill_process(Pid::from_child(&self.stage), Signal::CONT);
        // An error means that another part of this process has collected it.
        let _ = self.stage.wait();
    }
}

/// Readable when the program has ended: for callers that wait for several things together.
impl AsFd for Program {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.channel.as_fd()
    }
}

/// Makes the directory usable, and returns its whole path. One that is missing is created for the
/// program's user, who also gets an empty one of root's, such as a new volume.
pub(crate) fn make_directory(options: &ProgramOptions) -> Result<PathBuf, ProgramError> {
    let account = options.user.as_deref().map(find_account).transpose()?;
    let directory = &options.directory;
    let made = remove_dead_mount(directory).and_then(|_| match directory.try_exists()? {
        true => {
            let account = account.filter(|_| is_new_volume(directory) && files_of(directory) == *directory);
            if let Some(Err(error)) = account.map(|account| account.identity.give(directory)) {
                tracing::debug!(%error, "the empty directory stays root's");
            }
            Ok(())
        }
        false => {
            let above = directory.ancestors().skip(1);
            let new: Vec<_> = above
                .take_while(|it| it.file_name().is_some() && !it.exists())
                .collect();
            std::fs::create_dir_all(directory)?;
            // The program's user must get through them, whatever the umask.
            for folder in new.into_iter().filter(|_| account.is_some()) {
                rustix::fs::chmod(folder, (folder.metadata()?.mode() & 0o7777 | 0o111).into())?;
            }
            account.map_or(Ok(()), |account| account.identity.give(directory))
        }
    });
    made.map_err(|source| ProgramError::Directory {
        directory: directory.clone(),
        source,
    })?;
    find_directory(directory)
}

fn is_new_volume(directory: &Path) -> bool {
    let is_used =
        |entry: io::Result<std::fs::DirEntry>| !entry.is_ok_and(|it| it.file_name() == "lost+found");
    rustix::fs::stat(directory).is_ok_and(|found| found.st_uid == 0)
        && directory
            .read_dir()
            .is_ok_and(|mut entries| !entries.any(is_used))
}

/// The whole path: the stage may see another one at a relative path.
fn find_directory(directory: &Path) -> Result<PathBuf, ProgramError> {
    let found = directory.canonicalize().and_then(|found| match found.is_dir() {
        true => Ok(found),
        false => Err(io::ErrorKind::NotADirectory.into()),
    });
    found.map_err(|source| ProgramError::Directory {
        directory: directory.to_owned(),
        source,
    })
}

/// Returns the file of a command. Fails if that is missing, or nobody may execute it. Only its
/// start shows the rest.
/// `locate` says where this host has a file.
pub(crate) fn find_command(
    command: &OsStr,
    workdir: &Path,
    locate: &dyn Fn(&Path) -> PathBuf,
) -> Result<PathBuf, ProgramError> {
    let is_path = command.as_encoded_bytes().contains(&b'/');
    let folders = match std::env::var_os("PATH") {
        _ if is_path => vec![workdir.to_owned()],
        Some(folders) => std::env::split_paths(&folders).collect(),
        None => return Ok(command.into()),
    };
    let paths = folders.iter().map(|folder| folder.join(command));
    let files =
        paths.filter_map(|path| Some((locate(&path).metadata().ok().filter(|it| it.is_file())?, path)));
    let first = files.min_by_key(|(file, _)| file.mode() & 0o111 == 0);
    let command = command.to_owned();
    match first {
        Some((file, path)) if file.mode() & 0o111 != 0 => Ok(path),
        Some(_) => Err(ProgramError::Command {
            command,
            source: rustix::io::Errno::ACCESS.into(),
        }),
        None => Err(ProgramError::CommandNotFound { command }),
    }
}

/// The number of the user that the program runs as.
pub(crate) fn user_id(options: &ProgramOptions) -> Result<u32, ProgramError> {
    let account = options.user.as_deref().map(find_account).transpose()?;
    Ok(account.map_or_else(|| rustix::process::geteuid().as_raw(), |it| it.identity.uid()))
}

fn find_account(name: &str) -> Result<Account, ProgramError> {
    let name = name.to_owned();
    let account = match Account::find(&name) {
        Ok(Some(account)) => account,
        Ok(None) => return Err(ProgramError::NoSuchUser { name }),
        Err(source) => return Err(ProgramError::User { name, source }),
    };
    match account.identity.is_other() && !rustix::process::geteuid().is_root() {
        true => Err(ProgramError::UserNeedsRoot { name }),
        false => Ok(account),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_must_be_an_executable_file() {
        let find = |command: &str| {
            find_command(
                command.as_ref(),
                Path::new(env!("CARGO_MANIFEST_DIR")),
                &Path::to_owned,
            )
        };
        assert!(find("sh").is_ok());
        assert!(matches!(find("./Cargo.toml"), Err(ProgramError::Command { .. })));
        assert!(matches!(find("./src"), Err(ProgramError::CommandNotFound { .. })));
    }
}
