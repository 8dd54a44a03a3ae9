//! How old the backup of a site may get: as declared, or as learnt from the starts of its runs.
//!
//! A timer repeats its pauses almost exactly, and a person does not. So runs count as scheduled
//! once a pause repeats. The longest pause of the last week then counts, which covers jobs that
//! skip nights or weekends.

use std::time::Duration;

use serde::{Deserialize, Serialize};

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
/// A run that follows another one sooner is a retry.
const SHORTEST_MS: u64 = 50_000;
/// Pauses are equal if they differ by at most this part.
const JITTER_SHARE: u64 = 50;
/// How long the longest pause counts unless it recurs.
const MEMORY_MS: u64 = 8 * DAY_MS;
/// A run may end this late, and half a pause more.
const GRACE_MS: u64 = 5 * MINUTE_MS;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Schedule {
    /// Replaces what is learnt. Zero means that no run is expected.
    pub(crate) declared_ms: Option<u64>,
    last_run_ms: u64,
    /// The last two, since the pauses of a job that runs twice a day may alternate.
    pauses_ms: [u64; 2],
    /// Zero unless the runs are scheduled.
    longest_ms: u64,
    /// When a pause of about that length last ended.
    longest_at_ms: u64,
}

impl Schedule {
    pub(crate) fn note_run(&mut self, at_ms: u64) {
        let pause_ms = at_ms.saturating_sub(self.last_run_ms);
        if pause_ms < SHORTEST_MS {
            return;
        }
        let is_equal = |other_ms: &u64| other_ms.abs_diff(pause_ms) <= pause_ms / JITTER_SHARE;
        let is_outdated = at_ms.saturating_sub(self.longest_at_ms) > MEMORY_MS;
        if is_outdated && self.pauses_ms.iter().any(is_equal) {
            (self.longest_ms, self.longest_at_ms) = (pause_ms.max(self.pauses_ms[0]), at_ms);
        } else if pause_ms > MEMORY_MS.max(self.longest_ms.saturating_mul(2)) {
            // The job had ended, so this run may be a single one.
            self.longest_ms = 0;
        } else if self.longest_ms > 0 && pause_ms >= self.longest_ms / 4 * 3 {
            (self.longest_ms, self.longest_at_ms) = (self.longest_ms.max(pause_ms), at_ms);
        }
        (self.last_run_ms, self.pauses_ms) = (at_ms, [pause_ms, self.pauses_ms[0]]);
    }

    /// Forgets that a run was later than this time.
    pub(crate) fn rewind(&mut self, to_ms: u64) {
        self.last_run_ms = self.last_run_ms.min(to_ms);
    }

    /// `None` if no further run is expected.
    pub(crate) fn max_age(&self) -> Option<Duration> {
        let learnt_ms =
            (self.longest_ms > 0).then(|| self.longest_ms.saturating_add(self.longest_ms / 2 + GRACE_MS));
        self.declared_ms
            .or(learnt_ms)
            .filter(|ms| *ms > 0)
            .map(Duration::from_millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The whole hours that are allowed after runs with these pauses in hours, each a little late.
    fn allowed(declared_ms: Option<u64>, pauses: &[u64]) -> Option<u64> {
        let mut schedule = Schedule {
            declared_ms,
            ..Schedule::default()
        };
        let (mut at_ms, mut random) = (20_000 * DAY_MS, fastrand::Rng::with_seed(1));
        for hours in [0].iter().chain(pauses) {
            at_ms += hours * 60 * MINUTE_MS;
            schedule.note_run(at_ms + random.u64(..20_000));
        }
        schedule.max_age().map(|age| age.as_secs() / 3600)
    }

    #[test]
    fn runs_by_hand_raise_no_expectation() {
        for pauses in [&[][..], &[24], &[0, 0, 0], &[3, 50, 20, 400], &[24, 24, 900]] {
            assert_eq!(allowed(None, pauses), None, "{pauses:?}");
        }
    }

    #[test]
    fn a_job_is_expected_after_its_longest_usual_pause() {
        for (case, pauses, hours) in [
            ("daily", vec![24, 24], 36),
            ("twice a day", vec![8, 16, 8], 24),
            ("with a retry and a run by hand", vec![24, 0, 24, 5], 36),
            ("on working days", [72, 24, 24, 24, 24].repeat(4), 108),
            ("monthly, and once by hand", vec![744, 672, 744, 240], 1116),
            (
                "long after an outage",
                [vec![24, 24, 120], vec![24; 9]].concat(),
                36,
            ),
            ("daily, and then weekly", vec![24, 24, 168], 252),
        ] {
            assert_eq!(allowed(None, &pauses), Some(hours), "{case}");
        }
    }

    #[test]
    fn a_declared_age_replaces_the_learnt_one() {
        assert_eq!(allowed(Some(3 * DAY_MS), &[24, 24]), Some(72));
        assert_eq!(allowed(Some(0), &[24, 24]), None);
    }
}
