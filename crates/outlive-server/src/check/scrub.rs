//! Background scrubbing in a unit's process.
//!
//! It reads the medium like the offline check, but while writers are active, with the same code as
//! `outlive scrub`. The unit itself never interprets a region's bytes; only this thread beside it
//! does. Each unit verifies its own mirror of a region. The manager asks for the damaged ones, and
//! has them repaired.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use outlive::{Pace, Paced, PacedError};
use outlive_layout::catalog::{Catalog, Extent, RegionEntry};
use outlive_layout::metadata::METADATA_PAGE_BYTES;
use outlive_layout::survey::PieceKind;
use outlive_layout::{ReadError, ReadOptions, Reader, RegionId, RegionKind, unread};
use outlive_media::{MediaError, Medium};
use outlive_proto::v1::ScrubState;
use outlive_proto::with_causes;
use outlive_unit::Unit;

use super::Extents;
use super::fsck::{needs_resync, replay};
use crate::ServerError;
use crate::text::count;

/// Longest delay until the process's end is noticed.
const SLICE: Duration = Duration::from_millis(50);
/// Most findings listed in the status; the log has all of them.
const MOST_FINDINGS: usize = 16;
/// Most damaged mirrors that one round names to the manager. The next round names others.
const MOST_MIRRORS: usize = 1024;
/// A round that has found new damage in a mirror is followed by another one after at most this
/// time, so that the status shows the repair.
const AFTER_REPAIR: Duration = Duration::from_secs(60);

/// Attempts to read the catalog while a manager writes to it. Each attempt already includes several
/// retries.
const CATALOG_TRIES: u32 = 20;

/// How a unit scrubs in the background.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Schedule {
    /// Time from the start of one round to the start of the next.
    pub every: Duration,
    /// Most bytes that are read in a second.
    pub rate: u64,
}

impl Schedule {
    /// A round begins `every` so often, and reads at most `rate` bytes a second.
    #[must_use]
    pub fn new(every: Duration, rate: u64) -> Self {
        Self { every, rate }
    }
}

/// The scrubbing thread. Dropping this ends it.
pub struct ScrubThread {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl ScrubThread {
    /// Starts the first round.
    ///
    /// # Errors
    /// [`ServerError::System`] if no thread can be started.
    pub fn start(unit: &Unit, schedule: Schedule) -> Result<Self, ServerError> {
        let stop = Arc::new(AtomicBool::new(false));
        let mut task = Task {
            unit: unit.clone(),
            pace: Pace::new(Some(schedule.rate)),
            stop: Arc::clone(&stop),
            state: ScrubState::default(),
            known: BTreeSet::new(),
            complete: BTreeSet::new(),
        };
        let thread = std::thread::Builder::new().name("scrub".to_owned());
        let thread = thread.spawn(move || task.run(schedule.every));
        Ok(Self {
            stop,
            thread: Some(thread.map_err(ServerError::system("start a thread"))?),
        })
    }
}

impl Drop for ScrubThread {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic was already logged and is in the status.
            let _ = thread.join();
        }
    }
}

struct Task {
    unit: Unit,
    pace: Pace,
    stop: Arc<AtomicBool>,
    state: ScrubState,
    /// Findings that were already logged, so that each is logged once.
    known: BTreeSet<String>,
    /// Findings of the last complete round. An incomplete round cannot show that any of them is
    /// gone.
    complete: BTreeSet<String>,
}

/// Why something was not read.
#[derive(Debug, thiserror::Error)]
enum Broken {
    #[error("the unit ends")]
    Stopped,
    /// The whole medium has failed.
    #[error(transparent)]
    Media(MediaError),
    /// Only this part could not be read.
    #[error("{0}")]
    Unread(String),
}

/// Results of one round.
#[derive(Default)]
struct Round {
    sets: u64,
    outrun: u64,
    damage: BTreeSet<String>,
    /// The parts that were not read, each with the reason.
    unread: BTreeSet<String>,
    /// The mirrored regions with damage.
    mirrors: Vec<RegionId>,
}

impl Round {
    /// Records a part that was not read. Fails only if no other part can be read either.
    fn skip_unread(&mut self, outcome: Result<(), Broken>) -> Result<(), Broken> {
        match outcome {
            Err(Broken::Unread(reason)) => {
                self.unread.insert(reason);
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// One line that says why the round is incomplete; empty if it is complete.
    fn incomplete(&self) -> String {
        match (self.unread.first(), self.unread.len()) {
            (None, _) => String::new(),
            (Some(reason), 1) => reason.clone(),
            (Some(reason), count) => format!("{reason}; and {} more, which the log has", count - 1),
        }
    }
}

impl Task {
    fn run(&mut self, every: Duration) {
        self.unit.tell_scrub(self.state.clone());
        loop {
            let began = Instant::now();
            let mut round = Round::default();
            match self.round(&mut round) {
                Ok(()) => {}
                Err(Broken::Stopped) => return,
                Err(error) => {
                    round.unread.insert(format!("broken off: {error}"));
                }
            }
            let is_repaired = !round.mirrors.is_empty() && !round.damage.is_subset(&self.known);
            let every = match is_repaired {
                true => every.min(began.elapsed() + AFTER_REPAIR),
                false => every,
            };
            self.publish(round);
            while began.elapsed() < every {
                if self.stop.load(Ordering::Relaxed) {
                    return;
                }
                std::thread::sleep(SLICE.min(every.saturating_sub(began.elapsed())));
            }
        }
    }

    fn publish(&mut self, mut round: Round) {
        for reason in &round.unread {
            tracing::error!(reason, "scrubbing did not read everything");
        }
        if round.unread.is_empty() {
            self.complete.clone_from(&round.damage);
        } else {
            round.damage.extend(self.complete.iter().cloned());
        }
        for finding in round.damage.difference(&self.known) {
            tracing::error!(finding, "scrubbing found damage");
        }
        for finding in self.known.difference(&round.damage) {
            tracing::info!(finding, "scrubbing found damage before, and not any more");
        }
        let ended = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let incomplete = u64::from(!round.unread.is_empty());
        self.state = ScrubState {
            rounds: self.state.rounds + 1 - incomplete,
            ended_unix_ms: u64::try_from(ended.as_millis()).unwrap_or(u64::MAX),
            sets: round.sets,
            bytes: self.pace.bytes(),
            found: round.damage.len() as u64,
            findings: round.damage.iter().take(MOST_FINDINGS).cloned().collect(),
            incomplete: round.incomplete(),
            incomplete_rounds: self.state.incomplete_rounds + incomplete,
            outrun: round.outrun,
            damaged_mirrors: round
                .mirrors
                .iter()
                .take(MOST_MIRRORS)
                .map(|id| id.0.to_vec())
                .collect(),
        };
        self.known = round.damage;
        self.unit.tell_scrub(self.state.clone());
    }

    fn round(&mut self, round: &mut Round) -> Result<(), Broken> {
        let superblock = self.unit.volume().superblock_problems();
        round.damage.extend(superblock);
        let (id, extent) = self.catalog_extent();
        let scrubbed = self.checkpoint("catalog", id, vec![extent], 0, extent.len, round);
        round.skip_unread(scrubbed)?;
        let catalog = match self.catalog(round) {
            Ok(catalog) => catalog,
            // Without the catalog the regions are unknown.
            Err(error) => return round.skip_unread(Err(error)),
        };
        for entry in catalog.regions_by_name() {
            let is_mirrored = catalog.members(entry.region).is_some();
            if is_mirrored && self.needs_resync(entry) {
                continue;
            }
            let mut found = Round::default();
            let scrubbed = self.region(entry, &mut found);
            found.skip_unread(scrubbed)?;
            // A mirror that was left out meanwhile is being overwritten piece by piece.
            let moved = !(found.damage.is_empty() && found.unread.is_empty())
                && (self.has_moved(entry, round)? || is_mirrored && self.needs_resync(entry));
            round.sets += found.sets;
            if !moved {
                round.outrun += found.outrun;
                round
                    .mirrors
                    .extend((is_mirrored && !found.damage.is_empty()).then_some(entry.region));
                round.damage.append(&mut found.damage);
                round.unread.append(&mut found.unread);
            }
        }
        Ok(())
    }

    /// Whether this unit is a witness of the region, or a mirror that is not in sync.
    fn needs_resync(&self, entry: &RegionEntry) -> bool {
        let volume = self.unit.volume();
        let data = Extents::new(Arc::clone(volume.medium()), entry.extents.clone());
        let mut data = data.behind(METADATA_PAGE_BYTES as u64);
        // If the medium fails, the scrub of the region says so.
        needs_resync(entry, volume.geometry().unit.0, &mut data).unwrap_or(false)
    }

    fn region(&mut self, entry: &RegionEntry, found: &mut Round) -> Result<(), Broken> {
        if entry.kind == RegionKind::Checkpoint {
            let skip = METADATA_PAGE_BYTES as u64;
            let extents = entry.extents.clone();
            self.checkpoint(&entry.name, entry.region, extents, skip, entry.size, found)
        } else {
            self.raw(entry, found)
        }
    }

    /// Whether the region was deleted or resized during the scrub. Then the findings may concern
    /// bytes that belong to another region by now.
    fn has_moved(&mut self, entry: &RegionEntry, round: &mut Round) -> Result<bool, Broken> {
        match self.catalog(round) {
            Ok(now) => Ok(now
                .region_named(&entry.name)
                .is_none_or(|now| !same_extents(now, entry))),
            // Keep the findings: nothing contradicts them.
            Err(error) => round.skip_unread(Err(error)).map(|()| false),
        }
    }

    fn catalog_extent(&self) -> (RegionId, Extent) {
        let geometry = self.unit.volume().geometry();
        let extent = Extent {
            start: geometry.catalog_data_start(),
            len: geometry.catalog_data_len(),
        };
        (RegionId(geometry.catalog_region), extent)
    }

    /// Reads the current catalog. If it is damaged, that is a finding, too.
    fn catalog(&mut self, round: &mut Round) -> Result<Catalog, Broken> {
        let (id, extent) = self.catalog_extent();
        let geometry = self.unit.volume().geometry();
        let allocatable = Extent {
            start: geometry.allocatable_start,
            len: geometry.allocatable_len,
        };
        for _ in 0..CATALOG_TRIES {
            let read = self.paced(vec![extent], 0, |source| {
                let mut reader = Reader::open(source, id, extent.len)?;
                reader.read(source, &ReadOptions::default())
            });
            let problem = match read {
                Ok(reading) => match replay(reading.snapshot.as_ref(), &reading.updates, allocatable) {
                    Ok(catalog) => return Ok(catalog),
                    Err(problem) => problem,
                },
                // A manager is writing to it.
                Err(ReadError::Busy { .. }) => {
                    self.pause(SLICE)?;
                    continue;
                }
                Err(error) => problem_of("catalog", error)?,
            };
            round.damage.insert(format!("catalog: {problem}"));
            let reason = format!("no region was read, since the catalog cannot be: {problem}");
            return Err(Broken::Unread(reason));
        }
        let reason = "no region was read, since the catalog changed faster than it could be read";
        Err(Broken::Unread(reason.to_owned()))
    }

    fn checkpoint(
        &mut self,
        name: &str,
        id: RegionId,
        extents: Vec<Extent>,
        skip: u64,
        size: u64,
        round: &mut Round,
    ) -> Result<(), Broken> {
        let scrubbed = self.paced(extents, skip, |source| {
            let scrubbed = Reader::open(source, id, size)?.scrub(source, &mut |_| {})?;
            Ok((scrubbed, source.survey_raw_part(id, size)?))
        });
        match scrubbed {
            Ok((mut scrubbed, raw_part)) => {
                if id == self.catalog_extent().0 {
                    scrubbed.forget_history();
                }
                let mut chunks = raw_part
                    .lost
                    .iter()
                    .filter(|piece| piece.kind == PieceKind::Chunk);
                if let Some(first) = chunks.next() {
                    let (count, offset) = (count(1 + chunks.count() as u64, "chunk"), first.offset);
                    let finding =
                        format!("{name}: contents of files: damage in {count}, first at offset {offset}");
                    round.damage.insert(finding);
                }
                round.sets += scrubbed.sets;
                round.outrun += u64::from(scrubbed.outrun);
                let damage = scrubbed.findings.iter().filter(|finding| !finding.is_harmless());
                round
                    .damage
                    .extend(damage.map(|finding| format!("{name}: {finding}")));
            }
            Err(error) => {
                let problem = problem_of(name, error)?;
                round.damage.insert(format!("{name}: {problem}"));
            }
        }
        Ok(())
    }

    fn raw(&mut self, entry: &RegionEntry, round: &mut Round) -> Result<(), Broken> {
        let name = &entry.name;
        let scanned = self.paced(entry.extents.clone(), METADATA_PAGE_BYTES as u64, |source| {
            unread::scan(source, 0..entry.size)
        });
        let unread = match scanned {
            Ok(unread) => unread,
            Err(error) => {
                let problem = problem_of(name, error)?;
                round.damage.insert(format!("{name}: {problem}"));
                return Ok(());
            }
        };
        let messages = unread.messages();
        round
            .damage
            .extend(messages.iter().map(|(_, message)| format!("{name}: {message}")));
        match unread.gave_up_at {
            Some(offset) => Err(Broken::Unread(format!(
                "{name}: given up at offset {offset}, since the device fails"
            ))),
            None => Ok(()),
        }
    }

    fn pause(&self, mut pause: Duration) -> Result<(), Broken> {
        while !pause.is_zero() {
            if self.stop.load(Ordering::Relaxed) {
                return Err(Broken::Stopped);
            }
            let now = pause.min(SLICE);
            std::thread::sleep(now);
            pause -= now;
        }
        Ok(())
    }

    /// Reads extents at the configured rate, until the unit stops.
    fn paced<T>(
        &mut self,
        extents: Vec<Extent>,
        skip: u64,
        read: impl FnOnce(&mut Paced<'_, '_, Extents>) -> T,
    ) -> T {
        let medium: Arc<Medium> = Arc::clone(self.unit.volume().medium());
        let mut progress = |_| match self.stop.load(Ordering::Relaxed) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        };
        let extents = Extents::new(medium, extents).behind(skip);
        read(&mut Paced::new(extents, &mut self.pace, &mut progress))
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // The status must not keep showing the result of the last good round.
            self.state.incomplete =
                "scrubbing has ended by a panic, which the log has: restart the unit, and report it"
                    .to_owned();
            self.unit.tell_scrub(self.state.clone());
        }
    }
}

/// Describes the error if the region's bytes caused it. Any other error is returned as [`Broken`].
fn problem_of(name: &str, error: ReadError<PacedError<MediaError>>) -> Result<String, Broken> {
    match error {
        ReadError::Source {
            source: PacedError::Stopped,
            ..
        } => Err(Broken::Stopped),
        ReadError::Source {
            source: PacedError::Source(error @ MediaError::Poisoned { .. }),
            ..
        } => Err(Broken::Media(error)),
        ReadError::Source {
            source: PacedError::Source(error),
            ..
        } if !error.is_unreadable() => Err(Broken::Unread(format!("{name}: {}", with_causes(&error)))),
        error @ (ReadError::Source { .. } | ReadError::Corrupt { .. } | ReadError::NotACheckpoint) => {
            Ok(error.to_string())
        }
        // The region was busy, or this process reached a limit. That says nothing about the region.
        error => Err(Broken::Unread(format!("{name}: {error}"))),
    }
}

fn same_extents(one: &RegionEntry, other: &RegionEntry) -> bool {
    (one.region, one.size, &one.extents) == (other.region, other.size, &other.extents)
}

#[cfg(test)]
mod tests {
    use outlive_media::MediaSpec;
    use outlive_unit::{AttachSecret, UnitOptions};

    use super::*;

    fn task() -> Task {
        let spec: MediaSpec = "memory:size=16MiB".parse().unwrap();
        let options = UnitOptions::new(AttachSecret::of_nobody());
        Task {
            unit: Unit::on(spec.open_volume().unwrap(), options),
            pace: Pace::new(None),
            stop: Arc::default(),
            state: ScrubState::default(),
            known: BTreeSet::new(),
            complete: BTreeSet::new(),
        }
    }

    fn round(task: &mut Task) {
        let mut round = Round::default();
        task.round(&mut round).unwrap();
        task.publish(round);
    }

    #[test]
    fn a_round_without_a_catalog_is_none_and_says_why() {
        let mut task = task();
        round(&mut task);
        let clean = task.state.clone();
        let (_, extent) = task.catalog_extent();
        let medium = Arc::clone(task.unit.volume().medium());
        medium
            .store(extent.start, &vec![0x5a; usize::try_from(extent.len).unwrap()])
            .unwrap();
        round(&mut task);
        assert_eq!(
            (task.state.rounds, task.state.incomplete_rounds),
            (clean.rounds, clean.incomplete_rounds + 1)
        );
        assert!(task.state.incomplete.contains("catalog"), "{:?}", task.state);
        assert!(task.state.found > 0, "{:?}", task.state);
    }

    #[test]
    fn what_was_found_stands_until_a_whole_round_disproves_it() {
        let mut task = task();
        let found = |damage: &[&str], incomplete: Option<&str>| Round {
            damage: damage.iter().map(|&text| text.to_owned()).collect(),
            unread: incomplete.map(str::to_owned).into_iter().collect(),
            ..Round::default()
        };
        task.publish(found(&["a"], None));
        for _ in 0..3 {
            task.publish(found(&["b"], Some("broken off")));
        }
        assert_eq!(task.state.findings, ["a", "b"]);
        assert_eq!((task.state.rounds, task.state.incomplete_rounds), (1, 3));
        assert_eq!(task.state.incomplete, "broken off");
        task.publish(found(&[], None));
        assert_eq!(
            (
                task.state.found,
                task.state.rounds,
                task.state.incomplete.as_str()
            ),
            (0, 2, "")
        );
    }

    #[test]
    fn busy_is_no_damage() {
        let busy = problem_of("orders", ReadError::Busy { attempts: 8 });
        assert!(matches!(busy, Err(Broken::Unread(reason)) if reason.starts_with("orders: ")));
        let damaged = problem_of("orders", ReadError::NotACheckpoint);
        assert!(damaged.is_ok());
    }

    #[test]
    fn only_a_medium_that_refuses_everything_ends_a_round() {
        let error = |source| ReadError::Source {
            offset: 0,
            len: 1,
            source: PacedError::Source(source),
        };
        let out_of_memory = MediaError::Load {
            at: 0,
            len: 1,
            source: std::io::ErrorKind::OutOfMemory.into(),
        };
        let mut round = Round::default();
        let unread = problem_of("orders", error(out_of_memory)).map(drop);
        round.skip_unread(unread).unwrap();
        assert!(
            round.incomplete().starts_with("orders: "),
            "{}",
            round.incomplete()
        );
        assert_eq!(round.damage, BTreeSet::new(), "that is no damage");
        let refuses = MediaError::Poisoned {
            reason: "gone".to_owned(),
        };
        let refuses = problem_of("orders", error(refuses)).map(drop);
        assert!(matches!(round.skip_unread(refuses), Err(Broken::Media(_))));
    }

    #[test]
    fn a_panic_shows_in_status() {
        let task = task();
        let unit = task.unit.clone();
        let panicked = std::thread::spawn(move || {
            let _task = task;
            panic!("on purpose");
        });
        assert!(panicked.join().is_err());
        let told = unit.scrub_told().unwrap();
        assert!(told.incomplete.contains("ended by a panic"), "{told:?}");
    }
}
