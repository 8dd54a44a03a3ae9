//! What Outlive's servers print with `--json`.

use serde::Deserialize;

/// One line of a server's output.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// A unit or a manager serves.
    Ready,
    /// A manager has become a standby.
    StandingBy,
    /// A member of a pair listens for clients.
    Listening {
        /// The address for clients.
        address: String,
    },
    /// A member of a pair has another role.
    Role {
        /// Such as `primary` or `backup`.
        role: String,
        /// The generation in which it has the role.
        #[serde(default)]
        generation: u64,
        /// Why it has stopped, if it has.
        stopped: Option<String>,
        /// The member's last takeover.
        takeover: Option<TakeoverFigures>,
    },
}

/// The duration of a takeover's steps, from the member's own certificate.
#[derive(Clone, Debug, Default, Deserialize)]
#[allow(missing_docs, reason = "the fields of `outlive::Certificate`")]
pub struct TakeoverFigures {
    pub generation: u64,
    /// Detection time as the member knows it: a broken connection is noticed immediately, whenever
    /// the process died.
    pub detect_us: u64,
    pub fence_us: u64,
    pub read_us: u64,
    pub resume_us: u64,
    pub unread_sets: u64,
    pub unread_bytes: u64,
}
