//! Which chunks of a file were changed, and since when.

use std::ops::Range;

use rangemap::RangeMap;

/// Chunks with the sequence after which they were last changed. A snapshot with a higher sequence
/// has that change.
#[derive(Clone, Debug, Default)]
pub(crate) struct Changed(RangeMap<u64, Mark>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    after: u64,
    /// The chunk is not known to be zero.
    has_data: bool,
}

impl Changed {
    /// Notes that chunks have other contents after the sequence `after`. Returns for how many of
    /// them this was not known.
    pub(super) fn wrote(&mut self, chunks: Range<u64>, after: u64) -> u64 {
        let mark = Mark {
            after,
            has_data: true,
        };
        let new = chunks.clone().filter(|chunk| self.0.get(chunk) != Some(&mark));
        let new = new.count() as u64;
        self.insert(chunks, mark);
        new
    }

    /// Notes that chunks are zero, or not there, after the sequence `after`.
    pub(super) fn cleared(&mut self, chunks: Range<u64>, after: u64) {
        self.insert(
            chunks,
            Mark {
                after,
                has_data: false,
            },
        );
    }

    fn insert(&mut self, chunks: Range<u64>, mark: Mark) {
        if !chunks.is_empty() {
            self.0.insert(chunks, mark);
        }
    }

    /// The chunks whose contents a snapshot with this sequence does not have, in order.
    pub(crate) fn since(&self, snapshot: u64) -> impl Iterator<Item = Range<u64>> + '_ {
        let changed = self.0.iter().filter(move |(_, mark)| mark.after >= snapshot);
        changed.map(|(chunks, _)| chunks.clone())
    }

    /// Whether this chunk is one of them.
    pub(crate) fn has(&self, chunk: u64, snapshot: u64) -> bool {
        self.0.get(&chunk).is_some_and(|mark| mark.after >= snapshot)
    }

    /// Whether a chunk may have data. `None` if it is not known to have changed.
    pub(super) fn has_data(&self, chunk: u64) -> Option<bool> {
        self.0.get(&chunk).map(|mark| mark.has_data)
    }

    /// How many of them may have data.
    pub(super) fn written_since(&self, snapshot: u64) -> u64 {
        let marks = self.0.iter();
        let written = marks.filter(|(_, mark)| mark.after >= snapshot && mark.has_data);
        written.map(|(chunks, _)| chunks.end - chunks.start).sum()
    }

    /// Forgets what a snapshot with this sequence has.
    pub(super) fn forget_before(&mut self, snapshot: u64) {
        if self.0.iter().any(|(_, mark)| mark.after < snapshot) {
            let kept = std::mem::take(&mut self.0).into_iter();
            self.0 = kept.filter(|(_, mark)| mark.after >= snapshot).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_has_every_change_before_it() {
        let mut changed = Changed::default();
        assert_eq!(changed.wrote(0..3, 5), 3);
        assert_eq!(changed.wrote(2..4, 5), 1);
        assert_eq!(changed.wrote(1..2, 7), 1);
        changed.cleared(10..u64::MAX, 7);
        assert_eq!(changed.since(6).collect::<Vec<_>>(), [1..2, 10..u64::MAX]);
        assert_eq!(changed.since(5).count(), 4);
        assert_eq!((changed.written_since(5), changed.written_since(6)), (4, 1));
        // Written after it was cleared: it has data again.
        assert_eq!(changed.wrote(20..21, 7), 1);
        changed.forget_before(7);
        assert_eq!(
            changed.since(0).collect::<Vec<_>>(),
            [1..2, 10..20, 20..21, 21..u64::MAX]
        );
    }
}
