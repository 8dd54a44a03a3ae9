//! How a backup reads, suspects and takes over.

use std::time::Duration;

use outlive_proto::timing;

use crate::{Level, OpenOptions};

/// Which snapshots [`Backup::read_new`](crate::Backup::read_new) returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Follow {
    /// Every snapshot, as it is written. For overwrite mode, and for watching.
    #[default]
    Everything,
    /// Only a first snapshot, and one after sets were overwritten or lost. For callers that apply
    /// every update: the snapshots in between tell them nothing new.
    Updates,
}

/// How a backup behaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupOptions {
    /// Which snapshots to return.
    pub follow: Follow,
    /// How long the heartbeat word may stay unchanged before the primary is suspected. Zero:
    /// silence alone never raises a suspicion.
    ///
    /// While the owner of a mirrored region finds its network lossy, the time is at least a second.
    pub suspect_after: Duration,
    /// How often the heartbeat word is read while waiting.
    pub heartbeat: Duration,
    /// How long the primary has to reconnect after the unit came back in a new incarnation.
    pub grace: Duration,
    /// How long to retry while the unit is unreachable. `None`: as set for the session.
    pub retry_for: Option<Duration>,
    /// Prepares a takeover with these options: the backup is a standby. `None`: a takeover asks the
    /// manager.
    ///
    /// A [`takeover`](crate::Backup::takeover) with the same owner and level then needs only the
    /// unit. It takes half the time, and works while the manager is unreachable. The manager tells
    /// other clients of the new owner some milliseconds later.
    pub stand_by: Option<OpenOptions>,
    /// Most payload bytes that one [`read_new`](crate::Backup::read_new) returns. A single larger
    /// set is still returned.
    pub batch_bytes: u64,
}

impl Default for BackupOptions {
    /// Suspects after five missed heartbeats of the default 100 ms. A process that reconnects needs
    /// less.
    fn default() -> Self {
        Self {
            follow: Follow::Everything,
            suspect_after: Duration::from_millis(500),
            heartbeat: Duration::from_millis(100),
            grace: timing::RECONNECT_GRACE,
            retry_for: None,
            stand_by: None,
            batch_bytes: 64 << 20,
        }
    }
}

/// What to load, see [`Backup::load`](crate::Backup::load).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoadOptions {
    /// Only the set with this sequence: a snapshot that is still kept, or an update.
    pub sequence: Option<u64>,
    /// Only sets with a higher sequence.
    pub after: Option<u64>,
    /// The sets that the last clear hid: the last verified snapshot and its updates.
    pub cleared: bool,
}

/// Options for a takeover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TakeoverOptions {
    /// Options of the new primary. `take_over` is implied. The sets that were read are first made
    /// persistent at this `level`, too.
    pub open: OpenOptions,
    /// Continue past corruption. The certificate records what was lost.
    pub accept_loss: bool,
    /// Time from the last sign of life to the decision, for the certificate, if the caller measured
    /// it. `None`: as [`await_failure`](crate::Backup::await_failure) measured it.
    pub detect: Option<Duration>,
}

impl TakeoverOptions {
    /// Takes over as `owner`.
    pub fn owner(owner: impl Into<String>) -> Self {
        Self {
            open: OpenOptions {
                owner: owner.into(),
                ..OpenOptions::default()
            },
            ..Self::default()
        }
    }

    /// Commits at `level` from now on.
    #[must_use]
    pub fn level(mut self, level: Level) -> Self {
        self.open.level = Some(level);
        self
    }
}
