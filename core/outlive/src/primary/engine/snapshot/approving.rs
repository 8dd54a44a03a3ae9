//! How a caller approves or withdraws a snapshot before it is sealed.

use super::Engine;
use super::run::Phase;

impl Engine {
    /// The checksums of the chunks of the snapshot `number`, once the unit has confirmed all. The
    /// inner `None` means that the save has ended.
    pub(in crate::primary) fn sent_sums(&mut self, number: u64) -> Option<Option<Vec<u32>>> {
        let has_ended = self.ended.is_some();
        let Some(run) = self.stream(number).filter(|_| !has_ended) else {
            return Some(None);
        };
        let sums = (0..run.payload.chunks()).map(|chunk| run.payload.sum(chunk).value());
        run.is_sent().then(|| Some(sums.collect()))
    }

    /// Lets the snapshot `number` be sealed.
    pub(in crate::primary) fn approve_snapshot(&mut self, number: u64) {
        if let Some(run) = self.stream(number) {
            run.awaits_approval = false;
        }
        self.turn();
    }

    /// Withdraws the snapshot `number` if it still awaits its approval.
    pub(in crate::primary) fn withdraw_unapproved(&mut self, number: u64) {
        if self.stream(number).is_some_and(|run| run.awaits_approval) {
            self.withdraw_snapshot(number, "it was not approved");
        }
    }

    /// Withdraws whichever snapshot is under way. Its outcome no longer concerns a close.
    pub(in crate::primary) fn withdraw_current_snapshot(&mut self, reason: &str) {
        self.saves.last = Default::default();
        self.withdraw_snapshot(self.saves.begun, reason);
    }

    /// Withdraws the snapshot `number`. Returns false if that is too late.
    pub(in crate::primary) fn withdraw_snapshot(&mut self, number: u64, reason: &str) -> bool {
        let run = self.stream(number);
        let Some(run) = run.filter(|run| matches!(run.phase, Phase::Invalidate | Phase::Payload)) else {
            return false;
        };
        run.withdraw(reason);
        self.turn();
        // With nothing in flight the save has ended without a completion, which wakes no waiter.
        self.wake_decided();
        true
    }
}
