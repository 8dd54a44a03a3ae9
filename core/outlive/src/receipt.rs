//! Receipts for commits.

use std::fmt;
use std::time::Duration;

use outlive_fabric::{PersistMethod, RegionId};
use outlive_proto::v1;

use crate::Level;

/// Proof of one commit: which set, at which level, and how persistence was reached.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// The region.
    pub region: RegionId,
    /// The level reached.
    pub level: Level,
    /// On how many units the set is, at this level. A region has one copy unless it was created
    /// with [more](crate::RegionSpec::copies).
    pub copies: u32,
    /// How persistence was reached. `None` at level *placed*.
    pub method: Option<PersistMethod>,
    /// The unit's incarnation that confirmed the commit.
    pub incarnation: u64,
    /// The owner's generation.
    pub generation: u64,
    /// Sequence of the set. This set and every earlier one are committed.
    pub sequence: u64,
    /// Payload bytes of the set.
    pub bytes: u64,
    /// Time from the call that wrote the set until its confirmation was seen.
    pub took: Duration,
}

pub(crate) fn method_from_proto(method: v1::PersistMethod) -> Option<PersistMethod> {
    Some(match method {
        v1::PersistMethod::Unspecified => return None,
        v1::PersistMethod::TargetFlush => PersistMethod::TargetFlush,
        v1::PersistMethod::CacheWriteBack => PersistMethod::CacheWriteBack,
        v1::PersistMethod::RemoteFlush => PersistMethod::RemoteFlush,
        v1::PersistMethod::ReadBack => PersistMethod::ReadBack,
        v1::PersistMethod::Declared => PersistMethod::Declared,
    })
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "set {} ({} bytes) of generation {} is {}",
            self.sequence, self.bytes, self.generation, self.level
        )?;
        if let Some(method) = self.method {
            write!(f, " ({method})")?;
        }
        if self.copies > 1 {
            write!(f, " on {} units", self.copies)?;
        }
        write!(f, ", incarnation {}, in {:.1?}", self.incarnation, self.took)
    }
}
