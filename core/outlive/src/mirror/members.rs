//! A set of a region's members.

/// Members by their index in the owner's list, one bit each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Members(u8);

impl Members {
    pub(super) fn one(index: usize) -> Self {
        Self(1 << index)
    }

    pub(super) fn contains(self, index: usize) -> bool {
        self.0 & 1 << index != 0
    }

    /// Whether all of `others` are in this set.
    pub(super) fn includes(self, others: Self) -> bool {
        others.0 & !self.0 == 0
    }

    pub(super) fn with(self, index: usize) -> Self {
        self.or(Self::one(index))
    }

    pub(super) fn or(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    pub(super) fn and(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }

    pub(super) fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) fn count(self) -> u32 {
        self.0.count_ones()
    }

    pub(super) fn bits(self) -> u64 {
        self.0.into()
    }

    /// The first one, if there is any.
    pub(super) fn first(self) -> Option<usize> {
        (0..8).find(|index| self.contains(*index))
    }
}

impl FromIterator<usize> for Members {
    fn from_iter<I: IntoIterator<Item = usize>>(indices: I) -> Self {
        indices.into_iter().fold(Self::default(), Self::with)
    }
}
