//! The range that the next persist has to name.

use std::ops::Range;

/// The range that was written and not yet persisted.
///
/// A persist should name only this range. On persistent memory that network adapters write to, each
/// line of the named range is written back from the processor's caches. To name a whole region of 1
/// GiB for a set of 64 bytes would take some 50 ms.
///
/// ```
/// use outlive_fabric::Unpersisted;
///
/// // Whoever wrote before may have left something.
/// let mut unpersisted = Unpersisted::all(4096);
/// unpersisted.wrote(64, 8);
/// assert_eq!(unpersisted.take(), 0..4096);
/// unpersisted.wrote(64, 8);
/// unpersisted.wrote(32, 8);
/// assert_eq!(unpersisted.take(), 32..72);
/// assert!(unpersisted.take().is_empty());
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unpersisted(Range<u64>);

impl Unpersisted {
    /// All of `len` bytes. For a new connection, because the writes of its predecessor may not be
    /// persistent yet.
    pub fn all(len: u64) -> Self {
        Self(0..len)
    }

    /// Records a write. One range covers all recorded writes, because writes between two persists
    /// are mostly close together.
    pub fn wrote(&mut self, offset: u64, len: u64) {
        let written = offset..offset.saturating_add(len);
        if self.0.is_empty() {
            self.0 = written;
        } else if !written.is_empty() {
            self.0 = self.0.start.min(written.start)..self.0.end.max(written.end);
        }
    }

    /// Returns the range for a persist that is posted now, and resets it.
    pub fn take(&mut self) -> Range<u64> {
        std::mem::take(&mut self.0)
    }
}
