//! Background scrubbing in a unit's process.
//!
//! It reads the medium like the offline check, but while writers are active, with the same code as
//! `outlive scrub`. The unit itself never interprets a region's bytes; only this thread beside it
//! does. Each unit verifies its own copy of a region. The manager asks for the damaged ones, and
//! has them repaired.
//!
//! The first round begins with the unit, because anything may have happened to a medium while its
//! host was down. Until that round ends, the site's status is unknown. Regions with findings, and
//! those that a client has reported, are verified out of turn.

mod ledger;
#[cfg(test)]
mod pinned_tests;
mod verifier;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use outlive::ScrubOptions;
use outlive::layers::Pace;
use outlive_layout::RegionId;
use outlive_layout::catalog::Catalog;
use outlive_proto::v1::ScrubState;
use outlive_unit::Unit;

use self::ledger::Ledger;
use self::verifier::{Broken, Outcome, Verifier};
use crate::ServerError;

/// The pause before findings are verified again is this many times as long as that took last.
const RECHECK_PAUSE_FACTOR: u32 = 4;
/// Bounds of that pause.
const SHORTEST_RECHECK: Duration = Duration::from_secs(1);
const LONGEST_RECHECK: Duration = Duration::from_secs(600);
/// Interval for the catalog between rounds. It is small, and every region depends on it.
const CATALOG_CHECK: Duration = Duration::from_secs(60);

/// How a unit scrubs in the background.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Schedule {
    /// Time from the start of one round to the start of the next, or [`Self::NEVER`].
    pub every: Duration,
    /// Most bytes that are read in a second.
    pub rate: u64,
}

impl Schedule {
    /// No rounds, not even at the start. Only regions that clients report are verified.
    pub const NEVER: Duration = Duration::MAX;
    /// At the default rate, a round of this length covers 2.6 TiB.
    pub const DEFAULT_EVERY: Duration = Duration::from_secs(24 * 60 * 60);

    /// A round begins `every` so often, and reads at most `rate` bytes a second.
    #[must_use]
    pub fn new(every: Duration, rate: u64) -> Self {
        Self { every, rate }
    }
}

impl Default for Schedule {
    fn default() -> Self {
        Self::new(Self::DEFAULT_EVERY, ScrubOptions::DEFAULT_RATE)
    }
}

/// The scrubbing thread. Dropping this ends it.
pub struct ScrubThread {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl ScrubThread {
    /// Starts the first round. If the unit has no regions, that round is over when this returns.
    /// Call it before a manager can attach, so that no status misses the round.
    ///
    /// # Errors
    /// [`ServerError::System`] if no thread can be started.
    pub fn start(unit: &Unit, schedule: Schedule) -> Result<Self, ServerError> {
        let mut task = Task::new(unit, schedule);
        let stop = Arc::clone(&task.verifier.stop);
        task.step();
        task.publish();
        let thread = std::thread::Builder::new().name("scrub".to_owned());
        let thread = thread.spawn(move || task.run());
        let thread = thread.map_err(ServerError::system("start a thread"))?;
        unit.scrub_on(thread.thread().clone());
        Ok(Self {
            stop,
            thread: Some(thread),
        })
    }
}

impl Drop for ScrubThread {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // A panic was already logged and is in the status.
            let _ = thread.join();
        }
    }
}

struct Task {
    verifier: Verifier,
    ledger: Ledger,
    every: Duration,
    /// The figures of the rounds, without findings.
    state: ScrubState,
    round: Option<Round>,
    /// `None`: never.
    next_round: Option<Instant>,
    /// When the catalog and the findings were last verified.
    rechecked: Instant,
    recheck_pause: Duration,
}

/// A round in progress.
struct Round {
    catalog: Catalog,
    /// The regions still to verify, each with its size.
    left: Vec<(RegionId, u64)>,
    total_bytes: u64,
    done_bytes: u64,
    sets: u64,
    outrun: u64,
}

impl Round {
    /// Below 100, with `more` bytes of the present region.
    fn percent(&self, more: u64) -> u32 {
        let percent = u128::from(self.done_bytes + more) * 100 / u128::from(self.total_bytes.max(1));
        u32::try_from(percent).unwrap_or(u32::MAX).min(99)
    }
}

impl Task {
    fn new(unit: &Unit, schedule: Schedule) -> Self {
        let is_off = schedule.every == Schedule::NEVER;
        let verifier = Verifier {
            unit: unit.clone(),
            pace: Pace::new(Some(schedule.rate)),
            stop: Arc::default(),
        };
        Self {
            ledger: Ledger::new(verifier.catalog_extent().0),
            verifier,
            every: schedule.every,
            state: ScrubState {
                is_off,
                first_round_percent: (!is_off).then_some(0),
                ..ScrubState::default()
            },
            round: None,
            next_round: (!is_off).then(Instant::now),
            rechecked: Instant::now(),
            recheck_pause: SHORTEST_RECHECK,
        }
    }

    fn run(&mut self) {
        while !self.verifier.stop.load(Ordering::Relaxed) {
            if self.step() {
                continue;
            }
            // A request and a stop unpark the thread.
            match self.next_round.into_iter().chain(self.next_recheck()).min() {
                Some(next) => std::thread::park_timeout(next.saturating_duration_since(Instant::now())),
                None => std::thread::park(),
            }
        }
    }

    /// Does the work out of turn that is due, and then one part of a round, so that neither starves
    /// the other. Returns whether there was any work.
    fn step(&mut self) -> bool {
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= Instant::now());
        let requests = self.verifier.unit.scrub_requests();
        let is_recheck = is_due(self.next_recheck());
        let is_out_of_turn = is_recheck || !requests.is_empty();
        if is_out_of_turn {
            let began = Instant::now();
            let mut regions = if is_recheck {
                self.ledger.suspects()
            } else {
                Vec::new()
            };
            regions.extend(requests.iter().map(|request| RegionId(request.region.0)));
            if let Err(error) = self.verify_out_of_turn(&regions) {
                self.note_broken(&error);
            }
            if is_recheck {
                let pause = began.elapsed() * RECHECK_PAUSE_FACTOR;
                self.recheck_pause = pause.clamp(SHORTEST_RECHECK, LONGEST_RECHECK);
                self.rechecked = Instant::now();
            }
            self.publish();
            for request in requests {
                self.verifier.unit.finish_scrub_request(request);
            }
        }
        let advanced = match self.round.take() {
            Some(round) => self.verify_next(round),
            None if is_due(self.next_round) => self.begin_round(),
            None => return is_out_of_turn,
        };
        if let Err(error) = advanced {
            self.note_broken(&error);
            self.abandon_round();
        }
        true
    }

    fn next_recheck(&self) -> Option<Instant> {
        match self.ledger.has_suspects() {
            true => Some(self.rechecked + self.recheck_pause),
            false => (!self.state.is_off).then(|| self.rechecked + CATALOG_CHECK),
        }
    }

    fn verify_out_of_turn(&mut self, regions: &[RegionId]) -> Result<(), Broken> {
        let Some((catalog, _)) = self.verify_catalog()? else {
            return Ok(());
        };
        for &id in regions {
            let outcome = self
                .verifier
                .region(id, &catalog, self.ledger.of(id), &mut |_| {})?;
            self.ledger.record(id, outcome);
        }
        Ok(())
    }

    /// Returns the catalog and the number of its sets, if it can be read.
    fn verify_catalog(&mut self) -> Result<Option<(Catalog, u64)>, Broken> {
        let (outcome, catalog) = self.verifier.catalog()?;
        let sets = outcome.sets;
        self.ledger.record_catalog(outcome);
        if let Some(catalog) = &catalog {
            self.ledger
                .forget_regions_unless(|id| catalog.region(id).is_some());
        }
        Ok(catalog.map(|catalog| (catalog, sets)))
    }

    fn begin_round(&mut self) -> Result<(), Broken> {
        self.next_round = Instant::now().checked_add(self.every);
        let Some((catalog, sets)) = self.verify_catalog()? else {
            self.abandon_round();
            return Ok(());
        };
        let mut left: Vec<_> = catalog
            .regions_by_name()
            .map(|entry| (entry.region, entry.size))
            .collect();
        left.reverse();
        self.publish();
        self.go_on(Round {
            total_bytes: left.iter().map(|(_, size)| size).sum(),
            done_bytes: 0,
            catalog,
            left,
            sets,
            outrun: 0,
        });
        Ok(())
    }

    fn verify_next(&mut self, mut round: Round) -> Result<(), Broken> {
        if let Some((id, size)) = round.left.pop() {
            let (unit, state, ledger) = (self.verifier.unit.clone(), &mut self.state, &self.ledger);
            let mut read = 0;
            let mut progress = |bytes| {
                read += bytes;
                let percent = round.percent(read.min(size));
                if state.first_round_percent.is_some_and(|told| told < percent) {
                    state.first_round_percent = Some(percent);
                    unit.tell_scrub(ledger.report(state.clone()));
                }
            };
            let outcome = self
                .verifier
                .region(id, &round.catalog, ledger.of(id), &mut progress)?;
            round.done_bytes += size;
            round.sets += outcome.sets;
            round.outrun += u64::from(outcome.is_outrun);
            if self.ledger.record(id, outcome) && !round.left.is_empty() {
                self.publish();
            }
        }
        self.go_on(round);
        Ok(())
    }

    fn go_on(&mut self, round: Round) {
        if round.left.is_empty() {
            self.state.first_round_percent = None;
            self.end_round(round.sets, round.outrun);
        } else {
            self.round = Some(round);
        }
    }

    /// Ends a round that has not reached all regions. The next one follows soon.
    fn abandon_round(&mut self) {
        self.next_round = Some(Instant::now() + self.every.min(SHORTEST_RECHECK));
        if !self.verifier.stop.load(Ordering::Relaxed) {
            self.end_round(0, 0);
        }
    }

    fn end_round(&mut self, sets: u64, outrun: u64) {
        let ended = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.state.ended_unix_ms = u64::try_from(ended.as_millis()).unwrap_or(u64::MAX);
        (self.state.sets, self.state.outrun) = (sets, outrun);
        match self.ledger.is_complete() {
            true => self.state.rounds += 1,
            false => self.state.incomplete_rounds += 1,
        }
        self.publish();
    }

    fn note_broken(&mut self, error: &Broken) {
        if !matches!(error, Broken::Stopped) {
            self.ledger.record_catalog(Outcome {
                unread: Some(format!("broken off: {error}")),
                ..Outcome::default()
            });
        }
    }

    fn publish(&mut self) {
        self.state.bytes = self.verifier.pace.bytes();
        self.verifier
            .unit
            .tell_scrub(self.ledger.report(self.state.clone()));
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // The status must not keep showing the result of the last good round.
            self.verifier.unit.tell_scrub(ScrubState {
                incomplete:
                    "scrubbing has ended by a panic, which the log has: restart the unit, and report it"
                        .to_owned(),
                ..self.ledger.report(self.state.clone())
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use outlive_media::MediaSpec;
    use outlive_unit::{AttachSecret, UnitOptions};

    use super::*;

    fn unit() -> Unit {
        let spec: MediaSpec = "memory:size=16MiB".parse().unwrap();
        Unit::on(
            spec.open_volume().unwrap(),
            UnitOptions::new(AttachSecret::of_nobody()),
        )
    }

    fn task() -> Task {
        Task::new(&unit(), Schedule::default())
    }

    fn told(task: &Task) -> ScrubState {
        task.verifier.unit.scrub_told().unwrap()
    }

    #[test]
    fn a_new_medium_is_verified_when_its_scrub_has_started() {
        let unit = unit();
        let _thread = ScrubThread::start(&unit, Schedule::default()).unwrap();
        let told = unit.scrub_told().unwrap();
        assert_eq!(
            (told.rounds, told.found, told.first_round_percent),
            (1, 0, None),
            "{told:?}"
        );
    }

    #[test]
    fn a_round_without_a_catalog_is_none_and_says_why() {
        let mut task = task();
        task.begin_round().unwrap();
        let clean = told(&task);
        let (_, extent) = task.verifier.catalog_extent();
        let medium = Arc::clone(task.verifier.unit.volume().medium());
        medium
            .store(extent.start, &vec![0x5a; usize::try_from(extent.len).unwrap()])
            .unwrap();
        task.begin_round().unwrap();
        let state = told(&task);
        assert_eq!(
            (state.rounds, state.incomplete_rounds),
            (clean.rounds, clean.incomplete_rounds + 1)
        );
        assert!(state.incomplete.contains("catalog"), "{state:?}");
        assert!(state.found > 0 && state.is_catalog_damaged, "{state:?}");
    }

    #[test]
    fn what_was_found_stands_until_a_whole_round_disproves_it() {
        let mut task = task();
        let mut round = |damage: &[&str], unread: Option<&str>| {
            let outcome = Outcome {
                damage: damage
                    .iter()
                    .map(|&text| (text.to_owned(), Default::default()))
                    .collect(),
                unread: unread.map(str::to_owned),
                ..Outcome::default()
            };
            task.ledger.record(RegionId([1; 16]), outcome);
            task.end_round(0, 0);
            told(&task)
        };
        let mut state = round(&["a"], None);
        assert_eq!(state.findings, ["a"]);
        for _ in 0..3 {
            state = round(&["b"], Some("broken off"));
        }
        assert_eq!(state.findings, ["a", "b"]);
        assert_eq!((state.rounds, state.incomplete_rounds), (1, 3));
        assert_eq!(state.incomplete, "broken off");
        let state = round(&[], None);
        assert_eq!((state.found, state.rounds, state.incomplete.as_str()), (0, 2, ""));
    }

    #[test]
    fn a_panic_shows_in_status() {
        let task = task();
        let unit = task.verifier.unit.clone();
        let panicked = std::thread::spawn(move || {
            let _task = task;
            panic!("on purpose");
        });
        assert!(panicked.join().is_err());
        let told = unit.scrub_told().unwrap();
        assert!(told.incomplete.contains("ended by a panic"), "{told:?}");
    }
}
