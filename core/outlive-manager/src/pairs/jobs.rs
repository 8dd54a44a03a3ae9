//! Members that may end without an operator's order, as a batch job with a heap does.

use outlive_proto::v1::Condition;

use super::{Member, Pair};

impl Member {
    pub(super) fn is_job(&self) -> bool {
        self.says(Condition::Job)
    }
}

impl Pair {
    /// Whether all members have ended, and none of them is missed.
    pub(super) fn is_over(&self) -> bool {
        let are_jobs = !self.members.is_empty() && self.members.iter().all(Member::is_job);
        are_jobs && self.living().next().is_none() || self.has_finished()
    }

    /// Whether all members have ended, after an owner that needed no successor.
    pub(super) fn has_finished(&self) -> bool {
        if self.living().next().is_some() {
            return false;
        }
        let owner = self.last_primary.known_conditions();
        let is_done = owner.contains(&Condition::Finished) || owner.contains(&Condition::Job);
        let last = self.members.iter().max_by_key(|member| member.heard);
        last.is_some_and(|last| {
            let has_left = last.has_stopped && last.status.why.is_empty();
            // A standby cannot tell whether the owner that closed the region had failed.
            let was_never_served = self.last_primary.id.is_empty();
            was_never_served && last.says(Condition::Finished) || is_done && (has_left || last.is_job())
        })
    }
}
