//! Decides when a primary is suspected. Clocks serve liveness only: because of the fence, a false
//! suspicion costs no more than a takeover.
//!
//! A heartbeat word can stop changing for two reasons: the primary is silent, or the unit's device
//! is busy and the primary's writes wait in the unit. So while the word is unchanged, the backup
//! also asks the unit for the primary's [`Pulse`]. Either one is a sign of life.
//!
//! A lost packet also stops the word, until TCP repeats it. That stalls only one connection, so a
//! later heartbeat on another member of a mirrored region is a sign of life too. An owner whose
//! connections keep stalling says so in the word, and is then given more time. So is one that is
//! about to replace its connection.
//!
//! An idle standby does not look at each heartbeat. The times in the heartbeats tell it for how
//! much of its rest the primary was already silent, so it suspects no later for that.

use std::time::{Duration, Instant};

use outlive_fabric::Pulse;
use outlive_layout::bugs::is_made;
use outlive_layout::heartbeat::{LOSSY_BIT, PAUSE_BIT};
use outlive_proto::timing::{LOSS_ALLOWANCE, PAUSE_ALLOWANCE, SUSPECT_AFTER};

use super::{BackupOptions, Suspicion};
use crate::control::Watched;

/// A primary whose heartbeat word cannot be read is suspected only after this many times
/// `suspect_after`: an idle primary writes no sets, so it shows no other sign of life. A false
/// suspicion costs only a takeover.
const BLIND_FACTOR: u32 = 5;

/// A heartbeat as it was read.
#[derive(Clone, Copy)]
pub(super) struct Beat {
    pub(super) word: u64,
    /// Generation and time in nanoseconds from the floor record, if that verifies.
    pub(super) sent: Option<(u64, u64)>,
}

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
    /// See [`Beat::sent`].
    sent: Option<(u64, u64)>,
    /// The times of the heartbeats that the other members had at the last look.
    elsewhere_ns: Vec<u64>,
    /// The last look found a later heartbeat of the same owner.
    is_beating: bool,
    /// How long the caller wants to rest between two looks at a primary that is beating.
    pub(super) rest: Duration,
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
    /// When the heartbeat was last read. Unlike `last_look`, no outage resets it.
    last_read: Option<Instant>,
    /// When the owner sent its last heartbeat, at the latest. `last_sign` is when this backup
    /// learnt of a sign, which is much later if the backup was held up. No judgement uses this.
    last_beat: Option<Instant>,
    /// Time from the last sign of life to the suspicion.
    pub(super) unheard: Duration,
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
            sent: None,
            elsewhere_ns: Vec::new(),
            is_beating: false,
            rest: Duration::ZERO,
            generation: 0,
            has_beaten: false,
            arrivals_while_waiting: 0,
            pulse: None,
            silent: Duration::ZERO,
            blind: None,
            last_look: None,
            last_sign: now,
            last_read: None,
            last_beat: None,
            unheard: Duration::ZERO,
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

    /// Whether reading this heartbeat adds to the primary's silence.
    pub(super) fn has_seen(&self, beat: Beat) -> bool {
        self.word == Some(beat.word)
    }

    /// Whether nothing speaks against the primary so far.
    pub(super) fn is_calm(&self, known: &Watched) -> bool {
        self.is_beating && known.owner_lost.is_none() && known.absent.is_none() && !known.closed
    }

    /// A read of the heartbeat that was `asked` for then has ended `now`.
    pub(super) fn saw(&mut self, beat: Beat, asked: Instant, now: Instant) {
        let watched = self.watched(asked, now);
        let of_one_owner = self
            .sent
            .zip(beat.sent)
            .filter(|(old, new)| old.0 == new.0 && old.1 < new.1);
        let beaten_for = of_one_owner.map(|(old, new)| Duration::from_nanos(new.1 - old.1));
        if self.has_seen(beat) {
            self.silent += watched;
        } else {
            // The previous heartbeat was sent before the previous look, so this one is at least so
            // old. Only the rates of the two clocks matter.
            let age = beaten_for
                .filter(|_| self.rests())
                .map(|time| watched.saturating_sub(time));
            self.silent = age.unwrap_or_default();
            if self.word.is_some() {
                self.last_sign = now.checked_sub(self.silent).unwrap_or(now);
                self.has_beaten = true;
                let sent_by = self.last_read.zip(beaten_for);
                self.last_beat = Some(sent_by.map_or(now, |(read, time)| at_most(read, time, now)));
            }
            self.pulse = None;
        }
        self.is_beating = beaten_for.is_some() && !self.has_seen(beat);
        (self.word, self.sent) = (Some(beat.word), beat.sent);
        self.blind = None;
        (self.last_look, self.last_read) = (Some(now), Some(now));
    }

    /// The other members show heartbeats of these times. One counts if it is later than that of the
    /// mirror which is read. It counts only once, since it may stem from another owner's clock.
    pub(super) fn saw_elsewhere(&mut self, times_ns: Vec<u64>, now: Instant) {
        let here_ns = self.sent.map_or(0, |(_, time_ns)| time_ns);
        let is_new = |time_ns: &u64| *time_ns > here_ns && !self.elsewhere_ns.contains(time_ns);
        let newest_ns = times_ns.iter().copied().filter(is_new).max();
        if let Some(newest_ns) = newest_ns.filter(|_| !is_made("standby-hears-one-mirror")) {
            let ahead = Duration::from_nanos(newest_ns - here_ns);
            self.last_beat = self.last_beat.map(|here| at_most(here, ahead, now));
            (self.silent, self.last_sign) = (Duration::ZERO, now);
            (self.pulse, self.has_beaten) = (None, true);
            self.blind = self.blind.map(|_| Duration::ZERO);
        }
        self.elsewhere_ns = times_ns;
    }

    /// How much of the time since the last look can count as silence. That is only time in which
    /// the backup itself was polling. A longer gap counts as one heartbeat, because the backup may
    /// have slept. So if every poll is late, a silent primary is still suspected, only later.
    fn watched(&self, asked: Instant, now: Instant) -> Duration {
        let Some(last) = self.last_look else {
            return Duration::ZERO;
        };
        let longest = self.suspect_after / 2 + self.heartbeat;
        match [now, asked].map(|time| time.saturating_duration_since(last)) {
            [gap, _] if gap <= longest => gap,
            // Only the read was slow, as when the mirror has fallen silent with the primary.
            [_, rested] if rested <= longest && self.rests() => rested,
            _ => self.heartbeat,
        }
    }

    /// Time from the last look to the next one. A rest ends when the first pulse could be due.
    fn interval(&self) -> Duration {
        let until_pulse = (self.suspect_after / 2).saturating_sub(self.silent);
        match self.is_beating {
            true => self.rest.min(until_pulse).max(self.heartbeat),
            false => self.heartbeat,
        }
    }

    fn rests(&self) -> bool {
        self.interval() > self.heartbeat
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
        (self.word, self.sent, self.last_beat, self.is_beating) = (None, None, None, false);
        self.blind = Some(
            self.blind
                .map_or(Duration::ZERO, |blind| blind + self.watched(now, now)),
        );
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
        news || since.is_none_or(|since| since >= self.interval())
    }

    /// Time until the next poll is due.
    pub(super) fn next_look(&self) -> Duration {
        let since = self.last_look.map_or(Duration::MAX, |last| last.elapsed());
        self.interval()
            .saturating_sub(since)
            .max(Duration::from_millis(1))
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
            (self.generation, self.has_beaten, self.last_beat) = (region.generation, false, None);
        }
        let Some(suspicion) = self.suspect(known, region.generation > 0, region.owner.is_empty()) else {
            self.suspected = None;
            return None;
        };
        if self.suspected != Some(region.generation) {
            self.suspected = Some(region.generation);
            self.unheard = self.last_sign.elapsed();
        }
        Some(suspicion)
    }

    /// For how long the suspected owner has not served. Zero if none is suspected.
    pub(super) fn outage(&self, now: Instant) -> Duration {
        let since = self.last_beat.unwrap_or(self.last_sign);
        self.suspected
            .map_or(Duration::ZERO, |_| now.saturating_duration_since(since))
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
            None if self.word.is_some_and(|word| word & PAUSE_BIT != 0) => {
                (self.silent, self.suspect_after.saturating_add(PAUSE_ALLOWANCE))
            }
            None if self.word.is_some_and(|word| word & LOSSY_BIT != 0) => (
                self.silent,
                self.suspect_after.max(SUSPECT_AFTER + LOSS_ALLOWANCE),
            ),
            None => (self.silent, self.suspect_after),
        };
        let known_silence = self.word.is_some() || self.blind.is_some();
        (counts && known_silence && silent >= bound).then_some(Suspicion::Silent { since: silent })
    }
}

/// The moment that is `time` after `start`, or `limit` if that is earlier.
fn at_most(start: Instant, time: Duration, limit: Instant) -> Instant {
    start + time.min(limit.saturating_duration_since(start))
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1::Region;

    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const STILL: Beat = Beat { word: 7, sent: None };

    /// Looks whenever that is due at a primary that beats every 20 ms until `last_ms`. Returns the
    /// looks before that time, and the milliseconds from it to the suspicion.
    fn watch(rest: Duration, first_look_ms: u32, last_ms: u32) -> (u32, u32) {
        let mut liveness = Liveness::new(&BackupOptions {
            suspect_after: 200 * MS,
            heartbeat: 20 * MS,
            ..BackupOptions::default()
        });
        liveness.rest = rest;
        let (start, mut at_ms, mut looks) = (Instant::now(), first_look_ms, 0);
        loop {
            let (word, now) = (u64::from(at_ms.min(last_ms) / 20), start + at_ms * MS);
            let sent = Some((1, word * 20_000_000));
            liveness.saw(Beat { word, sent }, now, now);
            if liveness.wants_pulse() {
                liveness.note_pulse(Some(Pulse::default()));
            }
            if liveness.suspect(&Watched::default(), true, false).is_some() {
                return (looks, at_ms - last_ms);
            }
            looks += u32::from(at_ms < last_ms);
            at_ms += u32::try_from(liveness.interval().as_millis()).unwrap();
        }
    }

    #[test]
    fn a_resting_backup_looks_a_fifth_as_often_and_suspects_at_the_same_moment() {
        for first_look_ms in 0..20 {
            for last_ms in (2000..2200).step_by(20) {
                let [awake, resting] =
                    [Duration::ZERO, 100 * MS].map(|rest| watch(rest, first_look_ms, last_ms));
                assert_eq!([awake.1, resting.1], [200 + first_look_ms; 2], "{last_ms}");
                assert!(resting.0 <= awake.0 / 5 + 2, "{resting:?} {awake:?}");
            }
        }
    }

    #[test]
    fn a_rest_counts_as_silence_only_if_it_ended_in_time_and_the_clocks_are_comparable() {
        let silent_ms = |sent, asked_ms: u32, read_ms: u32| {
            let mut liveness = Liveness::new(&BackupOptions::default());
            let start = Instant::now();
            liveness.rest = 250 * MS;
            for word in [1, 2] {
                let sent = Some((1, word));
                liveness.saw(Beat { word, sent }, start, start);
            }
            liveness.saw(
                Beat { word: 3, sent },
                start + asked_ms * MS,
                start + read_ms * MS,
            );
            liveness.silent.as_millis()
        };
        let next = Some((1, 100_000_002));
        assert_eq!(silent_ms(next, 250, 251), 151);
        assert_eq!(silent_ms(next, 250, 900), 150, "a slow read");
        assert_eq!(silent_ms(next, 900, 901), 0, "the backup has slept");
        assert_eq!(silent_ms(Some((1, 0)), 250, 251), 0, "a clock was set back");
        assert_eq!(silent_ms(Some((2, 9)), 250, 251), 0, "another owner");
        assert_eq!(silent_ms(None, 250, 251), 0, "a torn record");
    }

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
        liveness.saw(STILL, now, now);
        for after_ms in looks {
            now += after_ms * MS;
            liveness.saw(STILL, now, now);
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

    /// When a backup suspects whose mirror has had this word since 1,000 by the owner's clock.
    fn suspects_at_ms(word: u64, suspect_after_ms: u32, elsewhere: fn(u64) -> Vec<u64>) -> Option<u64> {
        let mut liveness = Liveness::new(&BackupOptions {
            suspect_after: suspect_after_ms * MS,
            ..BackupOptions::default()
        });
        let (start, sent) = (Instant::now(), Some((1, 1000)));
        (0..5000).step_by(20).find(|ms| {
            let now = start + Duration::from_millis(*ms);
            liveness.saw(Beat { word, sent }, now, now);
            liveness.saw_elsewhere(elsewhere(*ms), now);
            liveness.suspect(&Watched::default(), true, false).is_some()
        })
    }

    #[test]
    fn only_new_and_later_heartbeats_on_other_members_are_signs_of_life() {
        assert_eq!(suspects_at_ms(7, 200, |ms| vec![1000 + ms.min(800)]), Some(1000));
        assert_eq!(
            suspects_at_ms(7, 200, |ms| vec![ms]),
            Some(200),
            "a lagging mirror"
        );
        assert_eq!(
            suspects_at_ms(7, 200, |_| vec![u64::MAX]),
            Some(200),
            "another clock"
        );
        assert_eq!(suspects_at_ms(7, 200, |ms| vec![u64::MAX, 1000 + ms]), None);
    }

    #[test]
    fn an_owner_on_a_lossy_network_has_at_least_a_second() {
        let times = [0, 200, 3000].map(|ms| suspects_at_ms(LOSSY_BIT | 7, ms, |_| Vec::new()));
        assert_eq!(times, [None, Some(1000), Some(3000)]);
    }

    #[test]
    fn an_outage_begins_with_the_last_heartbeat_however_late_the_backup_reads_that() {
        let (mut liveness, start) = (Liveness::new(&BackupOptions::default()), Instant::now());
        for (sent_ms, read_ms) in [(0, 0), (20, 20), (100, 3000)] {
            let (sent, now) = (Some((1, sent_ms * 1_000_000)), start + read_ms * MS);
            liveness.saw(Beat { word: sent_ms, sent }, now, now);
        }
        liveness.sign_of_life();
        // An attempt to take over has failed.
        liveness.forget();
        assert_eq!(liveness.outage(start + 5000 * MS), Duration::ZERO);
        liveness.suspected = Some(1);
        assert_eq!(liveness.outage(start + 5000 * MS), 4900 * MS);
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
            liveness.saw(STILL, now, now);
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
    fn a_primary_that_falls_silent_in_a_pause_is_suspected_later() {
        assert_eq!(suspects_at_ms(PAUSE_BIT | 7, 200, |_| Vec::new()), Some(3200));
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
