//! Configuration of a pair.

use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use outlive::timing;
use outlive::{Level, RegionSpec};
use thiserror::Error;

/// The environment variable for [`PairConfig::accept_replay`].
pub(crate) const ACCEPT_REPLAY: &str = "OUTLIVE_ACCEPT_REPLAY";

/// Configuration of one member. Both members of a pair get the same values, except for `advertise`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PairConfig {
    /// Name of the pair and of its region.
    pub pair: String,
    /// How to create the region if it does not exist. With `None` it must exist.
    pub region: Option<RegionSpec>,
    /// The size up to which the region grows with the state. `None`: as far as its units have room.
    pub max_size: Option<u64>,
    /// Address at which clients reach this member. The other member and clients are told it.
    pub advertise: String,
    /// Durability level that a commit must reach. `None`: the strongest that the unit's medium
    /// offers.
    pub level: Option<Level>,
    /// Interval of the primary's heartbeats. A broken connection is noticed immediately. This
    /// interval bounds how long the loss of a silent host goes unnoticed.
    pub heartbeat: Duration,
    /// Time without a heartbeat after which the backup takes over. It counts only while the
    /// backup's own reads succeed.
    pub suspect_after: Duration,
    /// How often a backup reads new sets. While there are none, or only few in a mirrored region,
    /// it [polls less often](outlive::Backup::next_pause), down to every 100 ms. Sets that it has
    /// not read when the primary fails are read by the takeover.
    pub follow_every: Duration,
    /// As primary, answer reads from memory during a short lease, and not after a round trip to the
    /// units. A takeover then takes 45 ms longer, and a read can be stale if this host is paused
    /// together with its clock. The region records the choice, so members may differ. It has no
    /// effect below format level 4.
    pub leased_reads: bool,
    /// How long a backup waits for the primary to reconnect after the unit itself was restarted.
    pub restart_grace: Duration,
    /// Bounds on remembered replies.
    pub replies: ReplyBounds,
    /// Bounds on requests in progress.
    pub flow: FlowBounds,
    /// Admits *long* requests, which exceed [`FlowBounds::batch_bytes`], up to this size. Each gets
    /// a set of its own, and only one is queued at a time. The default of 0 admits none.
    #[doc(hidden)]
    pub long_request_bytes: usize,
    /// Share of the journal at which a snapshot is saved: above 0, at most 0.9.
    pub snapshot_at: f64,
    /// When a pair that keeps failing stops.
    pub crash_loop: CrashLoop,
    /// File in which this member records the region that it belongs to. After a restart it then
    /// neither mistakes another region for its own nor creates a new one. The pair's members on one
    /// host may share the file. `None`: the member uses any region that has the pair's name.
    pub remember_in: Option<PathBuf>,
    /// Set by an operator: the member uses the region that has the pair's name now, or creates it,
    /// even if it or other members belong to another region.
    pub rehome: bool,
    /// Set by an operator, to the number that a diverged member has named when it stopped. The
    /// member then serves from its own replay of that journal, and of no later one. The default
    /// comes from the environment variable `OUTLIVE_ACCEPT_REPLAY`.
    pub accept_replay: Option<u64>,
    /// What `outlive status` calls this member.
    #[doc(hidden)]
    pub kind: outlive::status::MemberKind,
    /// The settings on which this member's clients depend, for `outlive status`.
    #[doc(hidden)]
    pub clients: Option<outlive::status::ClientAccess>,
    /// When the certificate that this member shows to clients is valid.
    #[doc(hidden)]
    pub certificate_validity: Option<Range<SystemTime>>,
}

impl PairConfig {
    /// The defaults, for a pair whose region exists or is created with `region`.
    pub fn new(pair: impl Into<String>, advertise: impl Into<String>, region: Option<RegionSpec>) -> Self {
        Self {
            pair: pair.into(),
            region,
            max_size: None,
            advertise: advertise.into(),
            level: None,
            heartbeat: timing::HEARTBEAT,
            suspect_after: timing::SUSPECT_AFTER,
            follow_every: Duration::from_millis(5),
            leased_reads: false,
            restart_grace: timing::RECONNECT_GRACE,
            replies: ReplyBounds::default(),
            flow: FlowBounds::default(),
            long_request_bytes: 0,
            snapshot_at: 0.5,
            crash_loop: CrashLoop::default(),
            remember_in: None,
            rehome: false,
            accept_replay: std::env::var(ACCEPT_REPLAY)
                .ok()
                .and_then(|number| number.parse().ok()),
            kind: outlive::status::MemberKind::Service,
            clients: None,
            certificate_validity: None,
        }
    }

    /// Checks that the values are consistent.
    ///
    /// # Errors
    /// [`ConfigError`] names the value that is not.
    pub fn check(&self) -> Result<(), ConfigError> {
        let refuse = |why: &str| Err(ConfigError(why.to_owned()));
        if self.pair.is_empty() {
            return refuse("the pair's name is empty");
        }
        if self.advertise.is_empty() {
            return refuse("the advertised address is empty: the other member could not name this one");
        }
        if self.heartbeat.is_zero() || self.follow_every.is_zero() {
            return refuse("heartbeat and follow_every must be longer than nothing");
        }
        if self.suspect_after < self.heartbeat * 3 {
            return refuse("suspect_after must be at least three heartbeats, or one late one is a takeover");
        }
        if !(self.snapshot_at > 0.0 && self.snapshot_at <= 0.9) {
            return refuse("snapshot_at must be above 0 and at most 0.9");
        }
        if self.replies.sessions == 0 || self.replies.replies_per_session == 0 || self.replies.bytes == 0 {
            return refuse("the bounds on remembered replies must be at least 1");
        }
        if self.flow.queued_requests == 0 || self.flow.batch_requests == 0 || self.flow.batches_in_flight == 0
        {
            return refuse("the bounds on requests under way must be at least 1");
        }
        if self.crash_loop.takeovers == 0 {
            return refuse("crash_loop.takeovers must be at least 1");
        }
        Ok(())
    }
}

/// Bounds on the replies that are remembered for clients that repeat a request. They are part of
/// the replicated state: both members of a pair must use the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyBounds {
    /// Client sessions. Opening one more evicts the session that was idle longest.
    pub sessions: usize,
    /// Latest replies remembered per session. A client may have as many requests in progress.
    pub replies_per_session: usize,
    /// Bytes of all remembered replies. Above this bound, the sessions that were idle longest are
    /// evicted.
    pub bytes: usize,
}

impl Default for ReplyBounds {
    /// 10,000 sessions, 64 replies each, 16 MiB in all.
    fn default() -> Self {
        Self {
            sessions: 10_000,
            replies_per_session: 64,
            bytes: 16 << 20,
        }
    }
}

/// Bounds on requests in progress. They limit memory and the delay of replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlowBounds {
    /// Requests that wait to be batched. Further callers wait.
    pub queued_requests: usize,
    /// Requests in one set.
    pub batch_requests: usize,
    /// Bytes of requests in one set. This is also the limit for a single request.
    pub batch_bytes: usize,
    /// Sets that are appended and not yet committed.
    pub batches_in_flight: usize,
}

impl Default for FlowBounds {
    /// 4096 requests queued; 1024 requests or 1 MiB a set; 8 sets in flight.
    fn default() -> Self {
        Self {
            queued_requests: 4096,
            batch_requests: 1024,
            batch_bytes: 1 << 20,
            batches_in_flight: 8,
        }
    }
}

/// Stops a pair that keeps crashing. If `takeovers` unclean takeovers (the previous primary had not
/// closed) happen within `window`, the pair stops with a message. The times are part of the
/// replicated state, so they survive a member's crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrashLoop {
    /// Limit of unclean takeovers.
    pub takeovers: u32,
    /// The time in which they are counted.
    pub window: Duration,
}

impl Default for CrashLoop {
    /// 10 in one minute.
    fn default() -> Self {
        Self {
            takeovers: 10,
            window: Duration::from_secs(60),
        }
    }
}

/// A configuration that cannot work.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("the pair's configuration is not usable: {0}")]
pub struct ConfigError(pub String);
