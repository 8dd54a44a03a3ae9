//! What an owner knows of its mirrors, for receipts, for its thread, and for the manager.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use outlive_layout::UnitId;
use outlive_proto::timing;
use outlive_proto::v1;

use super::arrival::MemberEvent;
use super::checks::Checks;
use super::in_flight::InFlight;
use super::resync::Footprint;
use crate::locks::lock;

/// How often the manager is asked for the members that are missing.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// How often an unchanged report is repeated: another manager may be active by now, or have news.
const REPEAT_REPORT: Duration = timing::MIRROR_REPORT;

/// The time between reports while a member that was just lost may return at any moment, and before
/// the report that it has.
const EAGER_EVERY: Duration = Duration::from_millis(200);
/// How long a member counts as just lost.
const EAGER_FOR: Duration = Duration::from_secs(30);

/// The state of a member, as the owner sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// Has every committed set, or votes.
    InSync,
    /// Gets new sets, and this much of the rest, in percent. Only a late mirror has 100.
    Resyncing(u32),
    Unreachable,
}

/// See the module. Shared by the connection, the primary, and the thread that reports to the
/// manager.
pub(crate) struct MirrorStatus {
    /// Mirrors that are in sync. 0 while the newest view is not settled.
    copies: AtomicU32,
    /// Mirrors that have every committed set, also while the view changes.
    holders: AtomicU32,
    /// Mirrors that must have a set before it is committed.
    least_copies: AtomicU32,
    is_busy: AtomicBool,
    is_cut_off: AtomicBool,
    is_lossy: AtomicBool,
    is_paused: AtomicBool,
    /// What the owner has found, until it begins to write.
    in_flight: Mutex<Option<InFlight>>,
    footprint: Mutex<Arc<Footprint>>,
    commits_persist: AtomicBool,
    /// Changes with the state of any member.
    change: AtomicU64,
    members: Mutex<Vec<(UnitId, MemberState)>>,
    /// The unique incarnations of the connected mirrors that have every committed set.
    in_sync: Mutex<Vec<u64>>,
    reporting: Mutex<Reporting>,
    /// Held during a call to the manager, so that the newest report arrives last.
    call: Mutex<()>,
    /// Tells the connection about members.
    pub(super) news: Sender<MemberEvent>,
    pub(crate) checks: Checks,
}

struct Reporting {
    is_running: bool,
    /// When the last report ended. At first, members that are slow to answer get time to do so.
    last: Instant,
    /// When members were last dialled. A further ticket would end a connection that is being made.
    dialled: Instant,
    /// When all members were last connected, or the owner began.
    connected: Instant,
    /// The state that was reported last.
    reported: Vec<(UnitId, MemberState)>,
    /// The minimum number of copies that was reported last. A command that changes the minimum
    /// waits for this report.
    reported_least: u32,
    /// Whether any report may have told the manager that a member is behind.
    has_reported_lag: bool,
    /// Whether no report was attempted yet.
    is_awaited: bool,
}

impl Reporting {
    /// The least time between the last report and one of these states.
    fn pause(&mut self, members: &[(UnitId, MemberState)]) -> Duration {
        let is_eager = if members
            .iter()
            .any(|(_, state)| *state == MemberState::Unreachable)
        {
            self.connected.elapsed() < EAGER_FOR && self.dialled.elapsed() >= REPORT_EVERY
        } else {
            self.connected = Instant::now();
            are_whole(members) && !are_whole(&self.reported)
        };
        if is_eager { EAGER_EVERY } else { REPORT_EVERY }
    }
}

impl MirrorStatus {
    pub(super) fn new(news: Sender<MemberEvent>) -> Self {
        Self {
            copies: AtomicU32::new(0),
            holders: AtomicU32::new(0),
            least_copies: AtomicU32::new(1),
            is_busy: AtomicBool::new(false),
            is_cut_off: AtomicBool::new(false),
            is_lossy: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            in_flight: Mutex::default(),
            footprint: Mutex::default(),
            commits_persist: AtomicBool::new(true),
            change: AtomicU64::new(u64::MAX),
            members: Mutex::default(),
            in_sync: Mutex::default(),
            reporting: Mutex::new(Reporting {
                is_running: false,
                last: Instant::now(),
                dialled: Instant::now(),
                connected: Instant::now(),
                reported: Vec::new(),
                reported_least: 0,
                has_reported_lag: false,
                is_awaited: true,
            }),
            call: Mutex::default(),
            news,
            checks: Checks::default(),
        }
    }

    /// On how many units the next commit will be. 0 while that is not settled.
    pub(crate) fn copies(&self) -> u32 {
        self.copies.load(Ordering::Relaxed)
    }

    /// On how many units a committed set is.
    pub(crate) fn holders(&self) -> u32 {
        self.holders.load(Ordering::Relaxed)
    }

    pub(super) fn set_holders(&self, holders: u32) {
        self.holders.store(holders, Ordering::Relaxed);
    }

    /// Whether a mirror is being verified or resynced, or a view is not settled yet: then the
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

    /// Whether the owner's connections [keep stalling](super::stalls).
    pub(crate) fn is_lossy(&self) -> bool {
        self.is_lossy.load(Ordering::Relaxed)
    }

    pub(super) fn set_lossy(&self, is_lossy: bool) {
        self.is_lossy.store(is_lossy, Ordering::Relaxed);
    }

    /// Whether the connection serves a pause, so that no thread sends the regular heartbeats.
    pub(super) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }

    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Relaxed);
    }

    pub(crate) fn set_in_flight(&self, in_flight: InFlight) {
        *lock(&self.in_flight) = Some(in_flight);
    }

    pub(super) fn take_in_flight(&self) -> Option<InFlight> {
        lock(&self.in_flight).take()
    }

    pub(crate) fn footprint(&self) -> Arc<Footprint> {
        Arc::clone(&lock(&self.footprint))
    }

    /// Goes on with the footprint of the owner's earlier connections.
    pub(crate) fn inherit(&self, footprint: Arc<Footprint>) {
        *lock(&self.footprint) = footprint;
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

    /// Whether the mirror with this [unique incarnation](super::arrival::unique_incarnation) has
    /// every committed set.
    pub(crate) fn is_in_sync(&self, incarnation: u64) -> bool {
        lock(&self.in_sync).contains(&incarnation)
    }

    pub(super) fn set_in_sync(&self, incarnations: Vec<u64>) {
        *lock(&self.in_sync) = incarnations;
    }

    pub(super) fn members(&self) -> MutexGuard<'_, Vec<(UnitId, MemberState)>> {
        lock(&self.members)
    }

    /// Whether a report to the manager is due. If so, no other one is due until it is
    /// [done](Self::report) or [given up](Self::end_report).
    pub(crate) fn begin_report(&self) -> bool {
        let members = self.members().clone();
        let mut reporting = lock(&self.reporting);
        let is_news = members != reporting.reported
            || self.least_copies() != reporting.reported_least
            || self.checks.has_outcomes()
            || reporting.last.elapsed() >= REPEAT_REPORT;
        let is_due = reporting.last.elapsed() >= reporting.pause(&members);
        // With an even number of members the manager is changing them, and waits for the owner.
        let is_calm = are_whole(&members) && members.len() % 2 == 1 && !is_news;
        if members.is_empty() || reporting.is_running || !is_due || is_calm {
            return false;
        }
        reporting.is_running = true;
        true
    }

    /// Whether every member is in sync.
    pub(crate) fn is_whole(&self) -> bool {
        are_whole(&self.members())
    }

    /// Whether the manager would stay wrong about a member if the owner left now: it does not know
    /// that one lacks something, or that one has caught up or was repaired. It changes the members
    /// only after a report, so even the shortest owner makes one.
    pub(crate) fn owes_report(&self) -> bool {
        let members = self.members();
        let reporting = lock(&self.reporting);
        let is_sure = *members == reporting.reported && !reporting.is_running;
        !is_sure && (reporting.is_awaited || reporting.has_reported_lag || !are_whole(&members))
            || self.checks.has_outcomes()
    }

    /// Gives the present state of the members and the least number of copies to `call`, which
    /// returns whether the manager got them.
    pub(super) fn report(&self, call: impl FnOnce(&[(UnitId, MemberState)], u32) -> bool) {
        let _call = lock(&self.call);
        let members = self.members().clone();
        lock(&self.reporting).has_reported_lag |= !are_whole(&members);
        let least = self.least_copies();
        let reported = if call(&members, least) {
            members
        } else {
            Vec::new()
        };
        lock(&self.reporting).reported = reported;
        lock(&self.reporting).reported_least = least;
        lock(&self.reporting).is_awaited = false;
        self.end_report();
    }

    pub(super) fn note_dialled(&self) {
        lock(&self.reporting).dialled = Instant::now();
    }

    /// Records a report that the owner must correct before it closes the region.
    pub(super) fn note_reported_lag(&self) {
        lock(&self.reporting).has_reported_lag = true;
    }

    pub(crate) fn end_report(&self) {
        let mut reporting = lock(&self.reporting);
        reporting.is_running = false;
        reporting.last = Instant::now();
    }
}

fn are_whole(members: &[(UnitId, MemberState)]) -> bool {
    members.iter().all(|(_, state)| *state == MemberState::InSync)
}

#[cfg(test)]
mod tests {
    use super::MemberState::{InSync, Unreachable};
    use super::*;

    #[test]
    fn an_owner_that_leaves_has_reported_once_and_reports_a_loss_and_its_end() {
        let status = MirrorStatus::new(std::sync::mpsc::channel().0);
        let set = |change, state| status.set(1, false, change, || vec![([1; 16], state)]);
        set(1, InSync);
        assert!(status.owes_report());
        status.report(|_, _| false);
        assert!(!status.owes_report());
        set(2, Unreachable);
        assert!(status.owes_report());
        status.report(|_, _| true);
        assert!(!status.owes_report());
        set(3, InSync);
        assert!(status.owes_report());
        status.report(|_, _| false);
        assert!(status.owes_report(), "the call has failed");
        status.report(|_, _| true);
        assert!(!status.owes_report());
    }

    #[test]
    fn an_owner_asks_eagerly_only_for_a_member_that_was_just_lost_and_is_not_being_dialled() {
        let status = MirrorStatus::new(std::sync::mpsc::channel().0);
        let mut reporting = lock(&status.reporting);
        let [lost, back] = [MemberState::Unreachable, MemberState::InSync].map(|state| [([1; 16], state)]);
        reporting.dialled += EAGER_FOR;
        assert_eq!(reporting.pause(&lost), REPORT_EVERY);
        reporting.dialled -= 2 * EAGER_FOR;
        assert_eq!(reporting.pause(&lost), EAGER_EVERY);
        reporting.connected -= EAGER_FOR;
        assert_eq!(reporting.pause(&lost), REPORT_EVERY);
        assert_eq!(reporting.pause(&back), REPORT_EVERY);
        reporting.reported = lost.into();
        assert_eq!(reporting.pause(&back), EAGER_EVERY);
    }
}
