//! Options for opening a region for writing, and for saving a snapshot.

use std::time::Duration;

use crate::Level;

/// Options for opening a checkpoint region for writing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenOptions {
    /// Take over the region even if its owner is alive.
    pub take_over: bool,
    /// How to name this owner to others: an address that its clients can use, or a label.
    pub owner: String,
    /// Level of the commits. `None`: the strongest that the unit's medium offers.
    pub level: Option<Level>,
    /// Interval between writes of the heartbeat word. Zero: no heartbeats.
    pub heartbeat: Duration,
    /// Continue past corruption. The log names what is lost, and so does the certificate of a
    /// takeover.
    pub accept_loss: bool,
    /// How long to try to reach a lost unit before the primary ends with `Unreachable`. `None`: as
    /// set for the session.
    pub retry_for: Option<Duration>,
}

impl Default for OpenOptions {
    /// Heartbeats every 100 ms. A silent host is detected well below a second, and the load is
    /// negligible.
    fn default() -> Self {
        Self {
            take_over: false,
            owner: String::new(),
            level: None,
            heartbeat: Duration::from_millis(100),
            accept_loss: false,
            retry_for: None,
        }
    }
}

/// Options for saving a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SaveOptions {
    pub(super) label: String,
    pub(super) unix_ms: Option<u64>,
    pub(super) is_pinned: bool,
}

impl SaveOptions {
    /// Gives the snapshot a label of at most 256 bytes, such as `step 1200`.
    /// [`Backup::snapshots`](crate::Backup::snapshots) lists it without reading the snapshot.
    #[must_use]
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.label = label.into();
        self
    }

    /// Whether the snapshot is [pinned](crate::Primary::pin) from its commit on.
    #[must_use]
    pub fn pinned(mut self, is_pinned: bool) -> Self {
        self.is_pinned = is_pinned;
        self
    }

    /// Records this time instead of the present one, as a copy does.
    #[must_use]
    pub fn dated(mut self, unix_ms: u64) -> Self {
        self.unix_ms = Some(unix_ms);
        self
    }
}
