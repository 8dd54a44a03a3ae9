//! The long pauses of a backup. One that is unusual may have been a jump of the clock, which no
//! single host can tell from a pause.

use serde::{Deserialize, Serialize};

/// A daily job makes no long pause, even when summer time ends.
const LONG_MS: u64 = 26 * 3600 * 1000;
const REMEMBERED: usize = 8;
/// An unusual pause uses up at most this part of a retention, unless that is less than a day.
const RETENTION_SHARE: u64 = 4;

/// The last time that was stored before each pause, and the first one after it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Pauses(Vec<(u64, u64)>);

impl Pauses {
    /// Notes the present time of a backup that reaches `known_ms`, or that is empty with 0.
    pub(crate) fn note(&mut self, known_ms: u64, now_ms: u64) {
        self.0.retain(|(before, _)| *before < known_ms);
        if known_ms > 0 && now_ms.saturating_sub(known_ms) > LONG_MS {
            self.0.push((known_ms, now_ms));
            self.0.drain(..self.0.len().saturating_sub(REMEMBERED));
        }
    }

    /// The time that lies a retention before `now_ms`, where an unusual pause counts only in part.
    pub(crate) fn retained_from(&self, now_ms: u64, keep_for_ms: u64) -> u64 {
        let most_ms = LONG_MS.max(keep_for_ms / RETENTION_SHARE);
        let extend = |limit_ms: u64, (before, after): (u64, u64)| match after >= limit_ms {
            true => limit_ms.saturating_sub(after.min(now_ms).saturating_sub(before).saturating_sub(most_ms)),
            false => limit_ms,
        };
        self.unusual()
            .rev()
            .fold(now_ms.saturating_sub(keep_for_ms), extend)
    }

    /// For a backup that reaches `known_ms`, in the future: the last time before a jump that
    /// explains this. The clock has run on since that jump, so at least as much time has passed.
    pub(crate) fn before_jump(&self, known_ms: u64, now_ms: u64) -> Option<u64> {
        let explains = |&(before, after): &(u64, u64)| {
            (before..after).contains(&now_ms) && known_ms.saturating_sub(after) <= now_ms - before
        };
        self.unusual().find(explains).map(|(before, _)| before)
    }

    /// Those that are more than twice as long as each one before.
    fn unusual(&self) -> impl DoubleEndedIterator<Item = (u64, u64)> {
        let length = |(before, after): &(u64, u64)| after.saturating_sub(*before);
        let is_unusual = move |at: &usize| {
            self.0[..*at]
                .iter()
                .all(|it| length(it) < length(&self.0[*at]) / 2)
        };
        (0..self.0.len()).filter(is_unusual).map(|at| self.0[at])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 3600 * 1000;

    fn after_runs(days: &[u64]) -> Pauses {
        let mut pauses = Pauses::default();
        days.windows(2)
            .for_each(|it| pauses.note(it[0] * DAY, it[1] * DAY));
        pauses
    }

    #[test]
    fn only_an_unusual_pause_lengthens_a_retention_and_only_for_a_while() {
        let from = |days: &[u64], now| after_runs(days).retained_from(now * DAY, 40 * DAY) / DAY;
        assert_eq!(from(&[99, 100, 101], 101), 61);
        assert_eq!(from(&[99, 100, 200], 200), 70);
        assert_eq!(from(&[99, 100, 200], 241), 201);
        assert_eq!(from(&[100, 130, 160, 190], 190), 150, "a monthly job");
    }

    #[test]
    fn a_clock_that_has_gone_back_is_believed_only_where_a_jump_explains_it() {
        let before = |days: &[u64], now| after_runs(days).before_jump(days[days.len() - 1] * DAY, now * DAY);
        assert_eq!(before(&[2, 3, 100, 101], 5), Some(3 * DAY));
        assert_eq!(before(&[2, 3, 100, 101], 2), None);
        assert_eq!(
            before(&[2, 3, 10, 11, 12, 13], 5),
            None,
            "more has been stored since"
        );
        assert_eq!(before(&[7, 14, 21], 18), None, "a weekly job");
    }
}
