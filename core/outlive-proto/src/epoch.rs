//! Tells a recovered site from the site that it was recovered from.
//!
//! Both have the same authority, and may use the same addresses. The epoch is the upper half of the
//! revision of a site's list of units, as in ZooKeeper's transaction ids. So every catalog and
//! every copy of the list carries it, also through builds that do not know of it.

/// 0 for a site that was never recovered, else the time of its last recovery in Unix seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Epoch(pub u32);

impl Epoch {
    /// The epoch of a site that was never recovered.
    pub const FIRST: Self = Self(0);

    /// The epoch of the list of units with this revision.
    #[must_use]
    pub fn of(revision: u64) -> Self {
        Self((revision >> u32::BITS) as u32)
    }

    /// The epoch of a recovery at this time. It rises even if the clock is wrong.
    #[must_use]
    pub fn next(self, now_unix_s: u64) -> Self {
        let timed = u32::try_from(now_unix_s).unwrap_or(0);
        Self(timed.max(self.0.saturating_add(1)))
    }

    /// A revision below those of all lists of this epoch, and above all earlier ones.
    #[must_use]
    pub fn base_revision(self) -> u64 {
        u64::from(self.0) << u32::BITS
    }

    /// What a manager of this epoch sends as its proof when it attaches to a host's unit.
    #[must_use]
    pub fn proof(self) -> Vec<u8> {
        match self {
            Self::FIRST => Vec::new(),
            Self(epoch) => epoch.to_le_bytes().to_vec(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_rises_whatever_the_clock_says() {
        assert_eq!([0, 99, u64::MAX].map(|now| Epoch(7).next(now).0), [8, 99, 8]);
        assert_eq!(Epoch::of(Epoch(7).base_revision() - 1), Epoch(6));
    }
}
