//! What a takeover found and did.

use std::fmt;
use std::time::Duration;

use outlive_fabric::RegionId;

/// Proof of one takeover.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Certificate {
    /// The region.
    pub region: RegionId,
    /// Generation whose write connections were stopped, and confirmed that, before the region was
    /// granted.
    pub fenced_generation: u64,
    /// Generation of the new primary.
    pub generation: u64,
    /// Sequence of the last durable set.
    pub last_sequence: u64,
    /// Sets that the backup had not read before.
    pub unread_sets: u64,
    /// Payload bytes of those sets.
    pub unread_bytes: u64,
    /// Sets that were begun but never committed: torn sets, and complete ones after a torn one.
    pub torn_sets: u64,
    /// Sequences given up because the operator accepted the loss: from the first corrupt one to the
    /// last one ever assigned.
    pub accepted_loss: Option<(u64, u64)>,
    /// The backup had read more than the unit still holds: the unit lost sets that were only
    /// placed.
    pub ahead: Option<Ahead>,
    /// The region is mirrored, and the former owner has seen the mirror that was read in sync since
    /// its unit was last started. So no restart has taken a committed set from it.
    pub is_vouched_for: bool,
    /// What the device could not read of the region, in words. If that lost data, see
    /// `accepted_loss`.
    pub unreadable: Vec<String>,
    /// Parts of the region that were rewritten before the new primary's first set, as offset in the
    /// region's data and length in bytes. They were damaged, outdated or unreadable, or belong to
    /// an accepted loss.
    pub rewritten: Vec<(u64, u64)>,
    /// Time from the old primary's last heartbeat until the takeover began. It includes any time in
    /// which the backup was held up or held back.
    pub detect: Duration,
    /// For how long this backup had heard nothing of the old primary when it suspected it. Unlike
    /// `detect`, this is safe for judging a lease.
    #[doc(hidden)]
    pub unheard: Duration,
    /// Time to make the new generation durable and stop the old connections, as the manager
    /// measured it. For a takeover directly at the unit: time until the unit gave access.
    pub fence: Duration,
    /// Time to get access and read the unread sets.
    pub read: Duration,
    /// Time to make the sets that were read persistent, at the region's level.
    pub persist: Duration,
    /// Time to write the takeover set, until the first commit is possible.
    pub resume: Duration,
}

/// How far a backup was ahead of the unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ahead {
    /// Last sequence that the backup had read.
    pub read_sequence: u64,
    /// Last sequence that the unit still holds.
    pub unit_sequence: u64,
}

impl Certificate {
    /// Time from the last heartbeat until the first commit is possible.
    pub fn total(&self) -> Duration {
        self.detect + self.fence + self.read + self.persist + self.resume
    }
}

impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "generation {} took over, generation {} is fenced; last durable sequence {}, {} {} unread ({} bytes), {} torn; \
             detect {:.1?}, fence {:.1?}, read {:.1?}, persist {:.1?}, resume {:.1?}",
            self.generation,
            self.fenced_generation,
            self.last_sequence,
            self.unread_sets,
            if self.unread_sets == 1 { "set" } else { "sets" },
            self.unread_bytes,
            self.torn_sets,
            self.detect,
            self.fence,
            self.read,
            self.persist,
            self.resume,
        )?;
        if let Some((from, to)) = self.accepted_loss {
            write!(f, "; the loss of sequences {from} to {to} was accepted")?;
        }
        if let Some(ahead) = self.ahead {
            write!(
                f,
                "; the backup had read up to {}, the unit holds up to {}",
                ahead.read_sequence, ahead.unit_sequence
            )?;
        }
        for unreadable in &self.unreadable {
            write!(f, "; {unreadable}")?;
        }
        for (offset, bytes) in &self.rewritten {
            write!(f, "; {bytes} bytes at offset {offset} were rewritten")?;
        }
        Ok(())
    }
}
