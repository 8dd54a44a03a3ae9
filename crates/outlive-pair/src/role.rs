//! A member's role and metrics, for its users.

use std::fmt;
use std::time::Duration;

/// A member's current role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// Finds out whether there is a primary, and catches up with it.
    Starting,
    /// Follows the primary.
    Backup,
    /// Follows the primary, but suspects that it has failed.
    Suspecting,
    /// Fences the old primary and reads the unread sets.
    TakingOver,
    /// Serves requests.
    Primary,
    /// Finishes the requests that it accepted, before it hands over to its backup.
    HandingOver,
    /// Has ended: see [`RoleView::stopped`].
    Stopped,
    /// Keeps the pair's state in memory while its region is missing. It refuses requests and needs
    /// an operator: see [`Member::missing`](crate::Member::missing).
    Holding,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Starting => "starting",
            Self::Backup => "backup",
            Self::Suspecting => "suspecting",
            Self::TakingOver => "taking over",
            Self::Primary => "primary",
            Self::HandingOver => "handing over",
            Self::Stopped => "stopped",
            Self::Holding => "holding",
        })
    }
}

/// A member's role, with details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleView {
    /// The current role.
    pub role: Role,
    /// Advertised address of the primary, if known. On the primary this is its own address.
    pub primary: Option<String>,
    /// The region's current generation, as far as this member knows.
    pub generation: u64,
    /// Why the member has stopped. `None` while it runs, and after it left on request.
    pub stopped: Option<String>,
    /// This member's latest takeover.
    pub last_takeover: Option<Takeover>,
}

/// Measurements of a takeover: its certificate in numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Takeover {
    /// Generation of the old primary, whose access was revoked.
    pub fenced_generation: u64,
    /// Generation of the new primary.
    pub generation: u64,
    /// Sequence of the last recovered set.
    pub last_sequence: u64,
    /// Sets that the backup had not read when it took over.
    pub unread_sets: u64,
    /// Size of these sets in bytes.
    pub unread_bytes: u64,
    /// Torn sets. They were never acknowledged.
    pub torn_sets: u64,
    /// From the old primary's last heartbeat until the takeover began.
    pub detect: Duration,
    /// Time to make the new generation durable and to revoke the old primary's access.
    pub fence: Duration,
    /// Time to read the unread sets and to make them persistent.
    pub read: Duration,
    /// Time to apply these sets and to begin to serve.
    pub resume: Duration,
    /// From that heartbeat to the start of service.
    pub total: Duration,
    /// Time of the takeover, in milliseconds since 1970-01-01 UTC.
    pub unix_ms: u64,
}

/// Counters of one member since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberMetrics {
    /// Requests accepted as primary.
    pub requests: u64,
    /// Those of them that did not change the state: reads and repeated requests.
    pub reads: u64,
    /// Sets appended as primary.
    pub batches: u64,
    /// Ownership confirmations posted for reads, or for their lease.
    pub confirms: u64,
    /// Replies released.
    pub replies: u64,
    /// Requests that ended with [`CallError::OutcomeUnknown`](crate::CallError::OutcomeUnknown).
    pub outcomes_unknown: u64,
    /// Replies that are held now.
    pub held_replies: u64,
    /// Sets applied as backup.
    pub applied: u64,
    /// Snapshots saved.
    pub snapshots: u64,
    /// Takeovers carried out.
    pub takeovers: u64,
    /// Last sequence committed (primary) or applied (backup).
    pub sequence: u64,
    /// Bytes used in the region's journal.
    pub journal_used_bytes: u64,
    /// Bytes that the region's journal holds.
    pub journal_capacity_bytes: u64,
    /// Size of the last snapshot that was made or read, in bytes; 0 before the first.
    pub state_bytes: u64,
    /// Size limit of a snapshot in the region, in bytes. For a large state it includes possible
    /// growth, up to twice the state. While the state exceeds it, the pair is full: it answers
    /// reads and carries out only what makes the state smaller.
    pub max_state_bytes: u64,
}
