//! Tells the operator when a mirror is lost, is back, or cannot be resynced.

use std::collections::BTreeMap;
use std::time::Instant;

use outlive_layout::{RegionId, UnitId};
use outlive_proto::events::{Change, Outage, TARGET};

use super::super::timeouts::LATE;
use super::{Loss, Mirrors};

/// What the log has said so far.
pub(super) struct Log {
    region: String,
    /// When the states were last compared, which is too much work for every poll.
    compared: Instant,
    is_lossy: bool,
    mirrors: BTreeMap<UnitId, Mirror>,
}

#[derive(Default)]
struct Mirror {
    outage: Outage,
    /// Why its last connection ended.
    why: Option<String>,
    /// A resync has failed since it was last in sync.
    has_failed: bool,
}

impl Log {
    pub(super) fn new(region: String) -> Self {
        Self {
            region,
            compared: Instant::now(),
            is_lossy: false,
            mirrors: BTreeMap::new(),
        }
    }
}

impl Mirrors {
    /// Keeps the reason for a lost connection.
    pub(super) fn log_loss(&mut self, index: usize, loss: &Loss) {
        let (Loss::Silent(why) | Loss::Other(why)) = loss else {
            return;
        };
        let mirror = self.log.mirrors.entry(self.quorum.unit(index)).or_default();
        mirror.why = Some(why.clone());
        if self.resync.as_ref().is_some_and(|resync| resync.target == index) {
            self.log_failed_resync(index, why);
        }
    }

    /// Logs only the first failure of an outage.
    pub(super) fn log_failed_resync(&mut self, index: usize, why: &str) {
        let mirror = self.log.mirrors.entry(self.quorum.unit(index)).or_default();
        if !std::mem::replace(&mut mirror.has_failed, true) {
            let (region, unit) = (&self.log.region, &self.members[index].address);
            tracing::warn!(target: TARGET, region, unit, why, "a mirror could not be resynced: trying again");
        }
    }

    pub(super) fn log_changes(&mut self, now: Instant) {
        if now - self.log.compared < LATE || !self.quorum.is_settled() {
            return;
        }
        self.log.compared = now;
        let (region, is_lossy) = (&self.log.region, self.stalls.is_lossy());
        match (std::mem::replace(&mut self.log.is_lossy, is_lossy), is_lossy) {
            (false, true) => {
                tracing::warn!(target: TARGET, region, "connections to the units keep stalling, so a silent host is awaited longer: check for packet loss and overloaded hosts")
            }
            (true, false) => {
                tracing::info!(target: TARGET, region, "connections to the units no longer stall")
            }
            _ => {}
        }
        for index in 0..self.members.len() {
            if self.quorum.is_member(index) && self.quorum.is_mirror(index) {
                self.log_mirror(index, now);
            }
        }
    }

    fn log_mirror(&mut self, index: usize, now: Instant) {
        let (member, id, in_sync) = (
            &self.members[index],
            self.quorum.unit(index),
            self.quorum.in_sync(),
        );
        let mirror = self.log.mirrors.entry(id).or_default();
        let Some(change) = mirror.outage.observe(in_sync.contains(index), now) else {
            return;
        };
        let (region, copies) = (&self.log.region, in_sync.count());
        let unit = match member.address.as_str() {
            "" => RegionId(id).to_string(),
            address => address.to_owned(),
        };
        match change {
            Change::Began { unlogged } => {
                let why = match (&member.connection, member.late_since) {
                    (None, _) => mirror.why.as_deref().unwrap_or("it cannot be reached"),
                    (_, Some(_)) => "it does not answer in time",
                    (_, None) => "it needs a resync",
                };
                tracing::warn!(target: TARGET, region, unit, why, copies, unlogged, "a mirror is out of sync");
            }
            Change::Ended { after } => {
                (mirror.why, mirror.has_failed) = (None, false);
                tracing::info!(target: TARGET, region, unit, copies, "a mirror is back in sync after {after:.1?}");
            }
        }
    }
}
