//! Saves from memory that its owner could change while it is sent.
//!
//! The unit's checksum of a chunk only shows that the chunk arrived as it was read. Chunks that
//! were read before and after a change would verify together. So all are summed again after the
//! last one was sent, and the seal waits for that.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;

use super::payload::{CHANGED, Payload};
use super::state::State;
use crate::Result;
use crate::primary::commit::{Commit, Pending};
use crate::primary::shared::PrimaryShared;
use crate::primary::wait::target::Target;
use crate::primary::{Primary, SaveOptions};

/// The last step of a [lent save](Primary::save_lent). Dropping it withdraws the save.
#[must_use = "the save is committed only after `decide`"]
pub struct Approval {
    shared: Arc<PrimaryShared>,
    /// Number of the save within this primary.
    number: u64,
    /// The same memory, without checksums. `None` once it was compared.
    again: Option<State>,
}

impl Primary {
    /// Like [`save_with`](Self::save_with), for memory that could change meanwhile, such as a
    /// mapped file or another language's array. The snapshot is committed only after
    /// [`Approval::decide`], which any thread may call.
    ///
    /// # Errors
    /// As for [`save_with`](Self::save_with).
    pub fn save_lent(
        &self,
        parts: impl IntoIterator<Item = Bytes>,
        options: &SaveOptions,
    ) -> Result<(Commit, Approval)> {
        let began = Instant::now();
        let state = State::new(parts).lent();
        let (length, again) = (state.len() as u64, state.unsummed());
        let begun = self.begin_snapshot(length, Payload::Whole(state), options)?;
        let commit = Commit {
            pending: Pending::new(&self.shared, Target::Snapshot(begun.number)),
            sequence: begun.sequence,
            bytes: length,
            began,
            snapshot: Some(begun.ending.for_commit()),
        };
        let approval = Approval {
            shared: Arc::clone(&self.shared),
            number: begun.number,
            again: Some(again),
        };
        Ok((commit, approval))
    }
}

impl Approval {
    /// Waits until all bytes are sent, and checks that the memory still holds them. Then asks
    /// `objection`, which returns a reason if the save must not be committed. The commit fails with
    /// [`Error::Withdrawn`](crate::Error::Withdrawn) after a change or an objection.
    ///
    /// A change that only concerns bytes which were not read yet is not noticed: the snapshot then
    /// is the memory as it was at the end. `objection` can know better.
    pub fn decide(mut self, objection: impl FnOnce() -> Option<String>) {
        let number = self.number;
        let sent = self.shared.wait_until(None, |engine| engine.sent_sums(number));
        let (Some(Some(sums)), Some(again)) = (sent, self.again.take()) else {
            return;
        };
        let is_same = (0..)
            .zip(sums)
            .all(|(chunk, sum)| again.sum(chunk).value() == sum);
        drop(again);
        let refusal = match is_same {
            true => objection(),
            false => Some(CHANGED.to_owned()),
        };
        match refusal {
            Some(reason) => _ = self.shared.lock().withdraw_snapshot(number, &reason),
            None => self.shared.lock().approve_snapshot(number),
        }
    }
}

impl Drop for Approval {
    fn drop(&mut self) {
        self.shared.lock().withdraw_unapproved(self.number);
        self.shared.announce();
    }
}
