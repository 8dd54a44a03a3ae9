//! The pair's own time, with which requests are journalled.
//!
//! Hosts disagree about the time of day. If a successor used its own clock, the pair's time would
//! jump: a lock of 60 s could expire immediately, or stay for as long as that clock is behind.
//! Therefore a backup tracks the offset between the pair's time and its own clock. When it takes
//! over, it continues with this offset and reduces it slowly ([`SLEW`]).
//!
//! A set shows the pair's time only as far as its age is known. So the offset changes only when a
//! set contradicts it, and a stall of either member does not pass for a difference of clocks.
//!
//! An idle pair journals nothing. Its backup goes by the earlier of its own clock and the one in
//! the primary's heartbeats, also across jumps, so that nothing expires early.
//!
//! No member can tell a wrong jump of its host's clock from a correction, so the pair's time
//! follows neither. One case is left to NTP: a member that reads a region without having followed
//! its primary has only its host's clock.

use super::event::Clock;

/// The offset to the host's clock shrinks by one part in this many of the time that passes.
const SLEW: u64 = 100;

/// If a host's time of day advances by this much more or less than its monotonic clock, it has
/// jumped. Smaller differences come from rounding, and from NTP that slows a clock down or speeds
/// it up.
const JUMP_MS: i64 = 100;

/// A smaller offset counts as none, so that times of day pass unchanged under ordinary clocks.
const NEGLIGIBLE_MS: i64 = 1000;

/// A heartbeat is recent if the region had another one at most this long ago.
const RECENT_MS: u64 = 1000;

/// What a backup has seen of the primary's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Heartbeat {
    #[default]
    Unseen,
    /// Its time, and the monotonic time when it was read. It may be of any age.
    Read(u64, u64),
    Compared,
}

/// The time that a primary had at least reached when a backup read one of its sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reached {
    generation: u64,
    at_ms: u64,
    mono_ms: u64,
}

/// The offset between the pair's time and the host's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PairClock {
    /// How far the pair's time is ahead of the host's.
    ahead_ms: i64,
    /// Whether the member has seen the pair's time, or has set it.
    is_known: bool,
    heartbeat: Heartbeat,
    reached: Option<Reached>,
    /// The host's clocks at the last call.
    last: Option<Clock>,
    /// Monotonic time up to which `ahead_ms` has been reduced.
    slewed_ms: u64,
}

impl PairClock {
    /// The pair's time, from the host's clocks. `serves`: whether this member is primary.
    pub(super) fn now(&mut self, host: Clock, serves: bool) -> u64 {
        self.is_known |= serves;
        if let Some(last) = self.last.replace(host) {
            let passed_ms = difference(host.mono_ms, last.mono_ms);
            let jumped_ms = difference(host.unix_ms, last.unix_ms) - passed_ms;
            if jumped_ms.abs() >= JUMP_MS {
                let unmoved_ms = self.ahead_ms - jumped_ms;
                self.heartbeat = Heartbeat::Unseen;
                self.ahead_ms = match self.is_known {
                    true => unmoved_ms,
                    false => unmoved_ms.min(0),
                };
            }
        }
        if serves {
            self.slew(host.mono_ms);
        } else {
            self.slewed_ms = host.mono_ms;
        }
        self.read(host)
    }

    /// The member has read a set that the primary of `generation` journalled at `at_ms`. The set
    /// was not yet there at the monotonic time `absent_ms`.
    pub(super) fn observe(&mut self, generation: u64, at_ms: u64, absent_ms: u64) {
        let Some(host) = self.last else { return };
        // A slow primary journals a time that is long past, but its clock has run on meanwhile.
        let earlier = self
            .reached
            .filter(|it| it.generation == generation)
            .map_or(0, |it| {
                let passed_ms = host.mono_ms.saturating_sub(it.mono_ms);
                it.at_ms.saturating_add(passed_ms - passed_ms.div_ceil(SLEW))
            });
        let (at_ms, mono_ms) = (at_ms.max(earlier), host.mono_ms);
        self.reached = Some(Reached {
            generation,
            at_ms,
            mono_ms,
        });
        self.is_known = true;
        if !(at_ms..=at_ms.saturating_add(mono_ms.saturating_sub(absent_ms))).contains(&self.read(host)) {
            self.ahead_ms = difference(at_ms, host.unix_ms);
        }
    }

    /// Whether the host's clock is still to be compared with the primary's.
    pub(super) fn wants_heartbeat(&self) -> bool {
        !self.is_known && self.heartbeat != Heartbeat::Compared
    }

    /// A backup has just read that the primary's last heartbeat was at `at_ms`.
    pub(super) fn saw_heartbeat(&mut self, host: Clock, at_ms: u64) {
        self.now(host, false);
        self.heartbeat = match self.heartbeat {
            Heartbeat::Read(before_ms, read_ms)
                if before_ms < at_ms && host.mono_ms <= read_ms + RECENT_MS =>
            {
                // Smaller differences may be the heartbeat's age.
                self.ahead_ms = match at_ms + RECENT_MS < host.unix_ms {
                    true => difference(at_ms, host.unix_ms),
                    false => 0,
                };
                Heartbeat::Compared
            }
            _ => Heartbeat::Read(at_ms, host.mono_ms),
        };
    }

    /// See [`Turn::ahead_ms`](crate::Turn::ahead_ms).
    pub(super) fn ahead_ms(&self) -> i64 {
        match self.ahead_ms.saturating_abs() < NEGLIGIBLE_MS {
            true => 0,
            false => self.ahead_ms,
        }
    }

    /// What the host's clock shows at this time of the pair.
    pub(super) fn on_host(&self, at_ms: u64) -> u64 {
        at_ms.saturating_sub_signed(self.ahead_ms)
    }

    /// The member begins to serve. The pair's time continues from `at_ms` and cannot go back before
    /// it.
    pub(super) fn go_on_from(&mut self, at_ms: u64) {
        if let Some(host) = self.last.filter(|host| self.read(*host) < at_ms) {
            (self.ahead_ms, self.is_known) = (difference(at_ms, host.unix_ms), true);
        }
    }

    fn read(&self, host: Clock) -> u64 {
        host.unix_ms.saturating_add_signed(self.ahead_ms)
    }

    fn slew(&mut self, mono_ms: u64) {
        let steps = mono_ms.saturating_sub(self.slewed_ms) / SLEW;
        self.slewed_ms += steps * SLEW;
        let correction_ms = i64::try_from(steps).unwrap_or(i64::MAX);
        self.ahead_ms -= self.ahead_ms.clamp(-correction_ms, correction_ms);
    }
}

fn difference(a_ms: u64, b_ms: u64) -> i64 {
    i64::try_from(i128::from(a_ms) - i128::from(b_ms)).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A host whose time of day is `ahead_ms` ahead of true time.
    fn host(ahead_ms: i64) -> impl Fn(u64) -> Clock {
        move |mono_ms| Clock {
            mono_ms,
            unix_ms: (10_000_000 + mono_ms).saturating_add_signed(ahead_ms),
        }
    }

    /// A backup that has read a set with true time, and takes over after 200 ms.
    fn successor(at: &impl Fn(u64) -> Clock) -> PairClock {
        let mut clock = PairClock::default();
        clock.now(at(0), false);
        clock.observe(1, 10_000_000, 0);
        clock.now(at(200), false);
        clock.go_on_from(10_000_000);
        clock
    }

    #[test]
    fn a_successors_clock_makes_time_neither_jump_nor_stand_still() {
        for ahead_ms in [-60_000, -500, 0, 500, 60_000] {
            let at = host(ahead_ms);
            let mut clock = successor(&at);
            let mut before_ms = clock.now(at(200), true);
            assert_eq!(before_ms, 10_000_200);
            for mono_ms in (300..60_200).step_by(100) {
                let now_ms = clock.now(at(mono_ms), true);
                let passed_ms = now_ms - before_ms;
                assert!((99..=101).contains(&passed_ms), "{ahead_ms}: {passed_ms}");
                before_ms = now_ms;
            }
        }
    }

    #[test]
    fn a_set_of_a_slow_primary_holds_the_time_back_by_one_percent_at_most() {
        for ahead_ms in [-60_000, 0, 60_000] {
            // Another primary may really have another time.
            for (generation, expected_ms) in [(1, 10_009_900), (2, 10_000_100)] {
                let (at, mut clock) = (host(ahead_ms), PairClock::default());
                clock.now(at(0), false);
                clock.observe(1, 10_000_000, 0);
                clock.now(at(10_000), false);
                clock.observe(generation, 10_000_100, 9990);
                assert_eq!(clock.now(at(10_000), false), expected_ms);
            }
        }
    }

    #[test]
    fn the_hosts_time_is_reached_in_the_end() {
        for ahead_ms in [-500, 500] {
            let at = host(ahead_ms);
            let mut clock = successor(&at);
            // The number of calls makes no difference.
            let times = (200..60_000)
                .step_by(7)
                .map(|mono_ms| (mono_ms, clock.now(at(mono_ms), true)));
            let (mono_ms, pair_ms) = times.last().expect("many");
            assert_eq!(pair_ms, at(mono_ms).unix_ms);
        }
    }

    #[test]
    fn a_member_that_followed_nobody_goes_by_its_host_but_never_back() {
        let at = host(0);
        let mut clock = PairClock::default();
        clock.now(at(0), false);
        clock.go_on_from(9_000_000);
        assert_eq!(clock.now(at(50), true), 10_000_050);
        let mut clock = PairClock::default();
        clock.now(at(0), false);
        clock.go_on_from(20_000_000);
        assert_eq!(
            clock.now(at(50), true),
            20_000_050,
            "it does not wait for the host"
        );
    }

    #[test]
    fn correcting_a_successors_clock_does_not_move_the_pairs_time() {
        for wrong_ms in [-1_800_000, 1_800_000] {
            let mut clock = successor(&host(wrong_ms));
            assert_eq!(clock.on_host(10_000_200), host(wrong_ms)(200).unix_ms);
            assert_eq!(clock.now(host(0)(250), true), 10_000_250, "{wrong_ms}");
        }
    }

    #[test]
    fn the_backup_of_an_idle_pair_forgets_that_its_clock_was_ahead() {
        let mut clock = PairClock::default();
        clock.now(host(1_800_000)(0), false);
        assert_eq!(clock.now(host(0)(50), false), 10_000_050);
    }

    #[test]
    fn only_a_recent_heartbeat_holds_a_fast_clock_back() {
        let fast = host(1_800_000);
        for (read_ms, beat_ms, expected_ms) in [
            (50, 10_000_050, 10_000_050),
            (50, 10_000_000, 11_800_050),
            (9000, 10_000_050, 11_809_000),
        ] {
            let mut clock = PairClock::default();
            clock.saw_heartbeat(fast(0), 10_000_000);
            clock.saw_heartbeat(fast(read_ms), beat_ms);
            assert_eq!(clock.now(fast(read_ms), true), expected_ms);
        }
    }

    #[test]
    fn no_jump_of_a_primarys_clock_moves_the_pairs_time() {
        for jump_ms in [-3_600_000, 3_600_000] {
            let mut clock = PairClock::default();
            clock.now(host(0)(0), true);
            assert!(clock.now(host(jump_ms)(100), true).abs_diff(10_000_100) <= 1);
            assert!(clock.ahead_ms().abs_diff(-jump_ms) <= 1);
            assert!(clock.now(host(0)(200), true).abs_diff(10_000_200) <= 2);
            assert_eq!(clock.ahead_ms(), 0);
        }
    }

    #[test]
    fn the_backup_of_an_idle_pair_does_not_follow_a_jump_forward() {
        let mut clock = PairClock::default();
        clock.now(host(0)(0), false);
        assert_eq!(clock.now(host(3_600_000)(100), false), 10_000_100);
        assert_eq!(clock.now(host(0)(200), false), 10_000_200);
    }
}
