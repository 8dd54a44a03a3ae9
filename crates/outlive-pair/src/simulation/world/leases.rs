//! Leased reads, with clocks of different rates and primaries that learn late of their fence.

use std::time::Duration;

use super::*;

/// The most thousandths that one clock may gain on another.
const MOST_DRIFT: u64 = 250;

impl World {
    pub(super) fn plan_drifts(&mut self) {
        for drift in &mut self.drifts {
            drift.0 = [0, MOST_DRIFT, self.random.between(0, MOST_DRIFT)][self.random.index(3)];
        }
    }

    pub(super) fn mono_us(&self, member: usize) -> u64 {
        let (gain, jumped_us) = self.drifts[member];
        self.now_us + self.now_us * gain / 1000 + jumped_us
    }

    pub(super) fn lease_clock(&self, member: usize) -> Duration {
        Duration::from_micros(self.mono_us(member))
    }

    /// Answers these reads if a lease covers them. Returns those that need a confirmation, which
    /// are none for a renewal.
    pub(super) fn read_leased(&mut self, life: Life, answers: Vec<Answer>) -> Option<Vec<Answer>> {
        let (now, member) = (self.lease_clock(life.0), &mut self.members[life.0]);
        let is_leased = member.node.as_ref()?.replica().is_leased();
        let Link::Primary(tenure) = &mut member.link else {
            return None;
        };
        if !(is_leased && tenure.lease.covers_reads(now)) {
            return Some(answers);
        }
        let (free, is_due) = (tenure.output.hold_leased(answers), tenure.lease.is_due(now));
        self.summary.leased_reads += free.len() as u64;
        self.summary.leased_reads_after_fence += u64::from(tenure.is_fenced && !free.is_empty());
        self.release(life, free);
        is_due.then(Vec::new)
    }

    /// The time until a rest ends, by the world's clock.
    pub(super) fn rest_us(&mut self, life: Life, ms: u64) -> u64 {
        let role = self.members[life.0].node.as_ref().map(Node::role);
        if self.bug == Bug::LeaseNotAwaited && role == Some(Role::TakingOver) {
            self.drifts[life.0].1 += ms * 1000;
            return 0;
        }
        (ms * 1_000_000).div_ceil(1000 + self.drifts[life.0].0)
    }
}
