//! Gives a region more, fewer or larger snapshots, or a smaller size.
//!
//! Slots and journal cannot move over each other safely. So a new region is created beside the old
//! one, receives all that the old one keeps, and replaces it in one step. Until then the old region
//! is unchanged.

mod predecessors;

use std::time::Duration;

use outlive_layout::Geometry;

use crate::layers::Declaration;
use crate::primary::open::reopen::Claim;
use crate::primary::{OpenOptions, Primary, SaveOptions};
use crate::reading::SnapshotInfo;
use crate::status::{Place, RegionView};
use crate::{Backup, Error, RegionSpec, Result, Session, SetKind};

/// Suffix of the new region's name until it replaces the old one. The owner's generation may
/// follow.
const SUFFIX: &str = "+resized";
/// A snapshot is copied in windows of this size, so it may be larger than memory.
const WINDOW_BYTES: u64 = 64 << 20;
/// How long the second mirror of the new region may take to resync.
const CATCH_UP: Duration = Duration::from_secs(60);

/// Fails if the caller wants to stop.
type GoOn<'a, E> = &'a mut dyn FnMut() -> std::result::Result<(), E>;

/// What [`Primary::reshape`] changes. `None` keeps the present value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reshape {
    /// Number of snapshots that are kept.
    pub slots: Option<u32>,
    /// Largest snapshot in bytes.
    pub max_snapshot: Option<u64>,
    /// Size of the region. `None`: the journal keeps its length.
    pub size: Option<u64>,
    /// See [`Primary::keep_for`].
    pub keep_for: Option<Duration>,
    /// Deletes the regions `NAME+resized` and `NAME+resized-GENERATION`, which attempts that hang
    /// or were killed leave behind. This attempt then uses the second name, so that no other owner
    /// ever deletes or fills its new region.
    pub discard_leftover: bool,
}

impl Primary {
    /// Changes the number or the size of the region's snapshots. The region keeps its name, rights
    /// and copies, its snapshots with their labels, times and pins, and its updates. With fewer
    /// slots, the oldest snapshots that are neither held nor pinned go.
    ///
    /// Everything is copied, so the unit needs room for both layouts meanwhile. A copy whose
    /// unit lacks that room goes to another one. Sets get new, higher sequences, which
    /// [`held`](Self::held) follows. Backups must open the region again.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// # let mut primary = session.primary("r", &OpenOptions::default())?;
    /// let max_snapshot = Some(4 << 20);
    /// primary.reshape(&outlive::Reshape { max_snapshot, ..Default::default() })?;
    /// primary.save(vec![7; 4 << 20])?.wait()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::NoSpace`]; [`Error::TooLarge`] if a kept snapshot does not fit; [`Error::Invalid`]
    /// for a region with a raw part; [`Error::RegionExists`] for a
    /// [leftover](Reshape::discard_leftover). The region is then unchanged. [`Error::Fenced`].
    pub fn reshape(&mut self, wanted: &Reshape) -> Result<()> {
        self.reshape_while(wanted, || Ok(()))
    }

    /// Like [`reshape`](Self::reshape). Calls `go_on` between its steps.
    ///
    /// # Errors
    /// Also those of `go_on`. The region is then unchanged.
    pub fn reshape_while<E: From<Error>>(
        &mut self,
        wanted: &Reshape,
        go_on: impl FnMut() -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        self.reshape_without(wanted, &[], go_on)
    }

    /// The same, but these earlier snapshots are not copied. Public only for the command.
    #[doc(hidden)]
    pub fn reshape_without<E: From<Error>>(
        &mut self,
        wanted: &Reshape,
        left_out: &[SnapshotInfo],
        go_on: impl FnMut() -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let (session, name, held) = (self.shared.session.clone(), self.name().to_owned(), self.held());
        self.rebuild(wanted, 0, go_on, |to, go_on| {
            copy_sets(&mut session.backup(&name)?, to, &held, left_out, go_on)
        })
    }

    /// The same, with a raw part of so many bytes. `fill` writes this region's state to the new
    /// one, and returns the sequence at which that state ends here. Public only for the command.
    #[doc(hidden)]
    pub fn rebuild<E: From<Error>>(
        &mut self,
        wanted: &Reshape,
        raw_part: u64,
        mut go_on: impl FnMut() -> std::result::Result<(), E>,
        fill: impl FnOnce(&Self, GoOn<'_, E>) -> std::result::Result<u64, E>,
    ) -> std::result::Result<(), E> {
        self.await_turn(|engine| !engine.is_busy())?;
        let session = self.shared.session.clone();
        let region = session.describe(self.name())?;
        let options = OpenOptions {
            owner: region.owner.clone(),
            level: Some(self.level()),
            heartbeat: self.shared.heartbeat,
            retry_for: Some(self.shared.retry_for),
            ..OpenOptions::default()
        };
        let spec = self.spec(&region, wanted, raw_part)?;
        let name = self.make_way(wanted)?;
        let new = session.create_and_wait(&name, &spec)?;
        let filled = self
            .open_new(&new, &region, &options)
            .map_err(E::from)
            .and_then(|to| {
                let end = fill(&to, &mut go_on)?;
                self.finish_new(&to, end)?;
                go_on()?;
                let held = to.held();
                Ok(to.close().map(|()| held)?)
            });
        let (held, renamed) = self.replace_by(&new, filled)?;
        let claim = self
            .claim
            .insert(Claim::new(renamed.id, renamed.generation, held.clone()));
        let next = session
            .counting_grants(&claim.generation)
            .primary(&region.name, &options)
            .map_err(|error| match error {
                Error::Owned {
                    region, generation, ..
                } if generation > renamed.generation => Error::Fenced { region, generation },
                error => error,
            })?;
        if next.generation() != renamed.generation + 1 {
            // Another process has owned the region in between.
            let (region, generation) = (region.name, next.generation());
            return Err(Error::Fenced { region, generation }.into());
        }
        *self = next;
        Ok(self.hold(&held)?)
    }

    /// Discards leftovers if that is wanted, and returns the name for the new region.
    fn make_way(&self, wanted: &Reshape) -> Result<String> {
        let session = &self.shared.session;
        let stem = format!("{}{SUFFIX}", self.name());
        if !wanted.discard_leftover {
            self.confirm()?.wait()?;
            return Ok(stem);
        }
        let mut leftovers = session.regions()?;
        leftovers.retain(|found| is_copy(&found.name, &stem));
        // After the listing, so that a successor has made none of them.
        self.confirm()?.wait()?;
        for leftover in leftovers {
            // It only takes room, and the next attempt finds it again.
            if let Err(error) = discard(session, &leftover) {
                tracing::warn!(region = leftover.name, %error, "cannot delete a leftover");
            }
        }
        Ok(format!("{stem}-{}", self.generation()))
    }

    /// Gives `new` this region's name if it was `filled`, or else deletes it. Also returns the
    /// sequences of the held snapshots there.
    fn replace_by<E: From<Error>>(
        &self,
        new: &RegionView,
        filled: std::result::Result<Vec<u64>, E>,
    ) -> std::result::Result<(Vec<u64>, RegionView), E> {
        let session = &self.shared.session;
        let error = match filled.and_then(|held| Ok((held, self.give_name_to(&new.name)?))) {
            Ok(replaced) => return Ok(replaced),
            Err(error) => error,
        };
        // If this fails too, the next attempt finds the leftover.
        let Ok(regions) = session.regions() else {
            return Err(error);
        };
        let named = |name: &str| regions.iter().find(|found| found.name == name);
        if named(&new.name).is_some_and(|found| found.id == new.id) {
            drop(session.delete(&new.name));
        }
        // A successor deletes `new`, so the error may name a consequence instead of the cause.
        match named(self.name()) {
            Some(now) if now.id != new.id && now.generation > self.generation() => {
                let (region, generation) = (now.name.clone(), now.generation);
                Err(Error::Fenced { region, generation }.into())
            }
            _ => Err(error),
        }
    }

    fn spec(&self, region: &RegionView, wanted: &Reshape, raw_part: u64) -> Result<RegionSpec> {
        let now: Geometry = self.shared.lock().writer.geometry().clone();
        if now.has_raw_part && raw_part == 0 {
            let reason = format!(
                "region {} has a raw part, so only its size can change",
                region.name
            );
            return Err(Error::Invalid { reason });
        }
        let slots = wanted.slots.unwrap_or(now.slots);
        let max_snapshot = wanted.max_snapshot.unwrap_or(now.max_snapshot);
        let size = wanted.size.or(now.size_with(slots, max_snapshot));
        let stays_single = region.single_copy.as_ref().is_some_and(|copy| copy.is_intended);
        Ok(RegionSpec {
            slots,
            max_snapshot,
            raw_part,
            keep_for: wanted
                .keep_for
                .unwrap_or(Duration::from_secs(now.keep_for_s.into())),
            // A single copy that was not requested is not recorded as intended.
            copies: if region.copies > 1 || stays_single {
                region.copies
            } else {
                0
            },
            min_copies: region.min_copies,
            owners: region.may_own.clone(),
            readers: region.may_read.clone(),
            beside: Some(region.id),
            ..RegionSpec::checkpoint(size.unwrap_or(region.size))
        })
    }

    /// Owns `new`, with the purpose of the `old` region.
    fn open_new(&self, new: &RegionView, old: &RegionView, options: &OpenOptions) -> Result<Self> {
        // The copied sets are newer than any set that a reader has seen in the old region.
        let place = Place {
            region: new.id,
            generation: self.generation(),
            sequence: self.last_sequence(),
        };
        // At the strongest level: a loss of power may take placed sets, but not all of them.
        let options = OpenOptions {
            level: None,
            ..options.clone()
        };
        let purpose = old.purpose.clone();
        let alike = Declaration::replacing(purpose.content).part_of(purpose.parent);
        let alike = alike.inactive(purpose.is_inactive);
        let alike = purpose.duty.into_iter().fold(alike, Declaration::duty);
        self.shared
            .session
            .declaring(alike)
            .primary_beyond(&new.name, &options, &place)
    }

    /// Completes the new region, which has this one's state up to the sequence `end`.
    fn finish_new(&self, to: &Self, end: u64) -> Result<()> {
        if !to.await_copies(self.copies(), CATCH_UP)? {
            let reason = format!(
                "a copy of region {} does not catch up: see `outlive status`",
                to.name()
            );
            return Err(Error::TimedOut { reason });
        }
        let own = Place {
            region: self.region(),
            generation: self.generation(),
            sequence: end,
        };
        to.record_predecessors(&[vec![own], self.predecessors()?].concat())
    }
}

/// Copies the snapshots and the journal, and holds the copies of the `held` snapshots. Returns the
/// sequence of the last set in the original.
fn copy_sets<E: From<Error>>(
    from: &mut Backup,
    to: &Primary,
    held: &[u64],
    left_out: &[SnapshotInfo],
    go_on: GoOn<'_, E>,
) -> std::result::Result<u64, E> {
    let kept = from.snapshots()?;
    let mut end = kept.last().map_or(0, |newest| newest.sequence);
    for snapshot in kept.iter().filter(|it| !left_out.contains(it)) {
        let is_held = held.contains(&snapshot.sequence);
        match copy_snapshot(from, to, snapshot, go_on) {
            Ok(sequence) if is_held => to.hold(&[to.held(), vec![sequence]].concat())?,
            Ok(_) => {}
            // Nothing relies on an earlier snapshot that is damaged.
            Err(Stop::Failed(Error::Corrupt { region, .. }))
                if region != to.name() && !is_held && !snapshot.pinned && snapshot.sequence != end => {}
            Err(Stop::Failed(error)) => return Err(error.into()),
            Err(Stop::Told(error)) => return Err(error),
        }
    }
    // Sets are committed in order, so only the last one is awaited.
    let mut last = None;
    from.walk_journal(|set| {
        end = set.sequence;
        last = Some(match set.kind {
            SetKind::Clear => to.clear()?,
            _ => to.append_dated(set.bytes, set.unix_ms)?,
        });
        Result::Ok(())
    })?;
    last.map(|commit| commit.wait()).transpose()?;
    Ok(end)
}

/// Whether a name is `stem`, with or without a generation.
fn is_copy(name: &str, stem: &str) -> bool {
    let is_generation = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    name.strip_prefix(stem)
        .is_some_and(|rest| rest.is_empty() || rest.strip_prefix('-').is_some_and(is_generation))
}

/// Deletes a leftover, also if its owner hangs.
fn discard(session: &Session, leftover: &RegionView) -> Result<()> {
    if leftover.owner_alive {
        let options = OpenOptions {
            take_over: true,
            ..OpenOptions::default()
        };
        // If this fails, the deletion says whether that matters.
        drop(session.primary_since(leftover, &options).and_then(Primary::close));
    }
    match session.delete(&leftover.name) {
        Err(Error::NoSuchRegion { .. }) => Ok(()),
        deleted => deleted,
    }
}

/// Why a snapshot was not copied.
enum Stop<E> {
    Failed(Error),
    /// The caller does not want to go on.
    Told(E),
}

impl<E> From<Error> for Stop<E> {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Returns the sequence of the copy.
fn copy_snapshot<E>(
    from: &mut Backup,
    to: &Primary,
    snapshot: &SnapshotInfo,
    go_on: GoOn<'_, E>,
) -> std::result::Result<u64, Stop<E>> {
    let index = |bytes: u64| usize::try_from(bytes).expect("within a window");
    let options = SaveOptions::default()
        .label(&snapshot.label)
        .dated(snapshot.unix_ms)
        .pinned(snapshot.pinned);
    let (mut window, mut bytes) = (0..0, Vec::new());
    let source = |offset, into: &mut [u8]| {
        if offset < window.start || offset + into.len() as u64 > window.end {
            go_on().map_err(Stop::Told)?;
            window = offset..snapshot.bytes.min(offset + WINDOW_BYTES);
            bytes.resize(index(window.end - offset), 0);
            from.read_range(snapshot.sequence, offset, &mut bytes)?;
        }
        into.copy_from_slice(&bytes[index(offset - window.start)..][..into.len()]);
        Ok(())
    };
    to.save_from(snapshot.bytes, &options, source)
        .map(|receipt| receipt.sequence)
}
