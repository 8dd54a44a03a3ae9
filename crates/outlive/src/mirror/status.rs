//! What an owner knows of its mirrors, for receipts, for its thread, and for the manager.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use outlive_layout::UnitId;
use outlive_proto::v1;

use super::arrival::News;
use super::checks::Checks;
use super::in_flight::InFlight;

/// How often the manager is asked for the members that are missing.
const TEND_EVERY: Duration = Duration::from_secs(1);
/// How often the manager is told without a reason: another one may be at work since, or have news.
const TELL_AGAIN: Duration = Duration::from_secs(3);

/// What a member does for the owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// Has every committed set, or votes.
    InSync,
    /// Gets new sets, and this much of the rest, in percent.
    Mending(u32),
    Away,
}

/// See the module. Shared by the connection, the primary, and the thread that tends the mirrors.
pub(crate) struct MirrorStatus {
    /// Mirrors that have every committed set.
    copies: AtomicU32,
    /// Mirrors that must have a set before it is committed.
    least_copies: AtomicU32,
    is_busy: AtomicBool,
    is_cut_off: AtomicBool,
    /// What the owner has found, until it begins to write.
    in_flight: Mutex<Option<InFlight>>,
    commits_persist: AtomicBool,
    /// Changes with the state of any member.
    change: AtomicU64,
    members: Mutex<Vec<(UnitId, MemberState)>>,
    tending: Mutex<Tending>,
    /// Held during a call to the manager, so that the newest report arrives last.
    call: Mutex<()>,
    /// Tells the connection about members.
    pub(super) news: Sender<News>,
    pub(crate) checks: Checks,
}

struct Tending {
    is_running: bool,
    /// When that was done last. At first, members that are slow to answer get time to do so.
    last: Instant,
    /// The state that the manager was told last.
    told: Vec<(UnitId, MemberState)>,
    /// The least number of copies that it was told. Whoever changes that number waits for it.
    told_least: u32,
    /// Whether the manager may ever have been told that a member lacks something.
    has_told_lack: bool,
}

impl MirrorStatus {
    pub(super) fn new(news: Sender<News>) -> Self {
        Self {
            copies: AtomicU32::new(0),
            least_copies: AtomicU32::new(1),
            is_busy: AtomicBool::new(false),
            is_cut_off: AtomicBool::new(false),
            in_flight: Mutex::default(),
            commits_persist: AtomicBool::new(true),
            change: AtomicU64::new(u64::MAX),
            members: Mutex::default(),
            tending: Mutex::new(Tending {
                is_running: false,
                last: Instant::now(),
                told: Vec::new(),
                told_least: 0,
                has_told_lack: false,
            }),
            call: Mutex::default(),
            news,
            checks: Checks::default(),
        }
    }

    /// On how many units a committed set is.
    pub(crate) fn copies(&self) -> u32 {
        self.copies.load(Ordering::Relaxed)
    }

    /// Whether a mirror is being verified or mended, or a view is not settled yet: then the
    /// connection must be driven.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy.load(Ordering::Relaxed)
    }

    pub(super) fn least_copies(&self) -> u32 {
        self.least_copies.load(Ordering::Relaxed)
    }

    /// Takes the least number of copies from what the manager says about the region.
    pub(super) fn follow(&self, region: Option<&v1::Region>) {
        if let Some(region) = region {
            self.least_copies
                .store(region.min_copies.max(1), Ordering::Relaxed);
        }
    }

    /// Whether the region forbids commits on as few copies as are in sync.
    pub(crate) fn lacks_copies(&self) -> bool {
        let least = self.least_copies();
        least > 1 && self.copies() < least
    }

    /// Whether the owner hears too few members to go on without those that are silent.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::Relaxed)
    }

    pub(super) fn set_cut_off(&self, is_cut_off: bool) {
        self.is_cut_off.store(is_cut_off, Ordering::Relaxed);
    }

    pub(crate) fn set_in_flight(&self, in_flight: InFlight) {
        *self.in_flight.lock().unwrap_or_else(PoisonError::into_inner) = Some(in_flight);
    }

    pub(super) fn take_in_flight(&self) -> Option<InFlight> {
        self.in_flight
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }

    /// Whether the owner's commits are persistent.
    pub(super) fn commits_persist(&self) -> bool {
        self.commits_persist.load(Ordering::Relaxed)
    }

    pub(crate) fn set_commits_persist(&self, persist: bool) {
        self.commits_persist.store(persist, Ordering::Relaxed);
    }

    /// `change` differs whenever the state of a member does.
    pub(super) fn set(
        &self,
        copies: u32,
        is_busy: bool,
        change: u64,
        members: impl FnOnce() -> Vec<(UnitId, MemberState)>,
    ) {
        if self.change.swap(change, Ordering::Relaxed) == change {
            return;
        }
        self.copies.store(copies, Ordering::Relaxed);
        self.is_busy.store(is_busy, Ordering::Relaxed);
        *self.members() = members();
    }

    pub(super) fn members(&self) -> MutexGuard<'_, Vec<(UnitId, MemberState)>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the manager should be told, or asked for members, now. If so, the answer is no until
    /// that is [done](Self::tell) or [given up](Self::end_tending).
    pub(crate) fn begin_tending(&self) -> bool {
        let members = self.members().clone();
        let mut tending = self.tending();
        let is_news = members != tending.told
            || self.least_copies() != tending.told_least
            || self.checks.has_outcomes()
            || tending.last.elapsed() >= TELL_AGAIN;
        let is_due = tending.last.elapsed() >= TEND_EVERY;
        // With an even number of members the manager is changing them, and waits for the owner.
        let is_calm = are_whole(&members) && members.len() % 2 == 1 && !is_news;
        if members.is_empty() || tending.is_running || !is_due || is_calm {
            return false;
        }
        tending.is_running = true;
        true
    }

    /// Whether the manager would stay wrong about a member if the owner left now: it does not know
    /// that one lacks something, or that one has caught up or was repaired.
    pub(crate) fn owes_report(&self) -> bool {
        let members = self.members();
        let tending = self.tending();
        let is_sure = *members == tending.told && !tending.is_running;
        !is_sure && (tending.has_told_lack || !are_whole(&members)) || self.checks.has_outcomes()
    }

    /// Gives the present state of the members and the least number of copies to `call`, which
    /// returns whether the manager got them.
    pub(super) fn tell(&self, call: impl FnOnce(&[(UnitId, MemberState)], u32) -> bool) {
        let _call = self.call.lock().unwrap_or_else(PoisonError::into_inner);
        let members = self.members().clone();
        self.tending().has_told_lack |= !are_whole(&members);
        let least = self.least_copies();
        let told = if call(&members, least) {
            members
        } else {
            Vec::new()
        };
        self.tending().told = told;
        self.tending().told_least = least;
        self.end_tending();
    }

    /// The manager is told something that the owner must correct before it leaves.
    pub(super) fn note_told_lack(&self) {
        self.tending().has_told_lack = true;
    }

    pub(crate) fn end_tending(&self) {
        let mut tending = self.tending();
        tending.is_running = false;
        tending.last = Instant::now();
    }

    fn tending(&self) -> MutexGuard<'_, Tending> {
        self.tending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn are_whole(members: &[(UnitId, MemberState)]) -> bool {
    members.iter().all(|(_, state)| *state == MemberState::InSync)
}

#[cfg(test)]
mod tests {
    use super::MemberState::{Away, InSync};
    use super::*;

    #[test]
    fn an_owner_that_leaves_reports_a_loss_and_its_end_but_not_that_nothing_happened() {
        let status = MirrorStatus::new(std::sync::mpsc::channel().0);
        let set = |change, state| status.set(1, false, change, || vec![([1; 16], state)]);
        set(1, InSync);
        assert!(!status.owes_report());
        set(2, Away);
        assert!(status.owes_report());
        status.tell(|_, _| true);
        assert!(!status.owes_report());
        set(3, InSync);
        assert!(status.owes_report());
        status.tell(|_, _| false);
        assert!(status.owes_report(), "the call has failed");
        status.tell(|_, _| true);
        assert!(!status.owes_report());
    }
}
