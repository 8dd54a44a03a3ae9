//! The times of access and of change, which no other record carries.

use std::cell::OnceCell;
use std::io;

use super::Recorder;
use crate::change::{FileId, Time, Touch};

impl Recorder {
    /// Records when a file's permissions, times or attributes were changed.
    pub fn touch(&self, file: FileId, time: Time) -> io::Result<()> {
        self.change(&Touch::record(file, &Touch::Changed(time).name()))
    }

    /// Renews a file's time of access by the rule of `relatime`. The record follows later, because
    /// a read must not wait for room in the region.
    pub fn note_access(&self, file: FileId) {
        let now = Time::now();
        let is_due = self
            .replica
            .tree()
            .node(file)
            .is_ok_and(|it| it.is_access_due(now));
        if is_due {
            self.replica.note_access(file, now);
        }
    }

    /// Records the accesses since the last call.
    pub(crate) fn record_accesses(&self) {
        let longest = Touch::Accessed(Time {
            seconds: i64::MIN,
            nanoseconds: u32::MAX,
        });
        let longest = longest.name();
        for file in self.replica.take_accessed() {
            let name = OnceCell::new();
            // The time is read under the file's lock, since the program may set another one.
            let recorded = self.change_by(&Touch::record(file, &longest), || {
                let touch = Touch::Accessed(self.replica.tree().node(file)?.accessed);
                Ok(Touch::record(file, name.get_or_init(|| touch.name())))
            });
            // The file has been removed, or the owner has ended.
            drop(recorded);
        }
    }
}
