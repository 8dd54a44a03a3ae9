//! Decides how much of a payload one flush covers.
//!
//! While the unit flushes for a connection, it answers nothing on it: heartbeats and appends wait.
//! Write speeds of devices differ a thousandfold, so the size of a piece follows from how long the
//! flushes before it took.

use std::time::Duration;

use crate::primary::bounds::{FLUSH_ALONE, FLUSH_CROWDED, FLUSH_SHARED, PIECE_CHUNKS, PIECE_CHUNKS_FIRST};

/// What else a save's connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::primary) enum Company {
    None,
    /// Sets, which should wait little behind the save.
    Appends,
    /// Sets that are running out of room, which only the save's end makes.
    CrowdedAppends,
}

/// The size of the next piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::primary) struct Pieces {
    chunks: usize,
}

impl Default for Pieces {
    fn default() -> Self {
        Self {
            chunks: PIECE_CHUNKS_FIRST,
        }
    }
}

impl Pieces {
    /// Number of chunks in the next piece.
    pub(in crate::primary) fn chunks(self) -> usize {
        self.chunks
    }

    /// The first piece of the next save. The device may have become slower since, but it idles
    /// between pieces, so a save that starts small takes a tenth longer.
    pub(in crate::primary) fn for_next_save(self) -> Self {
        Self {
            chunks: (self.chunks / 2).max(PIECE_CHUNKS_FIRST),
        }
    }

    /// Adapts the size after a flush that took this long.
    pub(in crate::primary) fn flushed(&mut self, took: Duration, company: Company) {
        let wanted = match company {
            Company::None => FLUSH_ALONE,
            Company::Appends => FLUSH_SHARED,
            Company::CrowdedAppends => FLUSH_CROWDED,
        };
        self.chunks = if took > 2 * wanted {
            self.chunks / 2
        } else if took < wanted / 2 {
            self.chunks * 2
        } else {
            self.chunks
        };
        self.chunks = self.chunks.clamp(1, PIECE_CHUNKS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::primary::bounds::SNAPSHOT_CHUNK_BYTES;

    /// How long flushes take after the size has settled, on a device with this speed.
    fn usual_flush(bytes_per_second: f64, company: Company) -> Duration {
        let mut pieces = Pieces::default();
        let mut took = Duration::ZERO;
        for _ in 0..100 {
            #[allow(clippy::cast_precision_loss, reason = "some megabytes")]
            let bytes = (pieces.chunks() * SNAPSHOT_CHUNK_BYTES) as f64;
            took = Duration::from_secs_f64(bytes / bytes_per_second);
            pieces.flushed(took, company);
        }
        took
    }

    #[test]
    fn flushes_take_about_as_long_on_any_device() {
        for megabytes in [5.0, 20.0, 100.0, 250.0] {
            let took = usual_flush(megabytes * 1e6, Company::None);
            assert!(took <= 2 * FLUSH_ALONE, "{megabytes} MB/s: {took:?}");
            assert!(took >= FLUSH_ALONE / 2, "{megabytes} MB/s: {took:?}");
        }
        assert!(usual_flush(1e9, Company::Appends) <= 2 * FLUSH_SHARED);
    }

    #[test]
    fn a_piece_is_never_empty_and_never_much() {
        let mut pieces = Pieces::default();
        (0..100).for_each(|_| pieces.flushed(Duration::from_secs(60), Company::Appends));
        assert_eq!((pieces.chunks(), pieces.for_next_save()), (1, Pieces::default()));
        (0..100).for_each(|_| pieces.flushed(Duration::ZERO, Company::None));
        assert_eq!(pieces.chunks(), PIECE_CHUNKS);
        assert_eq!(pieces.for_next_save().chunks(), PIECE_CHUNKS / 2);
    }

    #[test]
    fn small_saves_that_are_fast_prove_nothing_about_a_large_piece() {
        let mut pieces = Pieces::default();
        for _ in 0..100 {
            pieces.flushed(Duration::ZERO, Company::None);
            pieces = pieces.for_next_save();
        }
        assert_eq!(pieces, Pieces::default());
    }
}
