//! Timeouts for members: no I/O and no clock.
//!
//! A host that dies closes no connection, so only time shows its death. A unit whose disk is slow
//! sends a keepalive every 20 ms. So *silence* means a dead host, and *lateness* alone a live one,
//! which is worth waiting for if it has the only other mirror.

use std::time::Duration;

use outlive_layout::bugs::is_made;
use outlive_proto::timing::{self, ms};
pub(super) use outlive_proto::timing::{CUT_OFF, LATE, LONG_SILENCE, READER_SILENCE, SILENCE};

// The fabric does not depend on the crate that relates the times.
const _: () = assert!(ms(outlive_fabric::tcp::KEEPALIVE_EVERY) == ms(timing::KEEPALIVE));

/// How long a client that has met damage waits for a mirror which may have the piece intact.
/// Without that mirror, it fails or gives the piece up.
pub(super) const FOR_INTACT_MIRROR: Duration = Duration::from_secs(3);
/// How often the manager is asked for such a mirror meanwhile.
pub(super) const ASK_AGAIN: Duration = Duration::from_millis(50);
/// How long an owner waits for a live mirror before it commits on one mirror instead. A disk that
/// takes this long has failed.
pub(super) const SLOWEST: Duration = Duration::from_secs(10);
/// An idle standby asks the other members only so long after its primary's last heartbeat.
const UNASKED: Duration = Duration::from_millis(100);

/// How much longer a takeover waits for a member that has owed an answer for `silent`, and gave its
/// last one `unheard` ago. It has probably died with the primary, before it was asked.
pub(super) fn takeover_patience(silent: Duration, unheard: Duration) -> Duration {
    SILENCE.saturating_sub(unheard.clamp(silent, silent.saturating_add(UNASKED)))
}

/// A mirror in sync that has not completed an operation which others have.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lag {
    /// How much longer it takes than the fastest mirror did.
    pub(super) late: Duration,
    /// Its silence, less what a [lossy network](super::stalls) is allowed.
    pub(super) silent: Duration,
    /// Mirrors in sync that have completed the operation.
    pub(super) others: u32,
}

impl Lag {
    /// Whether the owner goes on without the mirror, if a commit needs `least` copies.
    pub(super) fn is_too_long(self, least: u32) -> bool {
        if self.late < LATE || self.others < least.max(1) {
            return false;
        }
        self.others > 1
            || self.silent >= SILENCE
            || self.late >= SLOWEST
            || is_made("slow-mirror-is-left-out")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(late: Duration, silent: Duration, others: u32) -> Lag {
        Lag { late, silent, others }
    }

    #[test]
    fn a_takeover_waits_no_longer_for_a_dead_member_that_was_asked_late() {
        let dead_for = LATE + UNASKED;
        assert_eq!(takeover_patience(dead_for, dead_for), SILENCE - dead_for);
        assert_eq!(takeover_patience(LATE, LONG_SILENCE), SILENCE - dead_for);
        assert_eq!(takeover_patience(LATE, LATE), SILENCE - LATE);
    }

    #[test]
    fn the_second_copy_is_awaited_while_its_unit_lives() {
        assert!(!lag(SLOWEST / 2, LATE, 1).is_too_long(1));
        assert!(lag(SILENCE, SILENCE, 1).is_too_long(1));
        assert!(lag(SLOWEST, LATE, 1).is_too_long(1));
    }

    #[test]
    fn a_third_copy_is_not() {
        assert!(lag(LATE, Duration::ZERO, 2).is_too_long(2));
        assert!(!lag(LATE / 2, LATE / 2, 2).is_too_long(2));
    }

    #[test]
    fn a_copy_without_which_nothing_may_be_committed_stays() {
        assert!(!lag(SLOWEST, SLOWEST, 0).is_too_long(0));
        assert!(!lag(SLOWEST, SLOWEST, 1).is_too_long(2));
        assert!(!lag(SLOWEST, SLOWEST, 2).is_too_long(3));
    }
}
