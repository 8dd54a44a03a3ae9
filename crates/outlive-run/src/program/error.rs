//! Why a program could not be run.

use std::ffi::{OsStr, OsString};
use std::io;
use std::path::PathBuf;

use rustix::io::Errno;

use super::channel::{Failure, Step};
use super::obstacle::Obstacle;

/// Why a program could not be run, and what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProgramError {
    /// No command was given.
    #[error("no program to run: name it after `--`")]
    NoCommand,
    /// The command does not exist.
    #[error("{} was not found: give its path, or install it on this host, too", command.display())]
    CommandNotFound {
        /// As given.
        command: OsString,
    },
    /// The command exists, but does not start.
    #[error("cannot start {}", command.display())]
    Command {
        /// As given.
        command: OsString,
        /// What the kernel says.
        source: io::Error,
    },
    /// The folder that the program is to start in cannot be entered.
    #[error("the program cannot enter the working directory")]
    WorkingDirectory(#[source] io::Error),
    /// There is no such user on this host.
    #[error("there is no user {name} on this host")]
    NoSuchUser {
        /// As given.
        name: String,
    },
    /// The user cannot be looked up.
    #[error("cannot look up the user {name}")]
    User {
        /// As given.
        name: String,
        /// What the system says.
        source: io::Error,
    },
    /// An ordinary user cannot become another one.
    #[error("only root can run a program as {name}")]
    UserNeedsRoot {
        /// As given.
        name: String,
    },
    /// The directory is not there.
    #[error("cannot use the directory {}", directory.display())]
    Directory {
        /// As given.
        directory: PathBuf,
        /// What the kernel says.
        source: io::Error,
    },
    /// The kernel has no FUSE, or the container does not show it.
    #[error(
        "there is no /dev/fuse: load the kernel module (`modprobe fuse`); in a container, pass the device (`--device /dev/fuse`, or `securityContext.privileged` in Kubernetes)"
    )]
    NoFuse,
    /// `/dev/fuse` is there for others.
    #[error(
        "this user may not open /dev/fuse: run as root, or allow it (`chmod 666 /dev/fuse`, as distributions do)"
    )]
    FuseForbidden,
    /// The file's mode allows it, and the device rules of a container do not.
    #[error(
        "this container may not open /dev/fuse: pass the device (`--device /dev/fuse`); in Kubernetes, set `securityContext.privileged`, since a hostPath volume is not enough"
    )]
    FuseNotPassed,
    /// The directory cannot be mounted over.
    #[error("cannot mount over the directory")]
    Mount(#[source] io::Error),
    /// Only root can mount for all.
    #[error("only root can mount where other programs see it (`shared_mount`)")]
    SharedMountNeedsRoot,
    /// An ordinary user gets no namespaces.
    #[error("the kernel does not let this user have its own namespaces: {obstacle}")]
    NamespacesForbidden {
        /// What forbids it, and the remedy.
        obstacle: Obstacle,
        /// What the kernel says.
        source: io::Error,
    },
    /// Root gets no namespaces.
    #[error("cannot make the program's namespaces")]
    Namespaces(#[source] io::Error),
    /// The program runs already.
    #[error("the program runs already")]
    Runs,
    /// The processes between supervisor and program are gone, and the program with them.
    #[error("the processes that hold the program were killed, and it ended with them")]
    Lost,
    /// The processes between supervisor and program failed.
    #[error("cannot hold the program")]
    Stage(#[source] io::Error),
}

impl ProgramError {
    /// Whether the program's namespaces are gone, so that it cannot be run in them again.
    #[must_use]
    pub fn is_final(&self) -> bool {
        !matches!(
            self,
            Self::CommandNotFound { .. } | Self::Command { .. } | Self::WorkingDirectory(_) | Self::Runs
        )
    }
}

pub(super) fn explain(failure: Failure, command: &OsStr) -> ProgramError {
    let command = command.to_owned();
    let source = io::Error::from_raw_os_error(failure.errno);
    let errno = Errno::from_raw_os_error(failure.errno);
    let forbidden = errno == Errno::PERM || errno == Errno::ACCESS;
    match failure.step {
        Step::SharedMount => ProgramError::SharedMountNeedsRoot,
        Step::UserNamespace => ProgramError::NamespacesForbidden {
            obstacle: Obstacle::find(),
            source,
        },
        // Where AppArmor allows the user namespace, it refuses all rights in it.
        Step::Namespaces | Step::Mount if forbidden && !super::mount::may_mount() => {
            ProgramError::NamespacesForbidden {
                obstacle: Obstacle::find(),
                source,
            }
        }
        Step::Namespaces => ProgramError::Namespaces(source),
        Step::OpenDevice if errno == Errno::PERM => ProgramError::FuseNotPassed,
        Step::OpenDevice if forbidden => ProgramError::FuseForbidden,
        Step::OpenDevice => ProgramError::NoFuse,
        Step::Mount => ProgramError::Mount(source),
        Step::Init => ProgramError::Stage(source),
        Step::WorkingDirectory => ProgramError::WorkingDirectory(source),
        Step::Start if errno == Errno::NOENT => ProgramError::CommandNotFound { command },
        Step::Start => ProgramError::Command { command, source },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explained(step: Step, errno: Errno) -> ProgramError {
        let errno = errno.raw_os_error();
        explain(Failure { step, errno }, OsStr::new("server"))
    }

    #[test]
    fn an_error_says_what_to_do() {
        let text = |step, errno| explained(step, errno).to_string();
        assert!(text(Step::OpenDevice, Errno::NOENT).contains("modprobe fuse"));
        assert!(text(Step::OpenDevice, Errno::ACCESS).contains("chmod 666"));
        let in_a_pod = text(Step::OpenDevice, Errno::PERM);
        assert!(in_a_pod.contains("privileged") && !in_a_pod.contains("chmod"));
        assert!(text(Step::UserNamespace, Errno::PERM).contains("run as root"));
        assert!(text(Step::Start, Errno::NOENT).contains("server was not found"));
    }

    #[test]
    fn a_program_that_did_not_start_can_be_tried_again() {
        assert!(!explained(Step::Start, Errno::NOENT).is_final());
        assert!(!explained(Step::Start, Errno::ACCESS).is_final());
        assert!(explained(Step::Mount, Errno::PERM).is_final());
        assert!(ProgramError::Lost.is_final());
    }
}
