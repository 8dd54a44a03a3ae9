//! Tells transient failures from those that need a person.

use std::io::{self, ErrorKind};
use std::time::Duration;

use outlive::Error;
use rustix::io::Errno;

use super::SupervisorError;
use crate::RunError;
use crate::program::ProgramError;

/// Pause after the first failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// Longest pause while the unit or the manager is unreachable.
const LONGEST_PAUSE_FOR_OTHERS: Duration = Duration::from_millis(500);
/// Longest pause after a local failure. Each attempt reads the whole directory.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// Attempts after a failure that is either brief or permanent.
const FEW: u32 = 6;

/// How long to wait before the next attempt, after so many failures in a row. `None` if trying
/// again cannot help.
pub(super) fn pause_after(error: &SupervisorError, failures: u32) -> Option<Duration> {
    let longest = match error {
        SupervisorError::Region(error) | SupervisorError::Directory(RunError::Region(error)) => {
            is_about_others(error).then_some(LONGEST_PAUSE_FOR_OTHERS)?
        }
        SupervisorError::Directory(RunError::Differs { .. }) => LONGEST_PAUSE,
        SupervisorError::Directory(RunError::Change { source, .. } | RunError::Directory { source, .. })
        | SupervisorError::Thread(source)
            if is_shortage(source) =>
        {
            LONGEST_PAUSE
        }
        // Another process has removed it, or has added a name while it was restored.
        SupervisorError::Directory(RunError::Directory { source, .. })
        | SupervisorError::Program(ProgramError::Directory { source, .. })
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

/// Whether what the region holds does not verify.
pub(super) fn is_damage(error: &SupervisorError) -> bool {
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

fn is_interference(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::NotFound | ErrorKind::AlreadyExists | ErrorKind::DirectoryNotEmpty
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
}
