//! Whether the owner hears its members (R10).
//!
//! An owner whose host sends but receives nothing finds every other host silent. If it left their
//! mirrors out, its views would arrive, and no successor would find a source. So it first calls the
//! roll: it asks all members something, and waits for the answers of a majority.

use std::time::{Duration, Instant};

use outlive_layout::bugs::is_made;
use outlive_layout::view::VIEW_OFFSETS;

use super::super::connection::{Connection, Operation, Sent};
use super::super::members::Members;
use super::super::timeouts::{CUT_OFF, LATE};
use super::Mirrors;

/// How often a member that has nothing else to answer is asked. A witness whose host was restarted
/// would otherwise be missed only when its vote is needed.
const CALL_EVERY: Duration = Duration::from_millis(250);

/// The calls of the roll, which are numbered from 1.
#[derive(Debug)]
pub(super) struct Roll {
    last: u64,
    called: Instant,
    /// The call that a majority must have answered before a view leaves a mirror out.
    needed: u64,
}

impl Roll {
    pub(super) fn new() -> Self {
        Self {
            last: 0,
            called: Instant::now(),
            needed: 0,
        }
    }
}

impl Mirrors {
    /// Calls idle members now and then, and stops the owner's heartbeats while it hears too few to
    /// go on: they might arrive, and keep a backup from taking over.
    pub(super) fn listen(&mut self) {
        let since = self.roll.called.elapsed();
        let is_suspicious = || !self.silent(LATE).is_empty();
        if since >= CALL_EVERY || since >= LATE && is_suspicious() {
            self.call(self.connected(Connection::is_idle));
        }
        let silent = self.silent(CUT_OFF);
        let heard = self.connected(|_| true).without(silent);
        let is_cut_off = !silent.is_empty() && !self.quorum.can_settle(heard);
        self.status
            .set_cut_off(is_cut_off && !is_made("deaf-owner-shrinks-view"));
    }

    /// A member is given up for its silence, which may be this host's fault.
    pub(super) fn doubt_hearing(&mut self) {
        self.roll.needed = self.roll.last + 1;
    }

    /// Whether a majority has answered since the last [doubt](Self::doubt_hearing). Asks them if
    /// that was not done yet.
    pub(super) fn hears_majority(&mut self) -> bool {
        let needed = self.roll.needed;
        let unasked = self.connected(|connection| connection.called < needed);
        if !unasked.is_empty() {
            self.call(unasked);
        }
        let answered = self.connected(|connection| connection.answered >= needed);
        self.quorum.can_settle(answered) || is_made("deaf-owner-shrinks-view")
    }

    /// The members from which nothing has come for this long, though they owe an answer.
    pub(super) fn silent(&self, time: Duration) -> Members {
        self.connected(|connection| connection.silent_for() >= time)
    }

    fn call(&mut self, members: Members) {
        self.roll.last += 1;
        self.roll.called = Instant::now();
        let number = self.roll.last;
        for place in (0..self.members.len()).filter(|place| members.contains(*place)) {
            self.attempt(place, |connection| {
                connection.called = number;
                connection.post(Sent::Roll(number), Operation::Read(VIEW_OFFSETS[0], 1))
            });
        }
    }
}
