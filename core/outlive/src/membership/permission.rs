//! Decides whether a standby may take over. It knows no clock or socket.
//!
//! The last orders hold until a manager gives others. Only a process that may have missed a pause
//! waits for an answer, and only for a bounded time, because the manager may have died with the
//! primary.

use std::time::{Duration, Instant};

use crate::membership::MemberOrders;

/// How long a new process waits for its first orders.
const FIRST_ANSWER: Duration = Duration::from_secs(2);
/// A standby that has heard neither a unit nor a manager for so long may have been cut off.
const CUT_OFF: Duration = Duration::from_secs(2);
/// How long it then waits for the manager, whose connection recovers apart from the unit's.
const ANSWER_AFTER_CUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Permission {
    pub(super) orders: MemberOrders,
    answered: Option<Instant>,
    /// Until then the process waits for an answer.
    doubts_until: Option<Instant>,
}

impl Permission {
    /// Goes by a stored pause count until a manager answers.
    pub(super) fn recall_pause(&mut self, count: u64) {
        if count > self.orders.pause_count() {
            self.orders = MemberOrders::with_pause_count(count);
        }
    }

    pub(super) fn answer(&mut self, orders: MemberOrders, now: Instant) {
        (self.orders, self.answered, self.doubts_until) = (orders, Some(now), None);
    }

    /// The standby has read its region, after it could not for the time `gap`.
    pub(super) fn follow(&mut self, gap: Duration, now: Instant) {
        if gap >= CUT_OFF && self.answered.is_none_or(|at| now >= at + CUT_OFF) {
            self.doubts_until = Some(now + ANSWER_AFTER_CUT);
        }
    }

    /// How long an answer is still worth waiting for. The first call begins the wait for the first
    /// orders.
    pub(super) fn doubt(&mut self, now: Instant) -> Duration {
        if self.answered.is_none() {
            self.doubts_until.get_or_insert(now + FIRST_ANSWER);
        }
        self.doubts_until
            .map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }

    pub(super) fn allows(&mut self, suspected_for: Duration, now: Instant) -> bool {
        self.doubt(now).is_zero() && !self.orders.stay_back && suspected_for >= self.orders.takeover_delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT_ONCE: Duration = Duration::ZERO;

    fn answered(orders: MemberOrders) -> (Permission, Instant) {
        let (mut permission, now) = (Permission::default(), Instant::now());
        permission.answer(orders, now);
        (permission, now)
    }

    #[test]
    fn a_new_process_waits_for_orders_but_not_for_ever() {
        let (mut permission, start) = (Permission::default(), Instant::now());
        assert!(!permission.allows(AT_ONCE, start));
        assert!(permission.allows(AT_ONCE, start + FIRST_ANSWER));
    }

    #[test]
    fn a_pause_holds_until_a_manager_ends_it() {
        let (mut permission, start) = (Permission::default(), Instant::now());
        permission.recall_pause(1);
        let later = start + permission.doubt(start);
        assert!(!permission.allows(AT_ONCE, later));
        permission.answer(MemberOrders::with_pause_count(2), later);
        permission.recall_pause(1);
        assert!(permission.allows(AT_ONCE, later));
    }

    #[test]
    fn a_fitter_standby_comes_first() {
        let mut orders = MemberOrders::default();
        orders.takeover_delay = Duration::from_secs(1);
        let (mut permission, now) = answered(orders);
        assert!(!permission.allows(AT_ONCE, now));
        assert!(permission.allows(Duration::from_secs(1), now));
    }

    #[test]
    fn only_a_standby_that_was_cut_off_waits_for_the_manager_and_not_for_ever() {
        let (mut permission, start) = answered(MemberOrders::default());
        permission.follow(CUT_OFF, start);
        assert!(permission.allows(AT_ONCE, start), "it has heard the manager");
        let back = start + 2 * CUT_OFF;
        permission.follow(CUT_OFF / 2, back);
        assert!(permission.allows(AT_ONCE, back), "it has heard a unit");
        permission.follow(CUT_OFF, back);
        permission.follow(Duration::ZERO, back + CUT_OFF);
        assert!(!permission.allows(AT_ONCE, back + CUT_OFF));
        assert!(permission.allows(AT_ONCE, back + ANSWER_AFTER_CUT));
    }
}
