//! Detects one-way network failures: whether the owner still hears its members (R10).
//!
//! An owner whose host sends but receives nothing finds every other host silent. If it left their
//! mirrors out, its views would arrive, and no successor would find a source. So it first sends a
//! probe to all members, and waits for the answers of a majority.

use std::time::{Duration, Instant};

use outlive_layout::bugs::is_made;
use outlive_layout::view::{BOTH_VIEWS_BYTES, VIEW_BYTES, VIEW_OFFSETS, View};

use super::super::connection::{Connection, Operation, Sent};
use super::super::members::Members;
use super::super::timeouts::{CUT_OFF, LATE, LONG_SILENCE};
use super::{Loss, Mirrors};

/// How often an idle member is probed. A witness whose host was restarted would otherwise be missed
/// only when its vote is needed.
const PROBE_EVERY: Duration = Duration::from_millis(250);
/// How often the views of all members are read back.
const CHECK_VIEWS_EVERY: Duration = Duration::from_secs(5);

/// The probes, which are numbered from 1.
#[derive(Debug)]
pub(super) struct Probes {
    last: u64,
    probed: Instant,
    views_read: Instant,
    /// The probe that a majority must have answered before a view leaves a mirror out.
    needed: u64,
    /// The probe that all must have answered before a view names a fourth member.
    roll_call: Option<u64>,
}

impl Probes {
    pub(super) fn new() -> Self {
        Self {
            last: 0,
            probed: Instant::now(),
            views_read: Instant::now(),
            needed: 0,
            roll_call: None,
        }
    }
}

impl Mirrors {
    /// Probes idle members periodically. An owner that hears too few to go on stops its probes and
    /// its heartbeats: a backup takes whatever arrives as a sign of life, and would not take over.
    pub(super) fn listen(&mut self) {
        let now = Instant::now();
        let connections = self
            .members
            .iter()
            .filter_map(|member| member.connection.as_ref());
        let longest = connections.map(Connection::silent_for).max().unwrap_or_default();
        self.stalls.observe(longest, now);
        self.status.set_lossy(self.stalls.is_lossy());
        self.log_changes(now);
        let is_suspicious = longest >= LATE;
        let silent = match is_suspicious {
            true => self.silent(CUT_OFF + self.stalls.allowance()),
            false => Members::default(),
        };
        let heard = self.connected(|_| true).without(silent);
        let in_sync = self.quorum.in_sync();
        let hears_no_mirror = !in_sync.is_empty() && silent.includes(in_sync);
        let is_cut_off = !silent.is_empty() && (hears_no_mirror || !self.quorum.can_settle(heard));
        self.status
            .set_cut_off(is_cut_off && !is_made("deaf-owner-shrinks-view"));
        // Each silent member still owes an answer, which shows when it is back.
        if self.status.is_cut_off() && !is_made("cut-off-owner-probes") {
            return;
        }
        if is_suspicious {
            self.beat_at_witnesses();
        }
        let since = now - self.probes.probed;
        if since >= PROBE_EVERY && self.status.is_paused() {
            // A standby may be watching the very mirror whose disk this owner waits for.
            self.probe(self.connected(|connection| !connection.is_far_behind()));
        } else if since >= PROBE_EVERY || since >= LATE && is_suspicious {
            self.probe(self.connected(Connection::is_idle));
        }
        if self.probes.views_read.elapsed() >= CHECK_VIEWS_EVERY {
            self.read_views();
        }
    }

    /// Records that a member was found silent or late, which may be this host's fault.
    pub(super) fn doubt_hearing(&mut self) {
        self.probes.needed = self.probes.last + 1;
    }

    /// Whether a majority has answered since the last [doubt](Self::doubt_hearing). Probes them if
    /// that was not done yet. A broken connection raises no doubt, so it needs no new probe.
    pub(super) fn hears_majority(&mut self) -> bool {
        let answered = self.answered(self.probes.needed);
        self.quorum.can_settle(answered) || is_made("deaf-owner-shrinks-view")
    }

    /// Whether all these members have just answered. Probes them if that was not done yet.
    pub(super) fn hears_all(&mut self, members: Members) -> bool {
        let needed = self.probes.roll_call.take().unwrap_or(self.probes.last + 1);
        if !self
            .connected(|_| true)
            .without(self.silent(LONG_SILENCE))
            .includes(members)
        {
            return false;
        }
        let have_answered = self.answered(needed).includes(members);
        self.probes.roll_call = (!have_answered).then_some(needed);
        have_answered
    }

    /// The members that have answered the probe `needed` or a later one. Sends it to the others.
    fn answered(&mut self, needed: u64) -> Members {
        let unprobed = self.connected(|connection| connection.probed < needed);
        if !unprobed.is_empty() {
            self.probe(unprobed);
        }
        self.connected(|connection| connection.answered >= needed)
    }

    /// The members that have been silent for this long, although a request is outstanding.
    pub(super) fn silent(&self, time: Duration) -> Members {
        self.connected(|connection| connection.silent_for() >= time)
    }

    fn read_views(&mut self) {
        self.probes.views_read = Instant::now();
        let len = u32::try_from(BOTH_VIEWS_BYTES).expect("two blocks at most");
        let members = self.connected(|connection| connection.has_view() && !connection.is_far_behind());
        for index in (0..self.members.len()).filter(|index| members.contains(*index)) {
            self.attempt(index, |connection| {
                connection.post(Sent::Views, Operation::Read(VIEW_OFFSETS[0], len))
            });
        }
    }

    /// Drops a member whose two copies of the view have rotted, since a successor would take it for
    /// blank. It comes back as one that has lost its data, and is resynced. One that is needed
    /// stays.
    pub(super) fn check_views(&mut self, index: usize, both: &[u8]) {
        let copies = [both, &both[both.len().saturating_sub(VIEW_BYTES)..]];
        if copies
            .iter()
            .any(|copy| View::decode(self.region, copy).is_some())
        {
            return;
        }
        let others = self.connected(Connection::has_view).without(self.silent(LATE));
        let others = others.without(Members::one(index));
        let sources = self.quorum.in_sync().and(others).without(self.late());
        if self.quorum.is_settled() && self.quorum.can_settle(others) && !sources.is_empty() {
            self.lose(index, &Loss::Other("its views are damaged".to_owned()));
        }
    }

    fn probe(&mut self, members: Members) {
        self.probes.last += 1;
        self.probes.probed = Instant::now();
        let number = self.probes.last;
        for index in (0..self.members.len()).filter(|index| members.contains(*index)) {
            self.attempt(index, |connection| {
                connection.probed = number;
                connection.post(Sent::Probe(number), Operation::Read(VIEW_OFFSETS[0], 1))
            });
        }
    }
}
