//! What threads and futures wait for.

/// Something that a thread or a future waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::primary) enum Target {
    /// The set of this index is committed.
    Set(u64),
    /// This many confirmations are done.
    Confirm(u64),
    /// The snapshot of this number is done.
    Snapshot(u64),
}

/// How far a primary has come.
#[derive(Clone, Copy, Debug)]
pub(in crate::primary) struct Reached {
    /// Index of the last committed set.
    pub(in crate::primary) sets: u64,
    pub(in crate::primary) confirms: u64,
    pub(in crate::primary) snapshots: u64,
    /// The primary has ended: no target that is open will be reached.
    pub(in crate::primary) has_ended: bool,
}

impl Reached {
    /// Whether the target was reached.
    pub(in crate::primary) fn includes(self, target: Target) -> bool {
        match target {
            Target::Set(index) => index <= self.sets,
            Target::Confirm(number) => number <= self.confirms,
            Target::Snapshot(number) => number <= self.snapshots,
        }
    }

    /// Whether waiting for the target is over, with success or without.
    pub(super) fn decides(self, target: Target) -> bool {
        self.has_ended || self.includes(target)
    }
}
