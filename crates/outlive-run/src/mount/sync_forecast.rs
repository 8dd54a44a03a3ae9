//! Predicts which write the program will sync at once, as a database does with its log.
//!
//! The commit of such a write begins before the write is answered. The unit then flushes while the
//! answer and the `fsync` pass through the kernel. A wrong forecast costs one flush.

use outlive_directory::FileId;

/// So many syncs in a row must each have followed a single write.
const SYNCS_IN_A_ROW: u8 = 4;

/// Watches the file that was synced last. Writers with a file each get no forecast, and so go on
/// sharing their flushes.
#[derive(Default)]
pub(super) struct SyncForecast {
    file: Option<FileId>,
    /// Writes to it since that sync.
    writes: u8,
    syncs_in_a_row: u8,
}

impl SyncForecast {
    /// Returns whether a sync is expected next.
    pub(super) fn note_write(&mut self, file: FileId) -> bool {
        if self.file != Some(file) {
            return false;
        }
        self.writes = self.writes.saturating_add(1);
        self.writes == 1 && self.syncs_in_a_row >= SYNCS_IN_A_ROW
    }

    pub(super) fn note_sync(&mut self, file: FileId) {
        self.syncs_in_a_row = match (self.file, self.writes) == (Some(file), 1) {
            true => self.syncs_in_a_row.saturating_add(1),
            false => 0,
        };
        (self.file, self.writes) = (Some(file), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the forecasts. A small letter writes to a file, and its capital syncs that file.
    fn forecasts(calls: &str) -> usize {
        let (mut forecast, mut count) = (SyncForecast::default(), 0);
        for call in calls.bytes() {
            let file = FileId(call.to_ascii_lowercase().into());
            match call.is_ascii_lowercase() {
                true => count += usize::from(forecast.note_write(file)),
                false => forecast.note_sync(file),
            }
        }
        count
    }

    #[test]
    fn a_log_is_committed_early_also_between_writes_to_other_files() {
        for calls in ["aA", "baAb"] {
            assert_eq!(forecasts(&calls.repeat(1000)), 995, "{calls}");
        }
    }

    #[test]
    fn other_writers_get_at_most_one_needless_flush() {
        for calls in ["a", "aaA", "aaAaA", "abAB"] {
            assert_eq!(forecasts(&calls.repeat(1000)), 0, "{calls}");
        }
        assert_eq!(forecasts(&["aA".repeat(5), "a".repeat(1000)].concat()), 1);
    }
}
