//! Verifies the snapshot that a takeover has left unverified.
//!
//! No other slot may be overwritten before that. The unit sums one chunk with each heartbeat, and
//! the rest at once if a save waits. All of it uses the primary's own connection, so it needs no
//! manager.

use outlive_fabric::{Outcome, Refusal};
use outlive_layout::SnapshotCheck;
use outlive_layout::checksum::Checksum;

use super::{Attempt, Engine};
use crate::link::LinkError;
use crate::primary::bounds::SNAPSHOT_CHUNK_BYTES;
use crate::primary::channel::{Op, broken};

/// See the module.
#[derive(Default)]
pub(super) struct Inherited {
    check: Option<SnapshotCheck>,
    /// Bytes whose checksums were asked for over the present connection, and have not arrived.
    pub(super) asked_bytes: u64,
}

impl Engine {
    /// Asks the unit for the checksums of the next `chunks`, unless earlier ones are in flight.
    pub(in crate::primary) fn verify_inherited(&mut self, chunks: usize) {
        if self.inherited.asked_bytes > 0 || self.paused {
            return;
        }
        let begun = self.inherited.check.take();
        let Some(wanted) = self.writer.unverified() else {
            return;
        };
        let check = begun.filter(|begun| begun.seal() == wanted.seal());
        let check = self.inherited.check.insert(check.unwrap_or(wanted));
        let (offset, rest) = check.rest(self.writer.geometry());
        self.attempt(|engine| {
            for at in (0..rest).step_by(SNAPSHOT_CHUNK_BYTES).take(chunks) {
                let len = u32::try_from((rest - at).min(SNAPSHOT_CHUNK_BYTES as u64)).expect("a chunk");
                engine.channel.checksum(offset + at, len, Op::Inherited { len })?;
                engine.inherited.asked_bytes += u64::from(len);
            }
            Ok(())
        });
    }

    /// Whether [`verify_inherited`](Self::verify_inherited) can ask for more.
    pub(in crate::primary) fn can_verify_inherited(&self) -> bool {
        self.is_connected() && self.inherited.asked_bytes == 0
    }

    /// Handles the unit's answer about the next `len` bytes.
    pub(super) fn inherited_summed(&mut self, len: u32, answer: Result<Outcome, Refusal>) -> Attempt {
        self.inherited.asked_bytes -= u64::from(len);
        let Some(check) = &mut self.inherited.check else {
            return Ok(());
        };
        let verdict = match answer {
            Ok(Outcome::Checksum(sum)) => {
                check.add(&Checksum::from_value(sum), len);
                check.verifies()
            }
            Ok(_) => return Err(broken("a completion of another kind")),
            Err(Refusal::Unreadable(_)) => Some(false),
            Err(refusal) => return Err(LinkError::Refused(refusal)),
        };
        let Some(verifies) = verdict else {
            return Ok(());
        };
        if !verifies {
            tracing::error!(
                region = self.name,
                sequence = check.seal().sequence,
                "the newest snapshot is damaged; save the state to replace it"
            );
        }
        self.writer.slot_checked(check.seal().slot, verifies);
        self.inherited.check = None;
        Ok(())
    }
}
