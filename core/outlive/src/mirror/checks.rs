//! The surveys that an owner's endpoint is asked for, and their outcomes for the manager.

use std::mem::take;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use outlive_fabric::Outcome;
use outlive_layout::geometry::BLOCK_BYTES;
use outlive_layout::set::SET_HEADER_BYTES;
use outlive_layout::survey::Patches;
use outlive_layout::view::{VIEW_BYTES, VIEW_OFFSETS};
use outlive_layout::{ExtentMap, RegionId, ResumePoint, SetHeader, UnitId};
use outlive_proto::v1::{CheckOutcome, CopyCheck};

use super::inspection::Trigger;
use crate::link::{FirstReads, ReadAhead};
use crate::locks::lock;

/// See the module. Shared by the endpoint, the primary, and the thread that reports to the manager.
#[derive(Default)]
pub(crate) struct Checks {
    /// Whether a survey is requested. The endpoint checks this at each poll.
    is_requested: AtomicBool,
    sums_old_bytes: AtomicBool,
    /// A survey has found a piece that no mirror has intact.
    has_lost: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    request: Option<SurveyRequest>,
    /// A survey is under way that will have an outcome for each mirror in sync.
    is_verifying: bool,
    /// Outcomes that were not reported to the manager yet, at most one for each unit.
    outcomes: Vec<CopyCheck>,
    /// For each other mirror in sync, what a new owner has read there when it connected.
    peers: Vec<(UnitId, Box<ReadAhead>)>,
    /// The head that all mirrors in sync had then, unless a survey may have repaired one since.
    common_head: Option<Vec<u8>>,
    prefetch: Option<(Prefetch, Sender<Answers>)>,
    /// The mirrors without which a new owner has begun to read.
    missing: Vec<UnitId>,
    /// One of them is being connected for a survey.
    is_dialling: bool,
}

/// What a new owner reads in one round trip, from its source and from the other mirrors in sync.
pub(crate) struct Prefetch {
    pub(crate) source: FirstReads,
    pub(crate) peers: FirstReads,
}

/// One mirror's answers to it. `None` stands for a refusal.
type Answers = Vec<Option<Outcome>>;

/// A survey that has not begun.
pub(super) struct SurveyRequest {
    pub(super) trigger: Trigger,
    pub(super) reply: Option<Sender<Patches>>,
}

/// The parts of a head that mirrors have in common. The rest of the first block is a member's own.
fn mirrored(head: &[u8]) -> [&[u8]; 2] {
    let index = |offset| usize::try_from(offset).expect("within the head");
    [
        &head[..index(VIEW_OFFSETS[0]) + VIEW_BYTES],
        &head[index(BLOCK_BYTES)..],
    ]
}

impl Checks {
    /// Asks for a survey. Before the owner writes, the answer has the patches for the mirror that
    /// it reads. Later the channel closes when the repairs are done.
    pub(crate) fn ask(&self, trigger: Trigger) -> Receiver<Patches> {
        let (reply, replied) = channel();
        let reply = Some(reply);
        lock(&self.state).request = Some(SurveyRequest { trigger, reply });
        self.is_requested.store(true, Ordering::Release);
        replied
    }

    pub(super) fn set_missing(&self, mirrors: Vec<UnitId>) {
        lock(&self.state).missing = mirrors;
    }

    pub(super) fn take_missing(&self) -> Vec<UnitId> {
        take(&mut lock(&self.state).missing)
    }

    pub(super) fn note_dialling(&self) {
        lock(&self.state).is_dialling = true;
    }

    pub(super) fn add_peer(&self, unit: UnitId, ahead: Option<Box<ReadAhead>>) {
        lock(&self.state).peers.push((unit, ahead.unwrap_or_default()));
    }

    /// Has the endpoint's next wait make these reads. The channel gets the source's answers.
    pub(crate) fn ask_for_prefetch(&self, prefetch: Prefetch) -> Receiver<Answers> {
        let (reply, replied) = channel();
        lock(&self.state).prefetch = Some((prefetch, reply));
        replied
    }

    pub(super) fn take_prefetch(&self) -> Option<(Prefetch, Sender<Answers>)> {
        lock(&self.state).prefetch.take()
    }

    pub(super) fn extend_peer(&self, unit: UnitId, asked: &FirstReads, answers: Answers) {
        if let Some((_, ahead)) = lock(&self.state).peers.iter_mut().find(|peer| peer.0 == unit) {
            ahead.extend(asked, answers);
        }
    }

    /// Notes and returns whether there are other mirrors in sync, and all have the source's `head`.
    pub(crate) fn compare_heads(&self, head: &[u8]) -> bool {
        let mut state = lock(&self.state);
        let mut heads = state.peers.iter().map(|(_, ahead)| ahead.bytes(0, head.len()));
        let is_common =
            heads.len() > 0 && heads.all(|its| its.is_some_and(|its| mirrored(its) == mirrored(head)));
        state.common_head = is_common.then(|| head.to_vec());
        is_common
    }

    pub(crate) fn has_common_head(&self) -> bool {
        lock(&self.state).common_head.is_some()
    }

    pub(super) fn take_common_head(&self) -> Option<Vec<u8>> {
        lock(&self.state).common_head.take()
    }

    /// Whether a set's header at this offset was read from each of the other mirrors in sync.
    pub(crate) fn has_headers_of_peers(&self, offset: u64) -> bool {
        let state = lock(&self.state);
        state
            .peers
            .iter()
            .all(|(_, ahead)| ahead.bytes(offset, SET_HEADER_BYTES).is_some())
    }

    /// Whether another mirror in sync may have a set where a new owner has found the journal's end.
    /// A takeover usually knows that without another round trip. Only the first call can say yes.
    pub(crate) fn peer_may_go_on(&self, region: RegionId, end: &ResumePoint, map: &ExtentMap) -> bool {
        let address = end.geometry.journal_offset(end.head);
        take(&mut lock(&self.state).peers).into_iter().any(|(_, ahead)| {
            let mut header = [0; SET_HEADER_BYTES];
            let is_read = map
                .split(address, SET_HEADER_BYTES)
                .all(|(offset, part)| ahead.read(offset, &mut header[part]));
            !is_read || SetHeader::decode_at(region, end.head, &header).is_ok()
        })
    }

    /// Requests a survey of everything, without waiting for it.
    pub(super) fn suspect_damage(&self) {
        lock(&self.state).request.get_or_insert(SurveyRequest {
            trigger: Trigger::Damage,
            reply: None,
        });
        self.is_requested.store(true, Ordering::Release);
    }

    /// The manager names a mirror in sync as damaged. It does so until it has the outcome.
    pub(super) fn reported(&self, unit: UnitId) {
        let state = lock(&self.state);
        if !state.is_verifying && state.outcomes.iter().all(|check| check.unit != unit) {
            drop(state);
            self.suspect_damage();
        }
    }

    /// Whether the checksums that the owner asks for are of bytes that an earlier owner wrote. If
    /// the mirrors differ in those, either one may be the damaged one.
    pub(super) fn sums_old_bytes(&self) -> bool {
        self.sums_old_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_sums_old_bytes(&self, is_so: bool) {
        self.sums_old_bytes.store(is_so, Ordering::Relaxed);
    }

    pub(super) fn note_loss(&self) {
        self.has_lost.store(true, Ordering::Relaxed);
    }

    pub(crate) fn take_loss(&self) -> bool {
        self.has_lost.swap(false, Ordering::Relaxed)
    }

    pub(super) fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::Acquire)
    }

    /// Whether a new owner's survey should wait for mirrors that are not connected yet.
    pub(super) fn awaits_mirrors(&self) -> bool {
        let state = lock(&self.state);
        state.is_dialling
            || state
                .request
                .as_ref()
                .is_some_and(|request| request.trigger == Trigger::Damage)
    }

    /// Takes the request, for a survey that begins now.
    pub(super) fn begin(&self) -> Option<SurveyRequest> {
        let mut state = lock(&self.state);
        self.is_requested.store(false, Ordering::Relaxed);
        state.common_head = None;
        state.is_verifying = state
            .request
            .as_ref()
            .is_some_and(|request| request.trigger == Trigger::Damage);
        state.request.take()
    }

    /// A survey and its repairs have ended.
    pub(super) fn end(&self, outcomes: impl IntoIterator<Item = (UnitId, CheckOutcome)>) {
        let mut state = lock(&self.state);
        state.is_verifying = false;
        for (unit, outcome) in outcomes {
            let known = state.outcomes.iter().position(|check| check.unit == unit);
            let known = known.map(|known| state.outcomes.swap_remove(known).outcome());
            // A repair is counted, also if the mirror was found intact afterwards.
            let outcome = match (known, outcome) {
                (Some(CheckOutcome::Repaired), CheckOutcome::Whole) => CheckOutcome::Repaired,
                _ => outcome,
            };
            state.outcomes.push(CopyCheck {
                unit: unit.to_vec(),
                outcome: outcome.into(),
            });
        }
    }

    pub(crate) fn has_outcomes(&self) -> bool {
        !lock(&self.state).outcomes.is_empty()
    }

    pub(super) fn take_outcomes(&self) -> Vec<CopyCheck> {
        take(&mut lock(&self.state).outcomes)
    }

    /// Keeps outcomes that the manager has not got, unless there are newer ones.
    pub(super) fn keep(&self, mut outcomes: Vec<CopyCheck>) {
        let mut state = lock(&self.state);
        outcomes.retain(|old| state.outcomes.iter().all(|new| new.unit != old.unit));
        state.outcomes.append(&mut outcomes);
    }
}
