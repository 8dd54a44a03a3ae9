//! Slows appends beside a save, so that their room lasts until the save ends.
//!
//! Only a finished snapshot frees the journal. A writer that has filled it earlier would wait for
//! the rest of the save, which grows with the state. So it may take the free room no faster than
//! the save's remaining time passes. A writer that stays below that rate never waits.

use std::time::Duration;

use crate::primary::{Primary, Saving};

/// Longest wait after one append.
const LONGEST_WAIT: Duration = Duration::from_millis(100);
/// The payload is taken to need at most so many times its time so far, also if its length is not
/// known.
const LONGEST_REST: f64 = 4.0;
/// This share of the time so far is added, for the seal and for a device that becomes slower.
const MARGIN: f64 = 0.25;
/// A writer may use the time that it has not needed in one burst, up to one part in this many of
/// the save's time so far.
const BURST_SHARE: u32 = 8;

/// The pace of one save. Times count from its beginning.
#[derive(Debug, Default)]
pub(in crate::primary) struct Pace {
    /// Bytes that the save will write; 0 if that is not known.
    expected: u64,
    written: u64,
    /// When the appends so far are paid for.
    due: Duration,
    has_braked: bool,
}

impl Pace {
    pub(in crate::primary) fn expecting(expected: u64) -> Self {
        Self {
            expected,
            ..Self::default()
        }
    }

    pub(in crate::primary) fn note_written(&mut self, bytes: u64) {
        self.written += bytes;
    }

    /// Whether a writer has had to wait.
    pub(in crate::primary) fn has_braked(&self) -> bool {
        self.has_braked
    }

    #[expect(clippy::cast_precision_loss, reason = "an estimate")]
    fn wait(&mut self, now: Duration, taken: u64, free: u64) -> Duration {
        let rest = match (self.expected, self.written) {
            (0, _) | (_, 0) => LONGEST_REST,
            (all, done) => LONGEST_REST.min(all.saturating_sub(done) as f64 / done as f64),
        };
        let share = taken as f64 / taken.saturating_add(free).max(1) as f64;
        let cost = now.mul_f64((rest + MARGIN) * share);
        self.due = (self.due.max(now - now / BURST_SHARE) + cost).min(now + LONGEST_WAIT);
        self.has_braked |= self.due > now;
        self.due.saturating_sub(now)
    }
}

impl Primary {
    /// How long to wait before the next append, so that the journal lasts until the save in
    /// progress has ended. Call it after each append, with the room that this has `taken` and the
    /// room that is still `free`, in any unit. Without a save it returns zero, and never more than
    /// 100 ms.
    pub fn pace(&self, taken: u64, free: u64) -> Duration {
        let mut engine = self.shared.lock();
        let run = engine.saves.run.as_mut();
        run.map_or(Duration::ZERO, |run| {
            run.pace.wait(run.began.elapsed(), taken, free)
        })
    }
}

impl Saving {
    /// Says about how many bytes will be written, including those for the raw part. That makes
    /// the [pace](Primary::pace) of appends even.
    pub fn expect_bytes(&self, bytes: u64) {
        if let Some(run) = self.shared.lock().stream(self.number) {
            run.pace.expected = bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    /// A save of 2000 MB begins to write after 1 s, at 100 MB/s. A writer needs `set_ms` for each
    /// set of 1 MB. Returns the MB that are left of 700, and its longest wait in ms.
    fn beside_a_save(set_ms: u64) -> (u64, u128) {
        let mut pace = Pace::expecting(2000 * MB);
        let (mut now, mut free, mut longest) = (Duration::ZERO, 700 * MB, Duration::ZERO);
        while pace.written < pace.expected {
            free = free.checked_sub(MB).expect("the journal lasts");
            let wait = pace.wait(now, MB, free);
            longest = longest.max(wait);
            now += wait + Duration::from_millis(set_ms);
            pace.written = u64::try_from(now.as_millis()).unwrap().saturating_sub(1000) * MB / 10;
        }
        (free / MB, longest.as_millis())
    }

    #[test]
    fn a_fast_writer_gets_most_of_the_room_in_short_waits() {
        let (left, longest) = beside_a_save(5);
        assert!(
            left < 150 && (1..100).contains(&longest),
            "{left} MB, {longest} ms"
        );
    }

    #[test]
    fn a_writer_whose_room_lasts_never_waits() {
        assert_eq!(beside_a_save(50).1, 0);
    }
}
