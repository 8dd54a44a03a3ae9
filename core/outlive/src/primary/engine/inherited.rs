//! Verifies the snapshot that a takeover has left unverified.
//!
//! No other slot may be overwritten before that. The unit sums one chunk with each heartbeat, and
//! all the rest immediately if a save waits. All of it uses the primary's own connection, so it
//! needs no manager. The answers are those of one mirror. If they do not verify, the mirrors are
//! repaired from each other, and the snapshot is verified once more.

use std::sync::mpsc::{Receiver, TryRecvError};

use outlive_fabric::{Outcome, Refusal};
use outlive_layout::SnapshotCheck;
use outlive_layout::checksum::Checksum;
use outlive_layout::survey::Patches;

use super::{Attempt, Engine};
use crate::link::LinkError;
use crate::mirror::{Checks, Trigger};
use crate::primary::bounds::SNAPSHOT_CHUNK_BYTES;
use crate::primary::connection::channel::{Op, broken};

/// See the module.
#[derive(Default)]
pub(super) struct Inherited {
    check: Option<SnapshotCheck>,
    /// Bytes whose checksums were asked for over the present connection, and have not arrived.
    pub(super) asked_bytes: u64,
    /// Closes when the repair has ended, if one was asked for.
    repair: Option<Receiver<Patches>>,
}

impl Inherited {
    fn is_waiting(&self) -> bool {
        let is_open = |repair: &Receiver<Patches>| repair.try_recv() == Err(TryRecvError::Empty);
        self.asked_bytes > 0 || self.repair.as_ref().is_some_and(is_open)
    }
}

impl Engine {
    /// Asks the unit for the checksums of the next `chunks`, unless earlier ones are in flight.
    pub(in crate::primary) fn verify_inherited(&mut self, chunks: usize) {
        if self.inherited.is_waiting() || !self.is_running() {
            return;
        }
        let begun = self.inherited.check.take();
        let Some(wanted) = self.writer.unverified() else {
            return;
        };
        let check = begun.filter(|begun| begun.seal() == wanted.seal());
        let check = self.inherited.check.insert(check.unwrap_or(wanted));
        let (address, rest) = check.rest(self.writer.geometry());
        let (offset, rest) = self.writer.map().locate(address, rest);
        self.checks().inspect(|checks| checks.set_sums_old_bytes(true));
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
        self.is_connected() && !self.inherited.is_waiting()
    }

    /// Whether the next save would overwrite a snapshot, while the newest one is not verified.
    pub(in crate::primary) fn must_verify_before_save(&self) -> bool {
        self.writer.unverified().is_some() && !self.writer.slots().iter().any(|slot| slot.is_free())
    }

    fn checks(&self) -> Option<&Checks> {
        Some(&self.channel.link.as_ref()?.mirrors.as_ref()?.checks)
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
        let (slot, sequence) = (check.seal().slot, check.seal().sequence);
        self.inherited.check = None;
        if let Some(checks) = self.checks() {
            checks.set_sums_old_bytes(false);
            if !verifies && self.inherited.repair.is_none() {
                self.inherited.repair = Some(checks.ask(Trigger::Damage));
                return Ok(());
            }
        }
        if !verifies {
            tracing::error!(
                region = self.name,
                sequence,
                "the newest snapshot is damaged; save the state to replace it"
            );
        }
        self.writer.slot_checked(slot, verifies);
        Ok(())
    }
}
