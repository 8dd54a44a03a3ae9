//! Verifies the mirrors in sync, and repairs their damage from any other mirror.
//!
//! R11: a resync that cannot verify what it copies waits for such a survey, and until its repairs
//! were read back. So it never overwrites a piece that verifies with one that was damaged before.

use std::io::IoSlice;
use std::ops::Range;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use outlive_fabric::{Endpoint, FabricError, Outcome};
use outlive_layout::bugs::is_made;
use outlive_layout::checksum::Checksum;
use outlive_layout::survey::{Patches, Survey};
use outlive_proto::v1::CheckOutcome;

use super::super::checks::SurveyRequest;
use super::super::connection::{Operation, Sent};
use super::super::in_band::Wanted;
use super::super::inspection::{Inspection, Subject, Trigger};
use super::super::members::Members;
use super::super::ops::Answer;
use super::super::timeouts::{FOR_INTACT_MIRROR, LONG_SILENCE};
use super::{BLOCK, Loss, Mirrors};

/// Most bytes of one repair. Commits wait only briefly behind it.
const PATCH_BYTES: u32 = 256 << 10;
/// Pause after a survey that could not be completed.
const AFTER_FAILURE: Duration = Duration::from_secs(1);
/// Pause after a repair that a mirror has not kept. Its owner may overwrite the range meanwhile.
const AFTER_FAILED_REPAIR: Duration = Duration::from_secs(30);

/// The state of surveys and repairs.
#[derive(Default)]
pub(super) struct Repairs {
    inspection: Option<Inspection>,
    /// The repairs that follow from the last survey, until all are done.
    mirrors: Vec<Repair>,
    reply: Option<Sender<Patches>>,
    /// The mirrors that may be resynced when the repairs are done.
    cleared: Members,
    /// A mirror waits to be resynced.
    is_needed: bool,
    /// No survey begins before then.
    not_before: Option<Instant>,
    /// Since when a new owner waits for the mirrors that are not in sync.
    waits_since: Option<Instant>,
    /// A new owner has found a piece that no mirror has intact.
    found_loss: bool,
}

/// What is left to do at one mirror.
struct Repair {
    index: usize,
    patches: Patches,
    /// The checksum of the patch that is in flight.
    posted: Option<u32>,
    outcome: Option<CheckOutcome>,
}

impl Repairs {
    /// Whether a survey or its repairs are under way.
    pub(super) fn is_busy(&self) -> bool {
        self.inspection.is_some() || !self.mirrors.is_empty()
    }

    /// Whether the endpoint must be driven for a survey, also one that is about to begin.
    pub(super) fn has_work(&self) -> bool {
        self.is_busy() || self.is_needed && self.not_before.is_none_or(|time| time <= Instant::now())
    }

    /// The owner posts a write. It makes patches for the same range obsolete.
    pub(super) fn note_write(&mut self, written: Range<u64>) {
        for repair in &mut self.mirrors {
            repair.patches.remove(written.clone());
        }
        if let Some(inspection) = &mut self.inspection {
            inspection.job.note_write(written);
        }
    }

    /// The connection to a member is lost. What is known about it does not hold for the next one.
    pub(super) fn forget(&mut self, index: usize) {
        if let Some(inspection) = &mut self.inspection {
            inspection.job.forget(index);
        }
        self.cleared = self.cleared.without(Members::one(index));
        for repair in self.mirrors.iter_mut().filter(|repair| repair.index == index) {
            (repair.patches, repair.posted, repair.outcome) = (Patches::default(), None, None);
        }
    }

    /// Whether the resync of this mirror may begin now. If not, a survey prepares it.
    pub(super) fn clears(&mut self, index: usize) -> bool {
        if self.is_busy() {
            return false;
        }
        let cleared = std::mem::take(&mut self.cleared);
        self.is_needed = !cleared.contains(index) && !is_made("resync-spreads-damage");
        !self.is_needed
    }
}

impl Mirrors {
    /// Begins a survey if one is wanted, posts its reads, and then the repairs.
    pub(super) fn repair(&mut self) {
        if !self.repairs.is_busy() {
            // No mirror has waited for the last survey.
            self.repairs.cleared = Members::default();
            if !self.repairs.is_needed && !self.status.checks.is_requested() {
                return;
            }
        } else if !self.owns && self.repairs.inspection.is_none() && self.status.checks.is_requested() {
            // Nothing was written yet, so the next survey finds the same again.
            self.repairs.mirrors.clear();
        }
        if !self.repairs.is_busy() {
            self.begin_survey();
        }
        if !self.pauses_resync {
            self.serve_survey();
            self.post_patches();
        }
    }

    /// Writes the patches with which a new owner has read the lead. They must be there before
    /// anything is compared with the lead, or copied from it.
    pub(super) fn repair_lead(&mut self) -> Result<(), FabricError> {
        if std::mem::take(&mut self.repairs.found_loss) {
            // The owner has accepted the loss, or does not need the piece. It is about to clean up.
            self.status.checks.take_outcomes();
            self.status.checks.suspect_damage();
            self.repairs.not_before = Some(Instant::now() + AFTER_FAILURE);
        }
        let lead = self.lead;
        let is_left = |repair: &Repair| repair.index == lead && !repair.is_done();
        if !self.repairs.mirrors.iter().any(is_left) {
            return Ok(());
        }
        self.await_ready()?;
        while self.repairs.mirrors.iter().any(is_left) {
            self.pause(BLOCK);
            self.advance();
            self.check()?;
        }
        Ok(())
    }

    fn begin_survey(&mut self) {
        let is_early = self.repairs.not_before.is_some_and(|time| Instant::now() < time);
        let in_sync = match self.owns {
            true => self.quorum.in_sync().and(self.writing()),
            false => self.peer_indices().with(self.lead),
        };
        if self.owns && (is_early || !in_sync.contains(self.lead)) || self.awaits_mirrors() {
            return;
        }
        let is_needed = std::mem::take(&mut self.repairs.is_needed);
        let for_resync = is_needed.then_some(SurveyRequest {
            trigger: Trigger::Resync,
            reply: None,
        });
        let Some(SurveyRequest { trigger, reply }) = self.status.checks.begin().or(for_resync) else {
            return;
        };
        let others = self.connected(|_| true).without(self.late().with(self.lead));
        let others =
            (0..self.members.len()).filter(|index| others.contains(*index) && self.quorum.is_mirror(*index));
        let subject = Subject {
            region: self.region,
            len: self.len,
            most: self.max_op_bytes(),
            indices: std::iter::once(self.lead).chain(others).collect(),
            in_sync,
        };
        let wake = self.events.as_ref().and_then(|events| events.add_signal());
        match Inspection::begin(subject, trigger, wake) {
            Ok(inspection) => (self.repairs.inspection, self.repairs.reply) = (Some(inspection), reply),
            Err(error) => {
                tracing::warn!(region = %self.region, %error, "no thread to verify the mirrors");
                self.give_up_survey();
            }
        }
    }

    /// A new owner begins without a mirror that is slow or not in sync. That one may have the only
    /// intact copy of a damaged piece.
    fn awaits_mirrors(&mut self) -> bool {
        let is_missing =
            |index: usize| self.quorum.is_mirror(index) && self.members[index].connection.is_none();
        !self.owns
            && self.status.checks.awaits_mirrors()
            && (0..self.members.len()).any(is_missing)
            && self
                .repairs
                .waits_since
                .get_or_insert_with(Instant::now)
                .elapsed()
                < FOR_INTACT_MIRROR
    }

    fn give_up_survey(&mut self) {
        (self.repairs.inspection, self.repairs.reply) = (None, None);
        self.repairs.not_before = Some(Instant::now() + AFTER_FAILURE);
        self.status.checks.end([]);
    }

    fn serve_survey(&mut self) {
        let Some(inspection) = &mut self.repairs.inspection else {
            return;
        };
        match (inspection.job.next(), inspection.job.awaited()) {
            (Some(Wanted::Read(index, read)), _) => {
                self.attempt(index, |connection| connection.post(Sent::Surveyed, read))
            }
            (Some(Wanted::Done(mut survey, written)), _) => {
                for found in &mut survey.mirrors {
                    written.iter().for_each(|range| found.patches.remove(range));
                }
                self.plan_repairs(survey);
            }
            (Some(Wanted::Failed), _) => self.give_up_survey(),
            // A view leaves out a mirror in sync that is silent.
            (None, Some(index)) if !self.owns || !self.quorum.in_sync().contains(index) => {
                let is_at_stake = !self.owns && inspection.trigger == Trigger::Damage;
                let patience = if is_at_stake {
                    FOR_INTACT_MIRROR
                } else {
                    LONG_SILENCE
                };
                if self.silent(patience).contains(index) {
                    self.lose(index, &Loss::Silent("it does not answer".to_owned()));
                }
            }
            (None, _) => {}
        }
    }

    /// A member has answered a read of the survey.
    pub(super) fn surveyed(&mut self, index: usize, answer: Answer) {
        if let Some(inspection) = &mut self.repairs.inspection {
            inspection.job.answered(index, answer);
        }
    }

    fn plan_repairs(&mut self, survey: Survey) {
        let Some(inspection) = self.repairs.inspection.take() else {
            return;
        };
        let region = self.region;
        if let Some(piece) = survey.lost.first() {
            tracing::error!(%region, %piece, pieces = survey.lost.len(), "damage that no mirror can repair");
            self.status.checks.note_loss();
        }
        let (mut was_read, mut is_complete) = (Members::default(), true);
        for (index, found) in inspection.indices.iter().copied().zip(survey.mirrors) {
            let (unit, is_in_sync) = (&self.members[index].address, inspection.in_sync.contains(index));
            if found.failure.is_some() || inspection.job.is_forgotten(index) {
                tracing::warn!(%region, unit, why = found.failure, "a mirror could not be verified");
                is_complete &= !is_in_sync;
                self.repairs.not_before = Some(Instant::now() + AFTER_FAILURE);
                continue;
            }
            was_read = was_read.with(index);
            if let Some(piece) = found.damaged.first() {
                let pieces = found.damaged.len();
                tracing::warn!(%region, unit, %piece, pieces, "a mirror is damaged: repairing it from another one");
            }
            let outcome = match (&survey.lost[..], &found.damaged[..]) {
                ([_, ..], _) => Some(CheckOutcome::BeyondRepair),
                ([], [_, ..]) => Some(CheckOutcome::Repaired),
                ([], []) => (inspection.trigger == Trigger::Damage).then_some(CheckOutcome::Whole),
            };
            self.repairs.mirrors.push(Repair {
                index,
                patches: found.patches,
                posted: None,
                outcome: outcome.filter(|_| is_in_sync),
            });
        }
        // A new owner declares nothing lost that a mirror which answered a moment ago may still
        // have.
        let is_unsure =
            !self.owns && !survey.lost.is_empty() && self.repairs.mirrors.len() < inspection.indices.len();
        if self.repairs.mirrors.is_empty() || is_unsure {
            self.repairs.mirrors.clear();
            return self.give_up_survey();
        }
        if self.owns {
            self.repairs.cleared = if is_complete { was_read } else { Members::default() };
            return;
        }
        let lead = self
            .repairs
            .mirrors
            .iter()
            .find(|repair| repair.index == self.lead);
        if let (Some(reply), Some(lead)) = (self.repairs.reply.take(), lead) {
            // The owner may have given up.
            let _ = reply.send(lead.patches.clone());
        }
        if !survey.lost.is_empty() {
            // If the owner cannot go on, it tells the manager why.
            self.repairs.found_loss = true;
            let outcomes = self.repairs.mirrors.iter_mut();
            let outcomes =
                outcomes.filter_map(|repair| Some((self.quorum.unit(repair.index), repair.outcome.take()?)));
            self.status.checks.end(outcomes);
        }
    }

    /// Posts the next patch to each mirror: written, flushed and read back. R3: not before a
    /// majority and the mirror itself have recorded this owner.
    fn post_patches(&mut self) {
        let ready = self.connected(|connection| connection.is_ready);
        if self.repairs.mirrors.is_empty() || !self.owns || !self.quorum.can_settle(ready) {
            return;
        }
        let most = PATCH_BYTES.min(self.max_op_bytes());
        for at in 0..self.repairs.mirrors.len() {
            let repair = &mut self.repairs.mirrors[at];
            if repair.posted.is_some() || !ready.contains(repair.index) {
                continue;
            }
            let Some((offset, bytes)) = repair.patches.take_last(most.into()) else {
                continue;
            };
            let (index, len) = (repair.index, u32::try_from(bytes.len()).expect("one operation"));
            repair.posted = Some(Checksum::unseeded().with(&bytes).value());
            self.attempt(index, |connection| {
                connection.post(Sent::Copied, Operation::Write(offset, &[IoSlice::new(&bytes)]))?;
                if connection.persists {
                    connection.post(Sent::Copied, Operation::Persist(offset, len.into()))?;
                }
                connection.post(Sent::Patched, Operation::Checksum(offset, len))
            });
        }
        if self.repairs.mirrors.iter().all(Repair::is_done) {
            let done = self.repairs.mirrors.drain(..);
            let outcomes = done.filter_map(|repair| Some((self.quorum.unit(repair.index), repair.outcome?)));
            self.status.checks.end(outcomes);
            self.repairs.reply = None;
        }
    }

    /// A mirror has answered with the checksum of a patch.
    pub(super) fn patched(&mut self, index: usize, answer: Answer) {
        let Some(repair) = self
            .repairs
            .mirrors
            .iter_mut()
            .find(|repair| repair.index == index)
        else {
            return;
        };
        if repair
            .posted
            .take()
            .is_some_and(|sum| answer == Ok(Outcome::Checksum(sum)))
        {
            return;
        }
        (repair.patches, repair.outcome) = (Patches::default(), Some(CheckOutcome::BeyondRepair));
        self.repairs.cleared = Members::default();
        self.repairs.not_before = Some(Instant::now() + AFTER_FAILED_REPAIR);
        let why = "the unit does not keep a repair";
        tracing::error!(region = %self.region, unit = self.members[index].address, "{why}");
        // The only mirror in sync still serves what it has. A new owner has already read the
        // missing bytes.
        if self.quorum.in_sync() != Members::one(index) {
            self.lose(index, &Loss::Other(why.to_owned()));
        }
    }
}

impl Repair {
    fn is_done(&self) -> bool {
        self.patches.is_empty() && self.posted.is_none()
    }
}
