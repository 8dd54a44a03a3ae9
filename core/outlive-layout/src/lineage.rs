//! Which history a state belongs to, and how two states relate.
//!
//! Generations and sequences cannot tell: a medium that was restored from a copy gives the same
//! numbers again. So each owner draws a random id for its *epoch*, and a *lineage* lists the epochs
//! that have led to a state. `docs/internals/lineage.md` has the reasons.

mod records;
#[cfg(test)]
mod tests;

pub use records::{Copier, Original, RECORDS, Record, Records};

/// Most epochs in a lineage. Older ones are forgotten.
pub const MAX_EPOCHS: usize = 40;

/// The sets that one owner has contributed to a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Epoch {
    /// Tells this owner from every other one.
    pub id: u64,
    /// The owner's generation.
    pub generation: u64,
    /// All its sets have higher sequences than this.
    pub after: u64,
    /// The sequence of the last of them.
    pub last: u64,
}

/// The epochs that have led to a state. The default is that of an empty region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// In the order of their generations.
    epochs: Vec<Epoch>,
    /// Whether unknown owners came before them.
    is_partial: bool,
}

/// What has become of a state in a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The region has that state, or has continued from it.
    Contained,
    /// The region has gone back: it lacks the end of that state, and has nothing instead.
    Lost,
    /// The region lacks the end of that state, and has other sets instead.
    Forked,
    /// An owner has recorded no epoch, as those before release 0.2.0, or the state is older than
    /// all epochs that the region remembers.
    Unknown,
}

impl Epoch {
    /// Set in every id that is stored. No incarnation of a unit has this bit.
    pub(crate) const ID_BIT: u64 = 1 << 63;

    /// The epoch of an owner whose takeover set has the sequence `after`.
    pub fn new(random: u64, generation: u64, after: u64) -> Self {
        Self {
            id: random | Self::ID_BIT,
            generation,
            after,
            last: after,
        }
    }
}

impl Relation {
    /// Whether the region is known to lack a part of the state.
    pub fn is_missing(self) -> bool {
        matches!(self, Self::Lost | Self::Forked)
    }
}

impl Lineage {
    /// The lineage of a state of which nothing is known.
    pub fn unknown() -> Self {
        Self::ending_with([])
    }

    /// A lineage of which only these last epochs are known, the oldest first.
    pub fn ending_with(epochs: impl IntoIterator<Item = Epoch>) -> Self {
        let (epochs, is_partial) = (Vec::from_iter(epochs), true);
        Self { epochs, is_partial }.bounded()
    }

    /// What has become of the state `held` in a region with this lineage.
    pub fn relate(&self, held: &Self) -> Relation {
        if self.contains(held) {
            return Relation::Contained;
        }
        let Some(end) = held.last() else {
            return Relation::Unknown;
        };
        let is_later = |first: &Epoch| first.generation > end.generation;
        if self.is_partial && self.epochs.first().is_none_or(is_later) {
            Relation::Unknown
        } else if held.contains(self) {
            Relation::Lost
        } else {
            Relation::Forked
        }
    }

    /// The epoch of the state's last set. `None` if the state is empty or unknown.
    pub fn last(&self) -> Option<Epoch> {
        self.epochs.last().copied()
    }

    /// The lineage of the earlier state that ends with this generation and sequence.
    #[must_use]
    pub fn up_to(&self, end: (u64, u64)) -> Self {
        let mut earlier = self.clone();
        earlier
            .epochs
            .retain(|epoch| (epoch.generation, epoch.after) < end);
        if let Some(last) = earlier.epochs.last_mut().filter(|last| last.generation == end.0) {
            last.last = last.last.min(end.1);
        }
        earlier
    }

    /// Moves the end to a later set of the last epoch. Returns false if it is of another one.
    pub fn advance(&mut self, (generation, sequence): (u64, u64)) -> bool {
        let last = self
            .epochs
            .last_mut()
            .filter(|last| last.generation == generation);
        last.map(|last| last.last = last.last.max(sequence)).is_some()
    }

    /// An epoch has one past, so the last one of `other` decides.
    fn contains(&self, other: &Self) -> bool {
        let reaches = |end: Epoch| {
            self.epochs
                .iter()
                .any(|it| it.id == end.id && it.last >= end.last)
        };
        other.last().map_or(!other.is_partial, reaches)
    }

    /// The past of a state that replaces both this one and `other`.
    fn joined(mut self, other: &Self) -> Self {
        let horizon = |it: &Self| it.is_partial.then_some(it.epochs.first()?.generation);
        let horizon = horizon(&self).max(horizon(other));
        for epoch in &other.epochs {
            match self.epochs.iter_mut().find(|own| own.id == epoch.id) {
                Some(own) => own.last = own.last.max(epoch.last),
                None => self.epochs.push(*epoch),
            }
        }
        self.epochs.sort_by_key(|epoch| epoch.generation);
        // What one of them has forgotten must not look like a gap in the result.
        if let Some(generation) = horizon {
            self.forget_before(generation);
        }
        self.bounded()
    }

    fn bounded(mut self) -> Self {
        if let Some(excess) = self.epochs.iter().nth_back(MAX_EPOCHS) {
            self.forget_before(excess.generation.saturating_add(1));
        }
        self
    }

    fn forget_before(&mut self, generation: u64) {
        self.epochs.retain(|epoch| epoch.generation >= generation);
        self.is_partial = true;
    }
}
