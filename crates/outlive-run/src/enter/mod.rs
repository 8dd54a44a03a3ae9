//! Commands that see what a running program sees: shells, backups.
//!
//! [`enter`] runs a command in the program's namespaces, where it also has the program's process
//! numbers. It ends with the program. Where the mount is not shared, this is the only way to the
//! program's files: elsewhere the same path shows the files below the mount.

mod registration;
mod stage;

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use outlive::status::RegionId;

pub use self::registration::Registration;
pub(crate) use self::registration::runs_here;
pub(crate) use self::stage::run as run_stage;

use self::registration::{Process, Registered};
use self::stage::Assignment;
use crate::identity::Account;
use crate::launch::{found_from, present_folder};
use crate::program::Program;

/// What to run, and beside which program.
#[derive(Clone, Debug, Default)]
pub struct EnterOptions {
    /// The name under which the program's supervisor [registered](Registration).
    pub name: String,
    /// The command and its arguments.
    pub command: Vec<OsString>,
    /// The user that the command runs as. By default the present one.
    pub user: Option<String>,
}

/// Which of several programs with one name to enter, and where.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Place {
    /// The program's directory.
    pub directory: Option<PathBuf>,
    /// The program's region.
    pub region: Option<RegionId>,
    /// The folder that the command starts in.
    pub workdir: Option<PathBuf>,
}

impl Place {
    fn choose(&self, name: &str) -> Result<Registered, EnterError> {
        // What a supervisor has not said is no reason against its program.
        fn agree<T: PartialEq>(wanted: Option<&T>, said: Option<&T>) -> bool {
            wanted.zip(said).is_none_or(|(wanted, said)| wanted == said)
        }
        let directory = self
            .directory
            .as_ref()
            .map(|given| given.canonicalize().unwrap_or_else(|_| given.clone()));
        let region = self.region.map(|id| id.to_string());
        let mut found = registration::find(name)?;
        found.retain(|it| {
            agree(directory.as_ref(), it.directory.as_ref()) && agree(region.as_ref(), it.region.as_ref())
        });
        let name = name.to_owned();
        if found.len() > 1 {
            let directories = found.into_iter().filter_map(|it| it.directory).collect();
            return Err(EnterError::Several { name, directories });
        }
        found.pop().ok_or(EnterError::NotRunning { name })
    }
}

/// Why no command was run.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EnterError {
    /// No command was given.
    #[error("no command to run: name it after `--`")]
    NoCommand,
    /// The program does not run here, or another user runs it.
    #[error(
        "{name} does not run on this host under this user: run this where its owner is, as the same user, while the program is up"
    )]
    NotRunning {
        /// As given.
        name: String,
    },
    /// Several programs of this name run here.
    #[error("several programs on this host are called {name}: say with --dir which of {directories:?}")]
    Several {
        /// As given.
        name: String,
        /// Where they work.
        directories: Vec<PathBuf>,
    },
    /// The present folder is that of the program, but is not in its directory.
    #[error(
        "it is unclear where the command is to start: add `--workdir .` to start it here like the program, or `--workdir {}` to start it in the directory",
        directory.display()
    )]
    UnclearWorkdir {
        /// The program's directory.
        directory: PathBuf,
    },
    /// There is no such user.
    #[error("there is no user {name} on this host")]
    NoSuchUser {
        /// As given.
        name: String,
    },
    /// There is no folder for the files in which supervisors say where they are.
    #[error("no folder for running programs: set XDG_RUNTIME_DIR or HOME")]
    NoFolder,
    /// A system call failed.
    #[error("cannot {step}")]
    Failed {
        /// What was tried.
        step: &'static str,
        /// What the kernel says.
        source: io::Error,
    },
}

impl EnterError {
    fn failed<E: Into<io::Error>>(step: &'static str) -> impl FnOnce(E) -> Self {
        move |error| Self::Failed {
            step,
            source: error.into(),
        }
    }
}

/// Replaces this process by one that runs the command in the namespaces of a running program, and
/// that ends with the command's exit code once its changes are committed. Returns only if that
/// fails. The command starts in the program's directory, unless the present folder is inside that.
///
/// # Errors
/// If the program does not run here, or the command cannot be prepared.
pub fn enter(options: &EnterOptions) -> Result<!, EnterError> {
    enter_in(options, &Place::default())
}

/// Like [`enter`], at this place.
///
/// # Errors
/// As for [`enter`].
pub fn enter_in(options: &EnterOptions, place: &Place) -> Result<!, EnterError> {
    if options.command.is_empty() {
        return Err(EnterError::NoCommand);
    }
    let found = place.choose(&options.name)?;
    let present = present_folder().unwrap_or_else(|| "/".into());
    // A supervisor names no directory whose path is no text.
    let directory = found.directory.as_ref().unwrap_or(&present);
    let workdir = match &place.workdir {
        Some(given) => present.join(given),
        None if present.starts_with(directory) => present.clone(),
        // A tool may look for the data as the program does, or expect to start among it.
        None if found.workdir.as_ref() == Some(&present) => {
            let directory = directory.clone();
            return Err(EnterError::UnclearWorkdir { directory });
        }
        None => directory.clone(),
    };
    let command = found_from(&present, &options.command, Path::is_file);
    let mut stage = stage_for(
        found.process,
        options.user.as_deref(),
        workdir,
        command,
        found.directory,
    )?;
    // This process may have threads. The kernel ends them here, and the stage begins with one.
    Err(EnterError::failed("start this command again")(stage.exec()))
}

/// A shell command that runs beside a program of this process.
pub(crate) fn shell_beside(
    program: &Program,
    user: Option<&str>,
    workdir: &Path,
    script: &OsStr,
) -> Result<Command, EnterError> {
    let process = Process::new(program.init()).map_err(EnterError::failed("find the program"))?;
    let command = vec!["sh".into(), "-c".into(), script.to_owned()];
    stage_for(process, user, workdir.to_owned(), command, None)
}

fn stage_for(
    process: Process,
    user: Option<&str>,
    workdir: PathBuf,
    command: Vec<OsString>,
    synced: Option<PathBuf>,
) -> Result<Command, EnterError> {
    let account = user.map(find_account).transpose()?;
    let assignment = Assignment {
        process,
        identity: account.as_ref().and_then(Account::to_assume),
        workdir,
        synced,
        command,
    };
    let mut stage = crate::stage::command(crate::stage::ENTER);
    stage
        .args(assignment.to_arguments())
        .env("PWD", &assignment.workdir);
    if let Some(account) = account {
        stage.envs(account.environment);
    }
    Ok(stage)
}

fn find_account(name: &str) -> Result<Account, EnterError> {
    let found = Account::find(name).map_err(EnterError::failed("look up the user"))?;
    found.ok_or_else(|| EnterError::NoSuchUser {
        name: name.to_owned(),
    })
}
