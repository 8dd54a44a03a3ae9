//! Keeps an image at a region's newest commit.
//!
//! A follower skips snapshots, because most of them only fold changes that it has applied. It loads
//! one only if that is the only way forward: at first, after a gap, and after an announcement.

use std::time::Instant;

use outlive::layers::Relation;
use outlive::reading::{Overrun, SnapshotInfo};
use outlive::{Backup, Fresh, Set, SetKind};

use crate::finder::Method;
use crate::format::{Fault, HEADER_BYTES, Header, Kind};
use crate::image::Image;
use crate::memory::Memory;
use crate::rescue::Rescue;
use crate::types::Types;
use crate::{Error, Options, Result};

/// How the image relates to the backup's cursor.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    /// The image is not valid. The newest snapshot must be loaded.
    Stale,
    /// The image holds the last commit before the cursor.
    Current,
    /// The same, but snapshots were announced, first by the set with this sequence.
    Announced(u64),
    /// That snapshot was damaged, and `takeover --accept-loss` has given it up. The image holds the
    /// commit before it, because later changes build on the snapshot.
    GivenUp(u64),
}

/// See the module.
pub(crate) struct Follower {
    pub(crate) backup: Backup,
    pub(crate) options: Options,
    method: Method,
    /// `None` while the region is empty.
    memory: Option<Memory>,
    position: Position,
    /// The size that the next mapping needs, because the last one could not grow to it in place.
    least_size: usize,
    /// Generation of the last set that was applied.
    generation: u64,
    /// Sequence of the last snapshot that was loaded.
    loaded: u64,
    /// Generation and sequence of the last set that did not follow its predecessor.
    last_gap: Option<(u64, u64)>,
    /// The highest commit that was applied, or whose snapshot began to overwrite the image.
    reached: u64,
    /// The value of `reached` at the last warning that the image has fallen behind it.
    warned_of: u64,
    fresh: Fresh,
    pub(crate) rescue: Rescue,
    /// Since when the region has lacked commits of the image, and has had no others instead.
    pub(crate) ahead_since: Option<Instant>,
    /// Says what was done with an image whose history the region has left.
    aside: Option<String>,
    has_warned_of_type: bool,
}

impl Follower {
    pub(crate) fn new(mut backup: Backup, rescue: Rescue, options: &Options, method: Method) -> Self {
        backup.keep_state();
        Self {
            backup,
            options: options.clone(),
            method,
            memory: None,
            position: Position::Stale,
            least_size: 0,
            generation: 0,
            loaded: 0,
            last_gap: None,
            reached: 0,
            warned_of: 0,
            fresh: Fresh::default(),
            rescue,
            ahead_since: None,
            aside: None,
            has_warned_of_type: false,
        }
    }

    /// Loads at most one snapshot and one batch of updates. Returns whether that was all.
    pub(crate) fn step(&mut self) -> Result<bool> {
        let relation = match self.read() {
            Err(Error::Region(outlive::Error::WentBack { relation, .. })) => relation,
            read => return read.inspect(|_| self.ahead_since = None),
        };
        if relation == Relation::Lost && self.position != Position::Stale {
            // The former owner writes its image back, or this process does when it takes over.
            self.ahead_since.get_or_insert_with(Instant::now);
            return Ok(true);
        }
        if let Some(memory) = &self.memory {
            let stored = self.rescue.set_aside(&memory.image, self.backup.lineage().last());
            let (Ok(advice) | Err(advice)) = &stored;
            if self.aside.replace(advice.clone()).as_ref() != Some(advice) {
                tracing::error!("{advice}");
            }
            let region = self.rescue.name.clone();
            stored.map_err(|_| outlive::Error::WentBack { region, relation })?;
            (self.reached, self.warned_of) = (0, 0);
        }
        self.backup.forget_state();
        self.position = Position::Stale;
        Ok(false)
    }

    fn read(&mut self) -> Result<bool> {
        if self.position == Position::Stale {
            match self.reload() {
                // The owner has overwritten the snapshot meanwhile.
                Err(Error::Region(outlive::Error::NoSuchSet { .. })) => return Ok(false),
                loaded => loaded?,
            }
        }
        let mut fresh = std::mem::take(&mut self.fresh);
        if let Some(why) = self.backup.advance(&mut fresh)? {
            self.note_loss(why.diverged);
            self.position = Position::Stale;
        }
        self.apply(&fresh.sets)?;
        self.fresh = fresh;
        let is_at_end = match self.position {
            _ if self.fresh.more => false,
            Position::Stale => false,
            Position::Current => true,
            Position::Announced(_) | Position::GivenUp(_) => self.covers_newest_snapshot()?,
        };
        if is_at_end
            && self.warned_of < self.reached
            && let Some(setback) = self.setback()
        {
            tracing::warn!("{setback}");
            self.warned_of = self.reached;
        }
        Ok(is_at_end)
    }

    /// Fails if the image has a root that the program would misread.
    pub(crate) fn check_types(&mut self) -> Result<()> {
        let Some(view) = self.memory.as_mut().map(Memory::view) else {
            return Ok(());
        };
        if !self.has_warned_of_type
            && let Some(refusal) = Types::possible_refusal(view, &self.options)
        {
            self.has_warned_of_type = true;
            tracing::warn!(
                heap = self.rescue.name,
                "this program will be refused if it asks for this root: {refusal}"
            );
        }
        Types::check_stored(view, &self.options)
    }

    /// Why the image may lack acknowledged commits.
    pub(crate) fn doubt(&self) -> Option<String> {
        self.setback().or_else(|| self.aside.clone())
    }

    /// Says so if the image has an earlier commit than one that was read. A load overwrites the
    /// image in place, so one that an older medium has interrupted leaves nothing to go back to.
    fn setback(&self) -> Option<String> {
        let (name, commit, reached) = (&self.rescue.name, self.commit(), self.reached);
        (commit < reached).then(|| {
            format!(
                "heap {name} has gone back to commit {commit}, because its region lacks commit {reached}, which \
                 this standby had read, as on an older medium: the commits after {commit} are lost"
            )
        })
    }

    fn commit(&self) -> u64 {
        self.image().map_or(0, |image| image.header.commit)
    }

    pub(crate) fn image(&self) -> Option<&Image> {
        self.memory.as_ref().map(|memory| &memory.image)
    }

    /// Warns of sets that were read, and that the region's history lacks.
    pub(crate) fn note_loss(&self, diverged: Option<Overrun>) {
        if let Some(lost) = diverged {
            tracing::warn!(
                heap = self.rescue.name,
                lost.from,
                lost.to,
                "an owner has continued without sets that were read"
            );
        }
    }

    /// Whether the newest snapshot holds nothing that the image lacks. Otherwise the next step
    /// loads it. This also finds a snapshot that a command has saved, which announces nothing.
    pub(crate) fn covers_newest_snapshot(&mut self) -> Result<bool> {
        let is_new = self.backup.newest_snapshot()?.is_some_and(|newest| {
            let is_announced = matches!(self.position, Position::Announced(at) | Position::GivenUp(at) if newest.sequence > at);
            is_announced || newest.generation > self.generation
        });
        if is_new {
            self.position = Position::Stale;
        }
        Ok(!is_new)
    }

    /// Whether the sets that were applied say everything about the last commit.
    pub(crate) fn is_current(&self) -> bool {
        self.position == Position::Current
    }

    /// Whether the next process could not load this image, because a snapshot was given up.
    /// `newest` is the sequence of the region's newest snapshot.
    pub(crate) fn differs_from_region(&self, newest: u64) -> bool {
        newest < self.loaded || matches!(self.position, Position::GivenUp(_))
    }

    /// Applies sets that the cursor has just passed.
    pub(crate) fn apply(&mut self, sets: &[Set]) -> Result<()> {
        for set in sets {
            // An error leaves the image stale.
            let before = std::mem::replace(&mut self.position, Position::Stale);
            self.position = match set.kind {
                SetKind::Snapshot => {
                    let memory = self.prepare_load(set.sequence, &set.bytes, set.bytes.len() as u64)?;
                    self.memory
                        .insert(memory)
                        .content()
                        .copy_from_slice(&set.bytes[HEADER_BYTES..]);
                    Position::Current
                }
                SetKind::Clear => {
                    self.memory = None;
                    Position::Current
                }
                SetKind::Update if before != Position::Stale => self.apply_update(set, before)?,
                _ => before,
            };
            self.generation = set.generation;
            self.reached = self.reached.max(self.commit());
        }
        Ok(())
    }

    /// Hands the memory to its owner. A new heap has the commit number 0.
    pub(crate) fn take_memory(&mut self) -> Result<Memory> {
        (self.position, self.fresh) = (Position::Stale, Fresh::default());
        if let Some(memory) = self.memory.take() {
            return Ok(memory);
        }
        let shape = self.options.shape()?;
        if shape.size == 0 {
            return Err(Error::invalid(format!(
                "region {} holds no heap yet: name a size",
                self.rescue.name
            )));
        }
        self.map(Header {
            shape,
            ..Header::EMPTY
        })
    }

    fn apply_update(&mut self, set: &Set, before: Position) -> Result<Position> {
        let is_given_up = matches!(before, Position::GivenUp(_));
        let decoded = Header::decode(&set.bytes);
        if let (Ok((Kind::Changes, header, _)), Some(memory)) = (decoded, &mut self.memory)
            && before == Position::Current
            && header.follows(&memory.image.header)
            && let Err(error) = memory.grow_to(header.shape.size, &self.options)
        {
            tracing::info!(heap = self.rescue.name, %error, "this standby loads the grown heap again");
            (self.memory, self.least_size) = (None, header.shape.size);
            return Ok(Position::Stale);
        }
        let applied = decoded.and_then(|(kind, header, runs)| match (kind, &mut self.memory) {
            (Kind::Announcement, _) if before == Position::Current => Ok(Position::Announced(set.sequence)),
            // The first one counts: its snapshot may exist although this one's never does.
            (Kind::Announcement, _) => Ok(before),
            (Kind::Changes, Some(memory)) if before == Position::Current => {
                memory.image.apply(header, runs).map(|()| before)
            }
            (Kind::Changes, _) if is_given_up => Ok(before),
            (Kind::Changes, _) => Err(Fault::Gap),
            (Kind::Snapshot, _) => Err(Fault::Malformed),
        });
        let place = (set.generation, set.sequence);
        match applied {
            // A snapshot should close the gap. If the same gap comes again, there is none.
            Err(Fault::Gap) if self.last_gap.replace(place) != Some(place) => Ok(Position::Stale),
            Err(Fault::Gap) if let Position::Announced(at) = before => {
                tracing::warn!(
                    heap = self.rescue.name,
                    "a damaged snapshot was given up, so the heap lacks all commits from set {at} on"
                );
                Ok(Position::GivenUp(at))
            }
            applied => applied.map_err(|fault| self.refusal(set.sequence, fault)),
        }
    }

    fn reload(&mut self) -> Result<()> {
        (self.memory, self.generation) = match self.backup.rewind()? {
            Some(snapshot) => (Some(self.load(&snapshot)?), snapshot.generation),
            None => (None, 0),
        };
        self.position = Position::Current;
        Ok(())
    }

    fn load(&mut self, snapshot: &SnapshotInfo) -> Result<Memory> {
        let mut header = [0; HEADER_BYTES];
        if snapshot.bytes >= HEADER_BYTES as u64 {
            self.backup.read_range(snapshot.sequence, 0, &mut header)?;
        }
        let mut memory = self.prepare_load(snapshot.sequence, &header, snapshot.bytes)?;
        self.backup
            .read_range(snapshot.sequence, HEADER_BYTES as u64, memory.content())?;
        Ok(memory)
    }

    /// The memory for a snapshot of `length` bytes that begins with `head`.
    fn prepare_load(&mut self, sequence: u64, head: &[u8], length: u64) -> Result<Memory> {
        let header = Header::of_snapshot(head, length).map_err(|fault| self.refusal(sequence, fault))?;
        // Faulting new pages in takes longer than filling them. Bytes above the top must be zero.
        let fits =
            |old: &Memory| old.image.header.shape == header.shape && old.image.header.top <= header.top;
        let mut roomy = header;
        roomy.shape.size = header.shape.size.max(std::mem::take(&mut self.least_size));
        let mut memory = self
            .memory
            .take()
            .filter(fits)
            .map_or_else(|| self.map(roomy), Ok)?;
        (memory.image.header, self.loaded) = (header, sequence);
        self.reached = self.reached.max(header.commit);
        Ok(memory)
    }

    fn map(&self, header: Header) -> Result<Memory> {
        Memory::map(&self.rescue.name, header, &self.options, &self.method)
    }

    fn refusal(&self, sequence: u64, fault: Fault) -> Error {
        Error::of_set(&self.rescue.name, sequence, fault)
    }
}
