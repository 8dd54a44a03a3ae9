//! Decides when a primary is suspected. Clocks serve liveness only: because of the fence, a false
//! suspicion costs no more than a takeover.
//!
//! A heartbeat word can stop changing for two reasons: the primary is silent, or the unit's device
//! is busy and the primary's writes wait in the unit. So while the word is unchanged, the backup
//! also asks the unit for the primary's [`Pulse`]. Either one is a sign of life.

use std::time::{Duration, Instant};

use outlive_fabric::Pulse;

use super::{BackupOptions, Suspicion};
use crate::control::Watched;

/// A primary whose heartbeat word cannot be read is suspected only after this many times
/// `suspect_after`: an idle primary writes no sets, so it shows no other sign of life. A false
/// suspicion costs only a takeover.
const BLIND_FACTOR: u32 = 5;

/// The signs of life that a backup has seen of its primary.
pub(super) struct Liveness {
    suspect_after: Duration,
    heartbeat: Duration,
    grace: Duration,
    incarnation: u64,
    /// No suspicion before this time: the unit is in a new incarnation, and the primary may still
    /// be reconnecting.
    grace_until: Instant,
    word: Option<u64>,
    /// The generation whose heartbeats are watched. `has_beaten` says whether there was one yet: a
    /// new owner first reads the region and makes it persistent.
    generation: u64,
    has_beaten: bool,
    /// Arrivals from the primary during one wait for the unit.
    arrivals_while_waiting: u32,
    /// The primary's last pulse from the unit, while the heartbeat word is unchanged.
    pulse: Option<Pulse>,
    /// How long the word has been unchanged, according to successful reads.
    silent: Duration,
    /// While the word cannot be read: time without a new set.
    blind: Option<Duration>,
    last_look: Option<Instant>,
    last_sign: Instant,
    /// Time from the last sign of life to the suspicion.
    pub(super) detect: Duration,
    /// The generation that was suspected.
    pub(super) suspected: Option<u64>,
}

impl Liveness {
    pub(super) fn new(options: &BackupOptions) -> Self {
        let now = Instant::now();
        Self {
            suspect_after: options.suspect_after,
            heartbeat: options.heartbeat.max(Duration::from_millis(1)),
            grace: options.grace,
            incarnation: 0,
            grace_until: now,
            word: None,
            generation: 0,
            has_beaten: false,
            arrivals_while_waiting: 0,
            pulse: None,
            silent: Duration::ZERO,
            blind: None,
            last_look: None,
            last_sign: now,
            detect: Duration::ZERO,
            suspected: None,
        }
    }

    /// The backup has connected to this incarnation of the unit.
    pub(super) fn connected(&mut self, incarnation: u64) {
        if self.incarnation != incarnation && self.incarnation != 0 {
            self.grace_until = Instant::now() + self.grace;
            self.last_look = None;
            self.silent = Duration::ZERO;
            self.blind = None;
        }
        self.incarnation = incarnation;
    }

    /// The heartbeat word was read.
    pub(super) fn saw(&mut self, word: u64) {
        self.saw_at(word, Instant::now());
    }

    fn saw_at(&mut self, word: u64, now: Instant) {
        let since_look = self.last_look.map(|last| now.saturating_duration_since(last));
        if self.word != Some(word) {
            if self.word.is_some() {
                self.last_sign = now;
                self.has_beaten = true;
            }
            self.silent = Duration::ZERO;
            self.pulse = None;
        } else if let Some(since_look) = since_look {
            // Silence counts only while the backup itself was polling. A longer gap between two
            // polls counts as one heartbeat, because the backup may have slept. So if every poll is
            // late, a silent primary is still suspected, only later.
            let was_looking = since_look <= self.suspect_after / 2 + self.heartbeat;
            self.silent += if was_looking { since_look } else { self.heartbeat };
        }
        self.word = Some(word);
        self.blind = None;
        self.last_look = Some(now);
    }

    /// Whether to ask the unit for the primary's pulse. This starts early enough to have the pulse
    /// before the primary would be suspected.
    pub(super) fn wants_pulse(&self) -> bool {
        !self.suspect_after.is_zero() && (self.pulse.is_some() || self.silent >= self.suspect_after / 2)
    }

    /// The unit answered with the primary's pulse. `None`: this unit cannot tell.
    pub(super) fn note_pulse(&mut self, pulse: Option<Pulse>) {
        let Some(now) = pulse else { return };
        let before = self.pulse.replace(now);
        if before.is_none() {
            // A single pulse says nothing, since only a change has a meaning. So wait for the next
            // one, even if this poll came so late that the primary would be suspected now.
            self.silent = self.silent.min(self.suspect_after / 2);
        }
        let has_sent = before.is_some_and(|before| before.received != now.received);
        let waits = now.waits_for != 0;
        if !waits || before.is_none_or(|before| before.waits_for != now.waits_for) {
            self.arrivals_while_waiting = 0;
        } else if has_sent {
            // Data that keeps arriving while the primary gets no answer is a heartbeat. The first
            // arrival may be earlier data that was late.
            self.arrivals_while_waiting += 1;
            self.has_beaten |= self.arrivals_while_waiting > 1;
        }
        // A primary that has sent no heartbeat yet may have nothing to send until the unit answers.
        if has_sent || waits && !self.has_beaten {
            self.last_sign = Instant::now();
            self.silent = Duration::ZERO;
        }
    }

    /// The unit answered that its device cannot read the heartbeat word. So the unit is alive, but
    /// the word says nothing about the primary. New sets are still signs of life. Without them the
    /// primary is suspected too, only later.
    pub(super) fn blind(&mut self) {
        self.blind_at(Instant::now());
    }

    fn blind_at(&mut self, now: Instant) {
        if self.blind.is_none() {
            tracing::warn!(
                "the device cannot read the heartbeat: a silent primary is suspected later than otherwise"
            );
        }
        let since_look = self
            .last_look
            .filter(|_| self.blind.is_some())
            .map_or(Duration::ZERO, |last| now.saturating_duration_since(last));
        let was_looking = since_look <= self.suspect_after / 2 + self.heartbeat;
        let silent = if was_looking { since_look } else { self.heartbeat };
        self.blind = Some(self.blind.unwrap_or_default() + silent);
        self.word = None;
        self.silent = Duration::ZERO;
        self.last_look = Some(now);
    }

    /// The primary wrote a set.
    pub(super) fn sign_of_life(&mut self) {
        self.last_sign = Instant::now();
        self.blind = self.blind.map(|_| Duration::ZERO);
    }

    /// Whether to read the heartbeat word before the next judgement: it is due, or a reported loss
    /// of the owner's connection must be confirmed.
    pub(super) fn wants_look(&self, known: &Watched) -> bool {
        let since = self.last_look.map(|last| last.elapsed());
        let news = known
            .owner_lost
            .is_some_and(|(at, _)| self.last_look.is_none_or(|last| last < at));
        news || since.is_none_or(|since| since >= self.heartbeat)
    }

    /// Time until the next poll is due.
    pub(super) fn next_look(&self) -> Duration {
        let since = self.last_look.map_or(self.heartbeat, |last| last.elapsed());
        self.heartbeat.saturating_sub(since).max(Duration::from_millis(1))
    }

    /// Decides from the manager's events and the backup's own reads whether the primary is
    /// suspected.
    pub(super) fn judge(&mut self, known: &Watched) -> Option<Suspicion> {
        let region = known.region.as_ref()?;
        if self.generation != region.generation {
            // The silence of the previous owner says nothing about this one.
            if self.generation != 0 {
                self.silent = Duration::ZERO;
            }
            (self.generation, self.has_beaten) = (region.generation, false);
        }
        let Some(suspicion) = self.suspect(known, region.generation > 0, region.owner.is_empty()) else {
            self.suspected = None;
            return None;
        };
        if self.suspected != Some(region.generation) {
            self.suspected = Some(region.generation);
            self.detect = self.last_sign.elapsed();
        }
        Some(suspicion)
    }

    /// Forgets the suspicion, because a takeover has succeeded or failed.
    pub(super) fn forget(&mut self) {
        self.suspected = None;
        self.last_look = None;
        self.silent = Duration::ZERO;
        self.last_sign = Instant::now();
    }

    fn suspect(&self, known: &Watched, was_owned: bool, is_closed: bool) -> Option<Suspicion> {
        if !was_owned {
            return None;
        }
        if is_closed || known.closed {
            return Some(Suspicion::Closed);
        }
        let in_grace = Instant::now() < self.grace_until;
        if let Some((at, incarnation)) = known.owner_lost {
            // The backup itself read from the unit after the event, in the same incarnation. So the
            // unit is up, and only the owner's connection broke.
            // A mirrored region has several units, and such an event means that none has the owner.
            let is_same = incarnation == 0 || incarnation == self.incarnation;
            let confirmed = self.last_look.is_some_and(|last| last >= at) && is_same;
            if confirmed && !in_grace {
                return Some(Suspicion::OwnerLost);
            }
        }
        // The owner never connected, or was gone before this backup began to watch.
        if known.absent.is_some_and(|since| since.elapsed() >= self.grace) && !in_grace {
            return Some(Suspicion::OwnerLost);
        }
        self.last_look?;
        let counts = !self.suspect_after.is_zero() && !in_grace;
        let (silent, bound) = match self.blind {
            Some(silent) => (silent, self.suspect_after.saturating_mul(BLIND_FACTOR)),
            None => (self.silent, self.suspect_after),
        };
        let known_silence = self.word.is_some() || self.blind.is_some();
        (counts && known_silence && silent >= bound).then_some(Suspicion::Silent { since: silent })
    }
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1::Region;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Whether a backup suspects its primary after it has looked at an unchanged heartbeat word,
    /// once after each of these times in milliseconds. It suspects after 200 ms and expects a
    /// heartbeat every 20 ms.
    fn suspects_after(looks: impl IntoIterator<Item = u32>) -> bool {
        let options = BackupOptions {
            suspect_after: 200 * MS,
            heartbeat: 20 * MS,
            ..BackupOptions::default()
        };
        let mut liveness = Liveness::new(&options);
        liveness.connected(1);
        let mut now = Instant::now();
        liveness.saw_at(7, now);
        for after_ms in looks {
            now += after_ms * MS;
            liveness.saw_at(7, now);
        }
        let known = Watched {
            region: Some(Region {
                owner: "primary".to_owned(),
                owner_alive: true,
                generation: 1,
                ..Region::default()
            }),
            ..Watched::default()
        };
        matches!(liveness.judge(&known), Some(Suspicion::Silent { .. }))
    }

    #[test]
    fn a_word_that_stands_still_is_suspected() {
        assert!(!suspects_after([20; 9]));
        assert!(suspects_after([20; 10]));
    }

    /// Whether a primary is suspected if its heartbeat word is unchanged for a second and the unit
    /// answers each poll with such a pulse.
    fn suspects_with(pulse: impl Fn(u64) -> Option<Pulse>) -> bool {
        suspects_at(&[20], pulse)
    }

    /// Like [`suspects_with`], with polls after these times in milliseconds, repeated in a cycle.
    fn suspects_at(after_ms: &[u32], pulse: impl Fn(u64) -> Option<Pulse>) -> bool {
        let options = BackupOptions {
            suspect_after: 200 * MS,
            heartbeat: 20 * MS,
            ..BackupOptions::default()
        };
        let mut liveness = Liveness::new(&options);
        liveness.connected(1);
        let known = Watched {
            region: Some(Region {
                owner: "primary".to_owned(),
                generation: 1,
                ..Region::default()
            }),
            ..Watched::default()
        };
        let mut now = Instant::now();
        (0..50).zip(after_ms.iter().cycle()).any(|(look, after_ms)| {
            liveness.saw_at(7, now);
            if liveness.wants_pulse() {
                liveness.note_pulse(pulse(look));
            }
            now += *after_ms * MS;
            liveness.judge(&known).is_some()
        })
    }

    #[test]
    fn a_late_check_does_not_suspect_an_owner_after_a_single_pulse() {
        let pulse = |received| {
            Some(Pulse {
                received,
                waits_for: 3,
            })
        };
        assert!(!suspects_at(&[90, 115], pulse));
        assert!(suspects_at(&[90, 115], |look| pulse(look.min(9))));
    }

    #[test]
    fn a_primary_that_goes_on_sending_behind_a_busy_disk_lives() {
        let pulse = |received, waits_for| Some(Pulse { received, waits_for });
        assert!(!suspects_with(|look| pulse(look, 3)));
        // A new owner has nothing to send until the unit has answered, however long that takes.
        assert!(!suspects_with(|look| pulse(look / 20, look / 20 + 1)));
        // Heartbeats came, then stopped.
        assert!(suspects_with(|look| pulse(look.min(20), 3)));
        assert!(suspects_with(|_| pulse(7, 0)));
        assert!(suspects_with(|_| None));
    }

    #[test]
    fn a_primary_whose_word_cannot_be_read_is_suspected_once_no_set_has_come_for_long() {
        let options = BackupOptions {
            suspect_after: 200 * MS,
            heartbeat: 20 * MS,
            ..BackupOptions::default()
        };
        let known = Watched {
            region: Some(Region {
                owner: "primary".to_owned(),
                owner_alive: true,
                generation: 1,
                ..Region::default()
            }),
            ..Watched::default()
        };
        let mut liveness = Liveness::new(&options);
        liveness.connected(1);
        let mut now = Instant::now();
        for look in 0..=10 * BLIND_FACTOR {
            assert!(liveness.judge(&known).is_none(), "{look}");
            liveness.blind_at(now);
            now += 20 * MS;
        }
        assert!(matches!(liveness.judge(&known), Some(Suspicion::Silent { .. })));
        liveness.sign_of_life();
        assert!(liveness.judge(&known).is_none());
    }

    #[test]
    fn what_the_backup_slept_through_is_not_the_primarys_silence() {
        assert!(!suspects_after([10_000]));
        assert!(!suspects_after([10_000, 20, 20]));
    }

    #[test]
    fn a_backup_that_always_looks_late_suspects_all_the_same() {
        assert!(suspects_after([150; 12]));
        assert!(
            suspects_after([100, 150, 100]),
            "late looks do not undo what was seen"
        );
    }
}
