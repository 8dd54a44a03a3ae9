//! The latest takeovers, for the console. Kept in memory only, and only if there is a console.
//!
//! Up to three sources tell of one takeover, in any order. The manager knows the owners if it
//! granted the region. The new owner reports the cause and the steps. A member of a pair reports
//! the steps again, including the time to apply the unread sets.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use outlive_fabric::RegionId;
use outlive_identity::Caller;
use outlive_proto::v1::{ReportTakeoverRequest, Takeover, TakeoverCause};

use crate::access::rights::MANAGER;
use crate::label;
use crate::locks::lock;
use crate::site::parts::KnownRegion;

/// Takeovers kept in all. Each takes less than 1 KiB.
const KEPT: usize = 1000;
/// Takeovers kept of one region, so that a crash loop does not displace those of other regions.
const KEPT_PER_REGION: usize = 100;

/// One change of a region's owner.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TakeoverRecord {
    /// The region.
    pub region: RegionId,
    /// Generation of the new owner.
    pub generation: u64,
    /// When the manager first heard of it.
    pub heard: SystemTime,
    /// Address or label of the new owner.
    pub owner: String,
    /// Address or label of the previous owner; empty if unknown, or if it had closed the region.
    pub fenced_owner: String,
    /// Why the previous owner was replaced.
    pub cause: TakeoverCause,
    /// The previous owner has opened the region again, and had not been connected since the manager
    /// or the units came back. Its connection may have ended with them, so `cause` is unknown.
    pub ends_outage: bool,
    /// What the new owner measured, if it has reported.
    pub steps: Option<Takeover>,
}

#[derive(Debug, Default)]
pub(crate) struct TakeoverLog {
    is_kept: AtomicBool,
    /// The oldest first. Shared, so that a reader holds the lock only to copy pointers.
    records: Mutex<VecDeque<Arc<TakeoverRecord>>>,
}

impl TakeoverLog {
    pub(crate) fn keep(&self) {
        self.is_kept.store(true, Ordering::Relaxed);
    }

    fn is_kept(&self) -> bool {
        self.is_kept.load(Ordering::Relaxed)
    }

    pub(crate) fn newest_first(&self) -> Vec<Arc<TakeoverRecord>> {
        lock(&self.records).iter().rev().cloned().collect()
    }

    /// The manager gives a region to `owner`. Call it before the previous owner is fenced. Opening
    /// a closed region is no takeover, nor is the manager's own turn to resync mirrors.
    pub(crate) fn granted(&self, caller: &Caller, before: &KnownRegion, generation: u64, owner: &str) {
        let is_resync = before.is_owned_by_manager() || caller.name.as_str() == MANAGER;
        let Some(fenced) = before.owner.as_ref().filter(|_| !is_resync) else {
            return;
        };
        self.change(before.id, generation, |record| {
            let mut units = before.units.iter();
            let is_connected = units.any(|unit| unit.live.presence(before.id, before.generation).connected);
            record.ends_outage = fenced.label == owner && !is_connected && !has_seen_owner(before);
            record.cause = if is_connected {
                TakeoverCause::Asked
            } else if record.ends_outage {
                TakeoverCause::Unspecified
            } else {
                TakeoverCause::Lost
            };
            owner.clone_into(&mut record.owner);
            record.fenced_owner.clone_from(&fenced.label);
        });
    }

    pub(crate) fn reported_by_member(&self, region: RegionId, steps: &Takeover) {
        if label::check("a member's address", &steps.member).is_ok() {
            self.change(region, steps.generation, |record| {
                record.owner.clone_from(&steps.member);
                record.steps = Some(steps.clone());
            });
        }
    }

    pub(crate) fn reported_by_owner(&self, region: RegionId, report: ReportTakeoverRequest) {
        let cause = report.cause();
        let Some(steps) = report.takeover else { return };
        self.change(region, steps.generation, |record| {
            (record.cause, record.ends_outage) = (cause, false);
            record.fenced_owner = report.fenced_owner;
            record.owner.clone_from(&steps.member);
            record.steps.get_or_insert(steps);
        });
    }

    fn change(&self, region: RegionId, generation: u64, change: impl FnOnce(&mut TakeoverRecord)) {
        // The first owner of a region replaces no other.
        if !self.is_kept() || generation <= 1 {
            return;
        }
        let mut records = lock(&self.records);
        let own: Vec<_> = (0..records.len())
            .filter(|&at| records[at].region == region)
            .collect();
        if let Some(&at) = own.iter().find(|&&at| records[at].generation == generation) {
            return change(Arc::make_mut(&mut records[at]));
        }
        if own.len() >= KEPT_PER_REGION {
            records.remove(own[0]);
        } else if records.len() >= KEPT {
            records.pop_front();
        }
        let mut record = TakeoverRecord {
            region,
            generation,
            heard: SystemTime::now(),
            owner: String::new(),
            fenced_owner: String::new(),
            cause: TakeoverCause::Unspecified,
            ends_outage: false,
            steps: None,
        };
        change(&mut record);
        records.push_back(Arc::new(record));
    }
}

/// Whether an owner has been connected to one of the region's units since this manager attached it.
fn has_seen_owner(region: &KnownRegion) -> bool {
    region.units.iter().any(|unit| {
        unit.attached()
            .is_some_and(|it| unit.live.owner_was_seen(region.id, it.manager_generation()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const REGION: RegionId = RegionId([0; 16]);

    fn steps(generation: u64, resume_us: u64) -> Takeover {
        Takeover {
            generation,
            resume_us,
            ..Takeover::default()
        }
    }

    #[test]
    fn reports_of_one_takeover_are_merged_in_any_order() {
        let log = TakeoverLog::default();
        log.keep();
        let by_owner = |generation| ReportTakeoverRequest {
            takeover: Some(steps(generation, 1)),
            cause: TakeoverCause::Silent.into(),
            ..ReportTakeoverRequest::default()
        };
        log.reported_by_owner(REGION, by_owner(2));
        log.reported_by_member(REGION, &steps(2, 9));
        log.reported_by_member(REGION, &steps(3, 9));
        log.reported_by_owner(REGION, by_owner(3));
        let records = log.newest_first();
        let found: Vec<_> = records.iter().map(|it| (it.cause, it.steps.clone())).collect();
        assert_eq!(
            found,
            [3, 2].map(|generation| (TakeoverCause::Silent, Some(steps(generation, 9))))
        );
    }

    #[test]
    fn the_log_is_bounded_and_one_region_does_not_fill_it() {
        let log = TakeoverLog::default();
        log.reported_by_member(REGION, &steps(2, 0));
        assert!(log.newest_first().is_empty(), "there is no console");
        log.keep();
        for region in 1..=20 {
            for generation in 2..150 {
                log.reported_by_member(RegionId([region; 16]), &steps(generation, 0));
            }
            assert_eq!(
                log.newest_first().len(),
                KEPT.min(usize::from(region) * KEPT_PER_REGION)
            );
        }
    }
}
