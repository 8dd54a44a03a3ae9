//! Keeps the bytes of a region's cache equal to those of the medium.
//!
//! All addresses are the region's virtual ones, which begin with its metadata page.

use std::ops::{ControlFlow, Range};
use std::sync::{Arc, Mutex, MutexGuard};

use outlive_layout::Ranges;
use outlive_media::superblock::{BLOCK, BLOCK_BYTES};
use outlive_media::{MediaError, Medium, bugs};

use super::addresses::{indices, overlap};
use super::lock;
use super::segment::Segment;
use crate::registry::METADATA_LEN;
use crate::translation::Translation;

/// Bytes that are read from the medium in one step. A writer may wait while they are copied.
pub(super) const STEP_BYTES: usize = 256 << 10;
/// More refused ranges are joined. The bytes between them are then stored again, which is harmless.
const MOST_UNSTORED: usize = 1024;

/// The cached bytes of one region. Lock order: `writing`, `state`.
pub(crate) struct Content {
    medium: Arc<Medium>,
    /// See [`Writing`].
    writing: Mutex<()>,
    /// Never locked during a call to the medium.
    state: Mutex<State>,
}

struct State {
    /// `None` once the region is gone, and its extents may belong to another one.
    translation: Option<Arc<Translation>>,
    /// They follow each other from address 0 on. Only the last one can be incomplete.
    segments: Vec<Arc<Segment>>,
    /// The cache is valid below this address.
    loaded: u64,
    /// What the loader is reading, and the parts of it that were written meanwhile.
    reading: Option<(Range<u64>, Ranges)>,
    /// What adapters wrote and the medium refused. A reader may have seen it, so it is not undone.
    unstored: Ranges,
}

/// The right to store the region's data on the medium. It keeps a copy from the cache from passing
/// a write that has reached the medium, but not yet the cache.
pub(crate) struct Writing<'a> {
    content: &'a Content,
    _turn: MutexGuard<'a, ()>,
}

impl Content {
    pub(super) fn new(medium: Arc<Medium>, translation: Arc<Translation>) -> Self {
        let state = Mutex::new(State {
            translation: Some(translation),
            segments: Vec::new(),
            loaded: 0,
            reading: None,
            unstored: Ranges::default(),
        });
        Self {
            medium,
            writing: Mutex::default(),
            state,
        }
    }

    /// The region has grown, and its earlier addresses have stayed.
    pub(crate) fn extend(&self, translation: Arc<Translation>) {
        lock(&self.state).translation = Some(translation);
    }

    /// The region is gone. Once this returns, the cache changes the medium no more.
    pub(crate) fn retire(&self) {
        let _writing = self.writing();
        let mut state = lock(&self.state);
        (state.translation, state.unstored) = (None, Ranges::default());
    }

    pub(super) fn is_retired(&self) -> bool {
        lock(&self.state).translation.is_none()
    }

    pub(crate) fn writing(&self) -> Writing<'_> {
        Writing {
            content: self,
            _turn: lock(&self.writing),
        }
    }

    /// Must be called after the medium has taken bytes that did not come from the cache.
    pub(crate) fn update(&self, at: u64, bytes: &[u8]) {
        let range = at..at + bytes.len() as u64;
        let mut state = lock(&self.state);
        if let Some((reading, written)) = &mut state.reading
            && let Some(part) = overlap(reading, &range)
        {
            written.insert(part);
        }
        state.store(at, bytes);
    }

    /// Reads the cache. The bytes must be loaded.
    pub(crate) fn load(&self, at: u64, into: &mut [u8]) {
        lock(&self.state).load(&(at..at + into.len() as u64), at, into);
    }

    /// Reads the medium with `read`, and adds the bytes that only the cache has.
    pub(crate) fn read_with<E>(
        &self,
        at: u64,
        into: &mut [u8],
        read: impl FnOnce(&mut [u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let range = at..at + into.len() as u64;
        // Before the medium is read, because the bytes may move there meanwhile.
        let state = lock(&self.state);
        let unstored = state.unstored.iter().filter_map(|it| overlap(&it, &range));
        let parts: Vec<_> = unstored.flat_map(|it| state.held_parts(&it)).collect();
        drop(state);
        read(into)?;
        for (segment, part) in parts {
            segment.bytes(&part).load(&mut into[indices(&part, at)]);
        }
        Ok(())
    }

    /// Whether the cache has bytes that the medium has refused.
    pub(crate) fn has_unstored(&self) -> bool {
        self.first_unstored().is_some()
    }

    fn first_unstored(&self) -> Option<Range<u64>> {
        lock(&self.state).unstored.iter().next()
    }

    /// Rewrites the blocks of the region's data that are different or unreadable on the medium.
    /// Calls `pace` with the bytes that it is about to read. Returns the number of bytes rewritten.
    pub(crate) fn repair_medium(
        &self,
        mut pace: impl FnMut(u64) -> ControlFlow<()>,
    ) -> Result<u64, MediaError> {
        let (mut stored, mut cached) = ([0; BLOCK_BYTES], [0; BLOCK_BYTES]);
        let (mut at, mut repaired) = (METADATA_LEN, 0);
        while at < self.loaded() && pace(BLOCK).is_continue() {
            let block = at..at + BLOCK;
            let read = self.read_medium(at, &mut stored);
            self.load(at, &mut cached);
            // A block that is being written differs too. Storing its present bytes is harmless.
            if read.is_err() || stored != cached {
                self.writing().copy(&block)?;
                repaired += BLOCK;
            }
            at = block.end;
        }
        if repaired > 0 {
            self.settle(METADATA_LEN..at)?;
        }
        Ok(repaired)
    }

    pub(super) fn loaded(&self) -> u64 {
        lock(&self.state).loaded
    }

    /// The address up to which memory is pinned.
    pub(super) fn pinned(&self) -> u64 {
        lock(&self.state).pinned()
    }

    /// The segments below `len`, if all of them are complete.
    pub(super) fn lease(&self, len: u64) -> Option<Vec<Arc<Segment>>> {
        let state = lock(&self.state);
        let segments: Vec<_> = state.parts(0..len).map(|(segment, _)| segment).collect();
        let is_complete = (len..=state.loaded).contains(&segments.last()?.range.end);
        is_complete.then(|| segments.into_iter().cloned().collect())
    }

    /// Adds a segment behind the others, which must be complete.
    pub(super) fn push(&self, segment: Segment) {
        lock(&self.state).segments.push(Arc::new(segment));
    }

    /// Loads the next bytes of the last segment. If that fails, the segment is dropped.
    pub(super) fn load_step(&self, buffer: &mut [u8]) -> Result<(), MediaError> {
        let mut state = lock(&self.state);
        let range = state.loaded..state.pinned().min(state.loaded + buffer.len() as u64);
        state.reading = Some((range.clone(), Ranges::default()));
        drop(state);
        let buffer = &mut buffer[indices(&range, range.start)];
        let read = self.read_medium(range.start, buffer);
        let mut state = lock(&self.state);
        let (_, written) = state.reading.take().unwrap_or_default();
        if read.is_err() {
            let incomplete = state.segments.pop();
            state.loaded = state.pinned();
            drop((state, incomplete));
            return read;
        }
        written
            .iter()
            .for_each(|newer| state.load(&newer, range.start, buffer));
        state.store(range.start, buffer);
        state.loaded = range.end;
        Ok(())
    }

    /// Frees the memory, unless it is leased or has bytes that the medium still refuses. Returns
    /// whether nothing is pinned now.
    pub(super) fn release(&self) -> bool {
        if self.has_unstored() && self.writing().catch_up().is_err() {
            return false;
        }
        let mut state = lock(&self.state);
        let is_leased = state.segments.iter().any(|it| Arc::strong_count(it) > 1);
        if is_leased || state.unstored.iter().next().is_some() {
            return false;
        }
        state.loaded = 0;
        let segments = std::mem::take(&mut state.segments);
        // Unpinning takes long, so the lock is released first.
        drop((state, segments));
        true
    }

    /// The pieces of a range, each with its address on the medium. A retired region has none.
    fn on_medium(&self, range: Range<u64>) -> Vec<(u64, Range<u64>)> {
        let state = lock(&self.state);
        let pieces = state.translation.iter().flat_map(|it| it.pieces(range.clone()));
        let mut end = range.start;
        let pieces = pieces.map(|piece| {
            end += piece.len;
            (piece.start, end - piece.len..end)
        });
        pieces.collect()
    }

    fn read_medium(&self, at: u64, into: &mut [u8]) -> Result<(), MediaError> {
        for (address, piece) in self.on_medium(at..at + into.len() as u64) {
            self.medium.load(address, &mut into[indices(&piece, at)])?;
        }
        Ok(())
    }

    fn settle(&self, range: Range<u64>) -> Result<(), MediaError> {
        let pieces = self.on_medium(range).into_iter();
        self.medium
            .settle_ranges(pieces.map(|(address, piece)| address..address + (piece.end - piece.start)))
    }
}

impl Writing<'_> {
    /// Copies the loaded part of a range from the cache to the medium.
    pub(crate) fn copy(&self, range: &Range<u64>) -> Result<(), MediaError> {
        if bugs::is_made("written-is-not-copied") {
            return Ok(());
        }
        let parts = lock(&self.content.state).held_parts(range);
        for (segment, part) in parts {
            for (address, piece) in self.content.on_medium(part) {
                self.content.medium.store_cached(address, segment.bytes(&piece))?;
            }
        }
        Ok(())
    }

    /// Records that the medium has refused what an adapter wrote to this range.
    pub(crate) fn postpone(&self, range: Range<u64>) {
        let unstored = &mut lock(&self.content.state).unstored;
        unstored.insert(range);
        if unstored.iter().count() > MOST_UNSTORED {
            *unstored = unstored.coarsened(1);
        }
    }

    /// Stores what was [postponed](Self::postpone). It is flushed as well, because a new owner may
    /// have read it, and takes all that it found as persistent.
    pub(crate) fn catch_up(&self) -> Result<(), MediaError> {
        while let Some(range) = self.content.first_unstored() {
            self.copy(&range)?;
            self.content.settle(range.clone())?;
            lock(&self.content.state).unstored.remove(range);
        }
        Ok(())
    }

    /// Must be called after a failed store that did not come from the cache, since the medium may
    /// have taken a part of it. If the medium cannot be read either, the cache keeps the old bytes.
    pub(crate) fn reload(&self, at: u64, len: usize) {
        let mut bytes = vec![0; len];
        if self.content.read_medium(at, &mut bytes).is_ok() {
            self.content.update(at, &bytes);
        }
    }
}

impl State {
    fn pinned(&self) -> u64 {
        self.segments.last().map_or(0, |last| last.range.end)
    }

    /// The parts of a range that have memory.
    fn parts(&self, range: Range<u64>) -> impl Iterator<Item = (&Arc<Segment>, Range<u64>)> {
        self.segments
            .iter()
            .filter_map(move |segment| Some((segment, overlap(&segment.range, &range)?)))
    }

    /// The loaded parts of a range, for use without the lock.
    fn held_parts(&self, range: &Range<u64>) -> Vec<(Arc<Segment>, Range<u64>)> {
        let parts = self.parts(range.start..range.end.min(self.loaded));
        parts.map(|(segment, part)| (Arc::clone(segment), part)).collect()
    }

    fn store(&self, at: u64, bytes: &[u8]) {
        for (segment, part) in self.parts(at..at + bytes.len() as u64) {
            segment.bytes(&part).store(&bytes[indices(&part, at)]);
        }
    }

    /// Copies a range to its place in a buffer that begins at the address `origin`.
    fn load(&self, range: &Range<u64>, origin: u64, into: &mut [u8]) {
        for (segment, part) in self.parts(range.clone()) {
            segment.bytes(&part).load(&mut into[indices(&part, origin)]);
        }
    }
}
