//! Logs for which units a manager waits, and why.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Units that are started together with the manager may be ready slightly later. A wait this short
/// is not logged.
const LATE: Duration = Duration::from_secs(2);

/// Gives the trust folder to copy to the host of the unit at an address.
type FolderOf = Arc<dyn Fn(&str) -> PathBuf + Send + Sync>;

/// Logs for which units a manager waits: once for each reason.
pub struct WaitLog {
    began: Instant,
    folder_of: Option<FolderOf>,
    /// The last reason that was logged for each address.
    logged: Vec<(String, String)>,
}

impl Default for WaitLog {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            folder_of: None,
            logged: Vec::new(),
        }
    }
}

impl WaitLog {
    /// A log that also names each unit's trust folder, since a new unit often lacks just that.
    pub fn with_folders(folder_of: impl Fn(&str) -> PathBuf + Send + Sync + 'static) -> Self {
        Self {
            folder_of: Some(Arc::new(folder_of)),
            ..Self::default()
        }
    }

    /// The log for a further wait that begins now.
    pub(super) fn restarted(&self) -> Self {
        Self {
            folder_of: self.folder_of.clone(),
            ..Self::default()
        }
    }

    /// Records why the unit at `address`, or `etcd`, cannot be used.
    pub fn record(&mut self, address: &str, why: String) {
        let entry = (address.to_owned(), why);
        if self.began.elapsed() <= LATE || self.logged.contains(&entry) {
            return;
        }
        if address == "etcd" {
            tracing::error!(why = entry.1, "waiting for etcd");
        } else {
            let folder = self.folder_of.as_ref().map(|folder_of| folder_of(address));
            tracing::error!(
                unit = address,
                why = entry.1,
                its_trust_folder = folder.map(|folder| folder.display().to_string()),
                "waiting for the unit"
            );
        }
        // A silent host alternates between two reasons, so the previous one stays.
        let previous = self.logged.iter().rposition(|(logged, _)| logged == address);
        let previous = previous.map(|at| self.logged.remove(at));
        self.logged.retain(|(logged, _)| logged != address);
        self.logged.extend(previous.into_iter().chain([entry]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_two_reasons_of_a_unit_are_not_logged_again() {
        let mut log = WaitLog::default();
        log.began -= 2 * LATE;
        for why in ["first", "silent", "late", "silent"] {
            log.record("a", why.to_owned());
        }
        let kept: Vec<_> = log.logged.iter().map(|(_, why)| why.as_str()).collect();
        assert_eq!(kept, ["silent", "late"]);
    }
}
