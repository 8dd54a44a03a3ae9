//! What the journal says about the primaries: the last one, and how often one was replaced although
//! it had not ended.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::deploy::edition::Edition;

/// How many unclean takeovers are remembered. The crash-loop limit can count no more than this.
pub const MAX_BEGINNINGS: usize = 256;

/// Bits of the stored generation that hold a [`Stamp`]. No region's generation reaches them.
const EDITION_SHIFT: u32 = 40;
const STRICT: u64 = 1 << 56;
const STAMPED: u64 = 1 << 57;
/// A higher generation is kept as this one, so that it cannot pass for a stamp.
const MAX_GENERATION: u64 = (1 << EDITION_SHIFT) - 1;

/// What a snapshot says about its writer. It is stored in the generation, of which release 0.1.0
/// asks only whether it is 0. That release would not recognise a snapshot with a further field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) edition: Edition,
    /// A member whose state differs must not serve, even within one edition. Only the first primary
    /// of a pair sets this, so pairs of release 0.1.0 behave as they did.
    pub(crate) is_strict: bool,
}

/// The primaries, as the journal knows them. It is a part of every snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tenure {
    /// Generation of the last primary; 0 before the first.
    generation: u64,
    /// Whether that primary handed over.
    ended: bool,
    /// When members began to serve although the previous primary had not ended, in milliseconds
    /// since 1970.
    unclean_ms: VecDeque<u64>,
    /// Whether that primary takes [leases](crate::lease). The snapshot's version says that.
    #[serde(skip)]
    pub(crate) is_leased: bool,
}

impl Tenure {
    /// A member begins to serve as primary.
    pub(crate) fn begin(&mut self, at_ms: u64, generation: u64) {
        if self.is_open() {
            self.unclean_ms.push_back(at_ms);
            if self.unclean_ms.len() > MAX_BEGINNINGS {
                self.unclean_ms.pop_front();
            }
        }
        self.generation = generation.min(MAX_GENERATION);
        (self.ended, self.is_leased) = (false, false);
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// Whether the last primary is known to be a later one. A final snapshot hides its generation.
    pub(crate) fn is_after(&self, generation: u64) -> bool {
        generation < self.generation && self.generation < MAX_GENERATION
    }

    /// The form that a snapshot stores.
    pub(crate) fn stamped(&self, stamp: Stamp) -> Self {
        let strict = if stamp.is_strict { STRICT } else { 0 };
        Self {
            generation: self.generation | STAMPED | strict | u64::from(stamp.edition) << EDITION_SHIFT,
            ended: !self.is_open(),
            ..self.clone()
        }
    }

    /// Undoes [`stamped`](Self::stamped).
    pub(crate) fn take_stamp(&mut self) -> Option<Stamp> {
        let stored = self.generation;
        if stored & STAMPED == 0 {
            self.generation = stored.min(MAX_GENERATION);
            return None;
        }
        self.generation &= MAX_GENERATION;
        Some(Stamp {
            edition: ((stored >> EDITION_SHIFT) & 0xffff) as Edition,
            is_strict: stored & STRICT != 0,
        })
    }

    /// The primary hands over.
    pub(crate) fn end(&mut self) {
        (self.ended, self.is_leased) = (true, false);
    }

    /// Whether there was a primary that has not ended.
    pub(crate) fn is_open(&self) -> bool {
        self.generation != 0 && !self.ended
    }

    /// The time of the oldest among the last `count` unclean takeovers, if there were so many.
    pub(crate) fn first_of_last_unclean(&self, count: usize) -> Option<u64> {
        self.unclean_ms
            .get(self.unclean_ms.len().checked_sub(count)?)
            .copied()
    }

    /// Number of unclean takeovers after `since_ms`.
    pub(crate) fn unclean_since(&self, since_ms: u64) -> usize {
        self.unclean_ms.iter().filter(|at_ms| **at_ms > since_ms).count()
    }
}
