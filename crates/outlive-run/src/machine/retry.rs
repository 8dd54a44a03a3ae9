//! Tells transient failures from those that need a person.

use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::time::Duration;

use outlive::Error;
use outlive_directory::RunError;
use rustix::io::Errno;

use crate::address::AddressError;
use crate::error::SupervisorError;
use crate::program::ProgramError;
use crate::service::ServiceError;

/// Pause after the first failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// Longest pause while the unit or the manager is unreachable.
const LONGEST_PAUSE_FOR_OTHERS: Duration = Duration::from_millis(500);
/// Longest pause after a local failure. Each attempt looks at the whole directory.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// Attempts after a failure that is either brief or permanent.
const FEW: u32 = 6;

/// How long to wait before the next attempt, after so many failures in a row. `None` if trying
/// again cannot help.
pub(crate) fn pause_after(error: &SupervisorError, failures: u32) -> Option<Duration> {
    let longest = match error {
        SupervisorError::Region(error) | SupervisorError::Directory(RunError::Region(error)) => {
            is_about_others(error).then_some(LONGEST_PAUSE_FOR_OTHERS)?
        }
        SupervisorError::Directory(RunError::Filling { .. }) => LONGEST_PAUSE_FOR_OTHERS,
        SupervisorError::Directory(RunError::Differs { .. }) => LONGEST_PAUSE,
        SupervisorError::Directory(RunError::Change { source, .. } | RunError::Directory { source, .. })
        | SupervisorError::Thread(source)
            if is_shortage(source) =>
        {
            LONGEST_PAUSE
        }
        // A job may go on for any time, and the comparison succeeds once it has ended.
        _ if is_disturbed(error) => LONGEST_PAUSE,
        // Another process has just removed it.
        SupervisorError::Program(ProgramError::Directory { source, .. })
            if is_interference(source) && failures < FEW =>
        {
            LONGEST_PAUSE
        }
        // A former mount may not be gone yet.
        SupervisorError::Directory(RunError::InUse { .. } | RunError::Change { .. }) if failures < FEW => {
            LONGEST_PAUSE
        }
        // The first owner saved its directory and died just before this host took over.
        SupervisorError::Directory(RunError::NoSnapshot { .. }) if failures < FEW => LONGEST_PAUSE,
        _ => return None,
    };
    Some(longest.min(FIRST_PAUSE * (1 << failures.min(10))))
}

impl SupervisorError {
    /// Whether the obstacle may pass by itself, so that a service manager should start the
    /// supervisor again. All other errors need a person.
    #[must_use]
    pub fn may_pass(&self) -> bool {
        match self {
            // This host's disk has failed or hung.
            Self::Lost {
                source: Error::Invalid { .. },
                ..
            }
            | Self::Directory(RunError::InUse { .. })
            | Self::Address(AddressError::NoInterface(_))
            | Self::Service(ServiceError::Slow { .. })
            | Self::Program(ProgramError::Lost | ProgramError::User { .. }) => true,
            Self::Service(ServiceError::Io { cause, .. }) => is_shortage(cause),
            Self::Region(error)
            | Self::Directory(RunError::Region(error))
            | Self::Lost { source: error, .. } => {
                is_about_others(error)
                    || matches!(
                        error,
                        Error::TimedOut { .. }
                            | Error::Restarted { .. }
                            | Error::DiskFull { .. }
                            | Error::MediaFailed { .. }
                    )
            }
            _ => std::iter::successors(self.source(), |&cause| cause.source())
                .filter_map(|cause| cause.downcast_ref::<io::Error>())
                .any(|cause| is_shortage(cause) || is_busy(cause)),
        }
    }
}

/// Says what is waited for.
pub(crate) fn problem(error: &SupervisorError) -> String {
    match is_disturbed(error) {
        true => format!("{error}: if another process changes the directory, end it"),
        false => error.to_string(),
    }
}

/// Whether what the region holds does not verify.
pub(crate) fn is_damage(error: &SupervisorError) -> bool {
    matches!(
        error,
        SupervisorError::Region(Error::Corrupt { .. })
            | SupervisorError::Directory(RunError::Region(Error::Corrupt { .. }))
    )
}

fn is_about_others(error: &Error) -> bool {
    error.is_fenced()
        || matches!(
            error,
            Error::Unreachable { .. }
                | Error::FenceUnconfirmed { .. }
                | Error::Limit { .. }
                | Error::LostRace { .. }
                | Error::Owned { .. }
                | Error::Overwritten { .. }
        )
}

fn is_disturbed(error: &SupervisorError) -> bool {
    matches!(
        error,
        SupervisorError::Directory(RunError::Change { source, .. } | RunError::Directory { source, .. })
            if is_interference(source)
    )
}

/// Whether a name was added, removed or given to another kind of file between two steps.
fn is_interference(error: &io::Error) -> bool {
    // An error that names its file keeps only its kind, and that of `LOOP` has no stable name.
    let causes = [
        Errno::NOENT,
        Errno::EXIST,
        Errno::NOTEMPTY,
        Errno::NOTDIR,
        Errno::ISDIR,
        Errno::LOOP,
    ];
    causes.iter().any(|cause| cause.kind() == error.kind())
}

fn is_busy(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::AddrInUse | ErrorKind::ExecutableFileBusy | ErrorKind::ResourceBusy
    )
}

fn is_shortage(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::OutOfMemory | ErrorKind::WouldBlock
    ) || Errno::from_io_error(error) == Some(Errno::NFILE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_waited_for_and_a_forbidden_one_is_not() {
        let failed = |errno: Errno| SupervisorError::Directory(RunError::at("d", errno.into()));
        assert_eq!(pause_after(&failed(Errno::NOSPC), u32::MAX), Some(LONGEST_PAUSE));
        assert_eq!(pause_after(&failed(Errno::ACCESS), 0), None);
        let in_use = SupervisorError::Directory(RunError::InUse { dir: "d".into() });
        assert!(pause_after(&in_use, 0).is_some() && pause_after(&in_use, FEW).is_none());
    }

    #[test]
    fn a_shortage_may_pass_and_a_refusal_does_not() {
        let failed = |errno: Errno| SupervisorError::Program(ProgramError::Stage(errno.into()));
        assert!(failed(Errno::NOMEM).may_pass() && !failed(Errno::PERM).may_pass());
        assert!(!SupervisorError::Directory(RunError::Behind).may_pass());
    }

    #[test]
    fn a_lost_race_is_run_again() {
        let lost = SupervisorError::Region(Error::LostRace {
            region: "r".into(),
            generation: 2,
        });
        assert!(pause_after(&lost, u32::MAX).is_some());
    }

    #[test]
    fn a_job_that_replaces_files_is_named_and_outlasted() {
        for errno in [Errno::NOENT, Errno::NOTDIR, Errno::ISDIR, Errno::LOOP] {
            let named = io::Error::new(errno.kind(), "folder/file");
            let failed = SupervisorError::Directory(RunError::at("d", named));
            assert_eq!(pause_after(&failed, u32::MAX), Some(LONGEST_PAUSE), "{errno}");
            assert!(problem(&failed).contains("another process"));
        }
    }
}
