//! Copies the content of one region to another.

mod earlier;
mod room;
mod shards;

use outlive::group::Manifest;
use outlive::layers::{Content, Lineage};
use outlive::reading::SnapshotInfo;
use outlive::status::RegionId;
use outlive::writing::SaveOptions;
use outlive::{Backup, Error, Growth, Primary, SetKind};
use outlive_backup::Holdings;
use serde_json::json;

pub(crate) use self::earlier::Earlier;
pub(crate) use self::shards::Shards;
use crate::failure::Failure;
use crate::fetch::{self, Follower, Item, Stash};
use crate::interrupt::Interrupt;
use crate::invocation::Invocation;
use crate::output::{Output, count, size};
use crate::pipeline::Pipeline;
use crate::views;

/// Steps of a group that may be overwritten in a row before one is copied.
const MOST_MISSED_STEPS: u32 = 16;

/// The copy, and the progress of copying.
pub(crate) struct Copier {
    region: String,
    /// The region's id, until the copy has recorded it with its first sets.
    unrecorded: Option<RegionId>,
    follower: Follower,
    output: Output,
    pub(crate) primary: Primary,
    /// The copy may hold sets from an earlier time that must be replaced.
    holds_other: bool,
    /// Those sets, until the first state of the region was compared with them.
    earlier: Option<Earlier>,
    terms: Terms,
    /// The region's room, when sets were last stored.
    source_room: Option<Growth>,
    commits: Pipeline,
    /// Sequence of the last set that was read from the source region.
    sequence: u64,
    /// The snapshots that were copied and that the region still keeps: the sequence there, and that
    /// in the copy.
    copied: Vec<(u64, u64)>,
    /// What the copy has recorded of its original.
    noted: Lineage,
    pub(crate) shards: Shards,
    /// A group's newest manifest, until it is copied with its shards.
    step: Option<(Item, Manifest)>,
}

/// What the user has said about replacing a copy.
#[derive(Clone, Copy, Default)]
pub(crate) struct Terms {
    /// Replace it even if the region holds nothing.
    pub(crate) allow_empty: bool,
    /// It is not meant to have the size of its original.
    pub(crate) has_own_size: bool,
    /// It is to take later sets, too.
    pub(crate) follows: bool,
}

/// What the sets of one read are.
#[derive(Default)]
struct Summary {
    first: Option<Item>,
    has_snapshot: bool,
    sets: u64,
    bytes: u64,
    held: Holdings,
    /// The last set, if it is a group's manifest.
    step: Option<(Item, Manifest)>,
}

impl Summary {
    /// Those of the `kept` snapshots that precede the one with which these sets begin.
    fn before<'a>(&self, kept: &'a [SnapshotInfo]) -> &'a [SnapshotInfo] {
        let newest = self.first.filter(|set| set.kind == SetKind::Snapshot);
        &kept[..newest.map_or(0, |newest| {
            kept.partition_point(|it| it.sequence < newest.sequence)
        })]
    }
}

/// Why copying stopped, and on which side.
pub(crate) enum CopyError {
    /// The region is empty, but the copy may not be, so nothing was replaced.
    Empty(Failure),
    Source(Error),
    Copy(Error),
    Interrupted(Failure),
}

impl From<CopyError> for Failure {
    fn from(error: CopyError) -> Self {
        match error {
            CopyError::Source(error) => error.into(),
            CopyError::Copy(error) => Self::from(error).and("this is about the copy"),
            CopyError::Empty(failure) | CopyError::Interrupted(failure) => failure,
        }
    }
}

impl Copier {
    /// Copies the region of `source` to an empty region.
    pub(crate) fn new(source: &mut Backup, primary: Primary, shards: Shards, output: Output) -> Self {
        source.keep_state();
        Self {
            region: source.region().name,
            unrecorded: Some(source.region().id),
            follower: Follower::new(),
            output,
            primary,
            holds_other: false,
            earlier: None,
            terms: Terms::default(),
            source_room: None,
            commits: Pipeline::default(),
            sequence: 0,
            copied: Vec::new(),
            noted: Lineage::default(),
            shards,
            step: None,
        }
    }

    /// Replaces the copy's earlier content.
    pub(crate) fn over_other(self, earlier: Earlier, terms: Terms) -> Self {
        Self {
            holds_other: true,
            earlier: Some(earlier),
            terms,
            ..self
        }
    }

    /// Copies all sets that the backup has not read yet, and returns when they are committed.
    pub(crate) fn copy_new(&mut self, backup: &mut Backup, interrupt: &Interrupt) -> Result<(), CopyError> {
        let mut tries = 0;
        loop {
            interrupt.check().map_err(CopyError::Interrupted)?;
            let mut sets = self.stash();
            let fresh = self
                .follower
                .read_new(backup, &mut sets)
                .map_err(CopyError::Source)?;
            let read = self.summarise(&mut sets).map_err(CopyError::Source)?;
            if read.first.is_some() {
                self.step.clone_from(&read.step);
            }
            if let Some(step) = self.step.clone() {
                match self.copy_step(step, backup, interrupt) {
                    // Without a newer manifest, the shard is missing and was not just overwritten.
                    Err(CopyError::Source(error)) if shards::is_gone(&error) && read.first.is_some() => {
                        tries += 1
                    }
                    copied => return copied,
                }
                if tries == MOST_MISSED_STEPS {
                    let region = self.region.clone();
                    return Err(CopyError::Source(Error::Overwritten { region, tries }));
                }
                continue;
            }
            let holds_nothing = !fresh.more && read.bytes == 0;
            if self.holds_other && holds_nothing && !self.terms.allow_empty {
                return Err(CopyError::Empty(self.empty()));
            }
            if let Some(earlier) = self.earlier.take() {
                self.renew(earlier, (&read, &mut sets), backup, interrupt)?;
            } else if self.sequence == 0 && read.has_snapshot {
                let kept = backup.snapshots().map_err(CopyError::Source)?;
                self.copy_snapshots(read.before(&kept), backup, interrupt)?;
            }
            self.store_labelled(&mut sets, read.has_snapshot, backup)?;
            self.sequence = backup.sequence();
            if !fresh.more {
                self.note_original(backup);
                return Ok(());
            }
        }
    }

    fn stash(&self) -> Stash<'static> {
        Stash::new(self.output, &|_| true)
    }

    fn summarise(&self, sets: &mut Stash<'_>) -> outlive::Result<Summary> {
        let mut summary = Summary::default();
        sets.each(|item, payload| {
            summary.first.get_or_insert(item);
            summary.has_snapshot |= item.kind == SetKind::Snapshot;
            (summary.sets, summary.bytes) = (summary.sets + 1, summary.bytes + item.bytes);
            match item.kind {
                SetKind::Snapshot => summary.held.add_snapshot(item.bytes),
                _ => summary.held.add_update(item.bytes),
            }
            summary.step = self.shards.manifest_in(&item, payload)?.map(|it| (item, it));
            outlive::Result::Ok(())
        })?;
        Ok(summary)
    }

    /// Copies a group's shards, and then commits them with a manifest.
    fn copy_step(
        &mut self,
        (mut set, manifest): (Item, Manifest),
        backup: &mut Backup,
        interrupt: &Interrupt,
    ) -> Result<(), CopyError> {
        let next = self
            .shards
            .copy(&manifest, self.primary.generation(), interrupt)?;
        let (encoded, mut sets) = (next.encode(), self.stash());
        set.bytes = encoded.len() as u64;
        sets.push(&set, &encoded)
            .and_then(|()| self.store(&mut sets, &[]))
            .map_err(CopyError::Copy)?;
        self.shards.advance(next);
        self.copied.clear();
        self.earlier = None;
        (self.step, self.sequence) = (None, backup.sequence());
        self.note_original(backup);
        Ok(())
    }

    /// Lets a later run find out whether the region has gone back behind this copy.
    fn note_original(&mut self, backup: &Backup) {
        let lineage = backup.lineage();
        if lineage != self.noted {
            self.primary.note_original(backup);
            self.noted = lineage;
        }
    }

    /// Prepares an earlier copy for the region's first state, which is in `sets`. Stores the older
    /// snapshots that it lacks, and hides the sets that it has.
    fn renew(
        &mut self,
        mut earlier: Earlier,
        (read, sets): (&Summary, &mut Stash<'_>),
        backup: &mut Backup,
        interrupt: &Interrupt,
    ) -> Result<(), CopyError> {
        let kept = backup.snapshots().map_err(CopyError::Source)?;
        let older = read.before(&kept);
        self.make_room(read.held, older, backup)?;
        for snapshot in older {
            interrupt.check().map_err(CopyError::Interrupted)?;
            let mut bytes = self.stash();
            // A snapshot that cannot be read now is reported when its turn comes.
            if earlier.may_have(snapshot) && fetch::set(backup, snapshot.sequence, &mut bytes).is_ok() {
                let found = earlier.find(snapshot, &mut bytes).map_err(CopyError::Copy)?;
                self.copied.extend(found.map(|copy| (snapshot.sequence, copy)));
            }
        }
        let continues = self
            .continue_from(&mut earlier, read, sets)
            .map_err(CopyError::Copy)?;
        let has = |snapshot: &SnapshotInfo| self.copied.iter().any(|(it, _)| *it == snapshot.sequence);
        let is_passed = |it: &SnapshotInfo| continues || has(it) || earlier.is_past(it);
        let (passed, due) = older.split_at(older.iter().rposition(is_passed).map_or(0, |last| last + 1));
        for snapshot in passed {
            if has(snapshot) {
                self.commits.sets += 1;
                self.commits.bytes += snapshot.bytes;
            } else if snapshot.pinned || kept.len() <= self.primary.slots() as usize {
                self.output.warn(&views::passed(snapshot));
            }
        }
        if continues {
            self.pin_like(&kept).map_err(CopyError::Copy)?;
        }
        self.copy_snapshots(due, backup, interrupt)
    }

    /// If `sets` begin with the copy's state, hides that part and returns true.
    fn continue_from(
        &mut self,
        earlier: &mut Earlier,
        read: &Summary,
        sets: &mut Stash<'_>,
    ) -> outlive::Result<bool> {
        let end = earlier.common_end(sets)?;
        if end == 0 {
            return Ok(false);
        }
        sets.hide_before(end);
        let (rest, journal) = (self.summarise(sets)?, self.primary.usage());
        // Sets before a clear may fill the copy's journal. Only a snapshot frees that.
        if journal.used + rest.held.update_bytes + rest.held.longest_update_bytes > journal.capacity {
            sets.hide_before(0);
            return Ok(false);
        }
        let snapshot = read.first.filter(|set| set.kind == SetKind::Snapshot);
        self.copied
            .extend(snapshot.map(|it| it.sequence).zip(earlier.newest()));
        self.commits.sets += read.sets - rest.sets;
        self.commits.bytes += read.bytes - rest.bytes;
        self.holds_other = false;
        Ok(true)
    }

    /// Copies older snapshots of the region, oldest first, so that they can be loaded from the
    /// copy, too.
    fn copy_snapshots(
        &mut self,
        older: &[SnapshotInfo],
        backup: &mut Backup,
        interrupt: &Interrupt,
    ) -> Result<(), CopyError> {
        for earlier in older {
            interrupt.check().map_err(CopyError::Interrupted)?;
            if earlier.bytes > self.primary.max_snapshot()
                && !earlier.pinned
                && backup.content().map_err(CopyError::Source)? == Some(Content::Pair)
            {
                self.output.warn(&views::left_out(earlier));
                continue;
            }
            let mut sets = self.stash();
            match fetch::set(backup, earlier.sequence, &mut sets) {
                Ok(()) => self.store_labelled(&mut sets, true, backup)?,
                Err(error @ (Error::Corrupt { .. } | Error::Unreadable { .. })) => {
                    self.output
                        .warn(&format!("an earlier snapshot is left out: {error}"));
                }
                // The region's owner has just replaced this snapshot.
                Err(Error::NoSuchSet { .. } | Error::Overwritten { .. }) => {}
                Err(error) => return Err(CopyError::Source(error)),
            }
        }
        Ok(())
    }

    fn empty(&self) -> Failure {
        Failure::usage(format!(
            "region {} holds nothing, and so {} keeps what it has: to empty it as well, add --allow-empty",
            self.region,
            self.primary.name()
        ))
    }

    /// Stores sets, and the snapshots among them with their labels.
    fn store_labelled(
        &mut self,
        sets: &mut Stash<'_>,
        has_snapshot: bool,
        backup: &mut Backup,
    ) -> Result<(), CopyError> {
        let kept = match has_snapshot {
            true => backup.snapshots(),
            false => Ok(Vec::new()),
        };
        self.grow_like(backup)?;
        if let Some(kept) = kept
            .as_ref()
            .ok()
            .filter(|kept| self.holds_other || !kept.is_empty())
        {
            self.pin_like(kept).map_err(CopyError::Copy)?;
        }
        // The backup's cursor is behind these sets, so they are stored even without their labels.
        self.store(sets, kept.as_deref().unwrap_or_default())
            .map_err(CopyError::Copy)?;
        kept.map(drop).map_err(CopyError::Source)
    }

    /// Pins in the copy what the region pins, and nothing else, before a save chooses its slot.
    fn pin_like(&mut self, kept: &[SnapshotInfo]) -> outlive::Result<()> {
        let original = |sequence| kept.iter().find(|kept| kept.sequence == sequence);
        self.copied.retain(|(sequence, _)| original(*sequence).is_some());
        let is_pinned = |(sequence, _): &&(u64, u64)| original(*sequence).is_some_and(|kept| kept.pinned);
        let wanted: Vec<_> = self
            .copied
            .iter()
            .filter(is_pinned)
            .map(|(_, copy)| *copy)
            .collect();
        let mut pinned = self.primary.pinned();
        for sequence in wanted.iter().filter(|sequence| !pinned.contains(sequence)) {
            match self.primary.pin(&[*sequence]) {
                // A copy with fewer slots has overwritten it before the region pinned it.
                Ok(()) | Err(Error::NoSuchSet { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        pinned.retain(|sequence| !wanted.contains(sequence));
        self.primary.unpin(&pinned)
    }

    fn store(&mut self, sets: &mut Stash<'_>, kept: &[SnapshotInfo]) -> outlive::Result<()> {
        if let Some(original) = self.unrecorded.take() {
            self.primary.begin_copy_of(original);
        }
        let is_snapshot = |set: Item| set.kind == SetKind::Snapshot;
        if std::mem::take(&mut self.holds_other) && !self.summarise(sets)?.first.is_some_and(is_snapshot) {
            // A clear frees no space until a newer snapshot exists, so save an empty one first.
            self.primary.save(Vec::new())?.wait()?;
            self.primary.clear()?.wait()?;
        }
        sets.each(|set, mut payload| {
            match set.kind {
                SetKind::Snapshot => {
                    let label = kept.iter().find(|kept| kept.sequence == set.sequence);
                    let options = SaveOptions::default().dated(set.unix_ms);
                    let options = options.label(label.map_or("", |kept| &kept.label));
                    let options = options.pinned(label.is_some_and(|kept| kept.pinned));
                    self.commits.finish()?;
                    let receipt = self
                        .primary
                        .save_from(set.bytes, &options, |offset, into| payload.read(offset, into))?;
                    self.copied.push((set.sequence, receipt.sequence));
                    self.commits.count(receipt);
                }
                SetKind::Update => {
                    self.commits.push(
                        self.primary
                            .append_dated(payload.piece(0..set.bytes)?, set.unix_ms)?,
                    )?;
                }
                SetKind::Clear => self.commits.push(self.primary.clear()?)?,
                // Takeover marks belong to the source region and are not copied.
                _ => {}
            }
            outlive::Result::Ok(())
        })?;
        self.commits.finish()
    }

    pub(crate) fn tell(&self, invocation: &Invocation, event: &str) -> Result<(), Failure> {
        let Pipeline {
            sets, bytes, last, ..
        } = &self.commits;
        let (sets, bytes) = (sets + self.shards.sets, bytes + self.shards.bytes);
        let value = json!({
            "event": event,
            "region": self.region,
            "copy": self.primary.name(),
            "sets": sets,
            "bytes": bytes,
            "sequence": self.sequence,
            "last": last.as_ref().map(views::receipt),
        });
        invocation.output.result(&value, || {
            let level = last
                .as_ref()
                .map(|last| format!(", {}", last.level))
                .unwrap_or_default();
            format!(
                "{event}: region {} up to sequence {} in {}: {} ({}){level}",
                self.region,
                self.sequence,
                self.primary.name(),
                count(sets, "set"),
                size(bytes)
            )
        })
    }
}
