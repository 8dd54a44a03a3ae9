//! Walks the journal: reads large pieces, checks one set after the other, and searches for sets
//! behind a damaged one.

use std::ops::Range;

use crate::bounds::{FOLLOW_CHUNK_BYTES, READ_CHUNK_BYTES};
use crate::checksum::Seeds;
use crate::set::{SET_ALIGN, SET_HEADER_BYTES, SET_MAGIC};
use crate::source::{is_unreadable, zeroed};
use crate::unread::{GIVE_UP_BLOCKS, LINE_BYTES};
use crate::{ExtentMap, Finding, Geometry, HeaderFault, ReadError, RegionId, SetHeader, SetKind, Source};

const HEADER: u64 = SET_HEADER_BYTES as u64;
const _: () = assert!(SET_MAGIC.len() as u64 == SET_ALIGN);
/// Most bytes that a scan skips in an unreadable stretch before it tries to read again.
const MAX_SKIP_BYTES: u64 = 4096;
/// Most void sets that are listed as findings. A window of thousands of sets in flight would flood
/// the report.
const MAX_NAMED_VOID: usize = 16;
/// Growth factor from one read to the next, so that a reader that is far behind soon uses the
/// largest reads.
const CHUNK_GROWTH: u64 = 16;
/// Expected bytes are read in this many parts, so that little is read behind their end. Reads grow
/// after twice as many.
const EXPECTED_PARTS: u64 = 4;

/// A position in the journal, directly behind the set with this generation and sequence.
#[derive(Clone, Copy, Debug, Eq)]
pub(crate) struct JournalPosition {
    pub(crate) logical: u64,
    pub(crate) generation: u64,
    pub(crate) sequence: u64,
    /// Logical offset at which that set begins. Equal to `logical` behind a snapshot, because a
    /// snapshot is not in the journal.
    pub(crate) begin: u64,
    /// When that set was written; 0 if that is not known, as in a stored position.
    pub(crate) time_ns: u64,
}

impl PartialEq for JournalPosition {
    fn eq(&self, other: &Self) -> bool {
        let place = |it: &Self| (it.logical, it.generation, it.sequence, it.begin);
        place(self) == place(other)
    }
}

impl JournalPosition {
    /// Whether this is behind the very set that was `read`. A restored medium gives generations
    /// again, and then only the time tells two sets with the same numbers apart.
    pub(crate) fn is_behind_set_of(&self, read: &Self) -> bool {
        self == read && [0, self.time_ns].contains(&read.time_ns)
    }

    /// Whether this snapshot's journal begins exactly behind the set that was `read`. If the
    /// generation matches, too, it belongs to the same history, unless it is later and has no
    /// higher sequence.
    pub(crate) fn is_snapshot_at(&self, read: &Self) -> bool {
        let is_other = self.sequence <= read.sequence && (1..self.time_ns).contains(&read.time_ns);
        self.logical == read.logical && self.generation == read.generation && !is_other
    }

    /// The position behind a snapshot whose journal begins at `logical`.
    pub(crate) fn behind_snapshot(logical: u64, generation: u64, sequence: u64, time_ns: u64) -> Self {
        Self {
            time_ns,
            logical,
            generation,
            sequence,
            begin: logical,
        }
    }

    #[inline]
    pub(crate) fn pass(&mut self, header: &SetHeader) {
        *self = Self {
            logical: header.logical + header.stride,
            generation: header.generation,
            sequence: header.sequence,
            begin: header.logical,
            time_ns: header.time_ns,
        };
    }
}

/// A region's journal, with one buffered piece of it. The piece never crosses the ring's end.
#[derive(Debug)]
pub(crate) struct Journal {
    seeds: Seeds,
    geometry: Geometry,
    map: ExtentMap,
    /// Size of the next read in bytes, unless a set needs more.
    chunk: u64,
    /// Number of reads before `chunk` grows.
    steady: u64,
    logical: u64,
    /// Only the first `held` bytes are valid. Old bytes behind them are not zeroed, because the
    /// next read overwrites them.
    buffer: Vec<u8>,
    held: usize,
    /// Number of zero bytes that follow the held bytes in the journal and were not read. If there
    /// are any, the held bytes end with zeroes, too.
    blank: u64,
    /// Size with which the next read begins if little data may follow, because the buffer was
    /// dropped or ended with unread zeroes. `None` otherwise.
    fresh: Option<u64>,
}

/// Result of a scan behind a damaged set.
#[derive(Debug, Default)]
pub(crate) struct Beyond {
    /// Highest floor in a later set.
    pub(crate) floor: u64,
    /// Highest sequence and generation found, including void sets.
    pub(crate) sequence: u64,
    pub(crate) generation: u64,
    /// Number of later sets of this journal with valid headers.
    pub(crate) sets: u64,
    /// The scan ended early, because too many blocks in a row were unreadable.
    pub(crate) given_up: bool,
    /// The first `MAX_NAMED_VOID` of these sets.
    pub(crate) named: Vec<Finding>,
}

impl Journal {
    pub(crate) fn new(region: RegionId, geometry: Geometry, map: ExtentMap, chunk: u64) -> Self {
        Self {
            seeds: Seeds::new(region),
            geometry,
            map,
            chunk,
            steady: 0,
            logical: 0,
            buffer: Vec::new(),
            held: 0,
            blank: 0,
            fresh: Some(FOLLOW_CHUNK_BYTES),
        }
    }

    pub(crate) fn geometry(&self) -> &Geometry {
        &self.geometry
    }

    pub(crate) fn map(&self) -> &ExtentMap {
        &self.map
    }

    /// Where a logical offset lies in the region's data.
    pub(crate) fn offset(&self, logical: u64) -> u64 {
        self.locate(logical).0
    }

    /// The same, and how many bytes of the ring are adjacent there.
    pub(crate) fn locate(&self, logical: u64) -> (u64, u64) {
        self.map.locate(
            self.geometry.journal_offset(logical),
            self.geometry.ring_room(logical),
        )
    }

    /// Sets the size of the next read. Later reads grow up to [`READ_CHUNK_BYTES`].
    pub(crate) fn set_chunk(&mut self, bytes: u64) {
        (self.chunk, self.steady) = (bytes, 0);
    }

    /// Sizes the next reads for about this many bytes of sets.
    pub(crate) fn expect(&mut self, bytes: u64) {
        let part = bytes / EXPECTED_PARTS;
        self.set_chunk(part.clamp(FOLLOW_CHUNK_BYTES, READ_CHUNK_BYTES));
        self.begin_with(self.chunk);
        if bytes >= FOLLOW_CHUNK_BYTES {
            self.steady = 2 * EXPECTED_PARTS;
        }
    }

    /// Like [`expect`](Self::expect), for a few small sets. One read usually covers them, a further
    /// set, and the header behind it.
    pub(crate) fn expect_few(&mut self, bytes: u64) {
        (self.chunk, self.steady) = (bytes + 4 * HEADER, EXPECTED_PARTS);
        self.begin_with(self.chunk);
    }

    /// Makes the next read begin with this many bytes, instead of a small first read.
    pub(crate) fn begin_with(&mut self, bytes: u64) {
        self.fresh = Some(bytes);
    }

    /// The bytes of a set's header at `place`, if they are buffered.
    pub(crate) fn buffered_header(&self, place: &JournalPosition) -> Option<[u8; SET_HEADER_BYTES]> {
        if !self.holds(place.logical, HEADER) {
            return None;
        }
        self.buffer[index(place.logical - self.logical)..]
            .first_chunk()
            .copied()
    }

    /// Drops the buffer, so that the next step reads the region again.
    pub(crate) fn forget(&mut self) {
        (self.held, self.blank) = (0, 0);
        self.fresh = Some(FOLLOW_CHUNK_BYTES);
    }

    pub(crate) fn remap(&mut self, geometry: Geometry, map: ExtentMap) {
        (self.geometry, self.map) = (geometry, map);
        self.forget();
    }

    /// Checks the set at `place`: that it is valid, belongs to this place, and can follow the set
    /// before.
    #[inline]
    pub(crate) fn step<S: Source>(
        &mut self,
        source: &mut S,
        place: &JournalPosition,
    ) -> Result<Result<SetHeader, HeaderFault>, ReadError<S::Error>> {
        let room = self.geometry.ring_room(place.logical);
        if room < HEADER || !place.logical.is_multiple_of(SET_ALIGN) {
            return Ok(Err(HeaderFault::Shape("place")));
        }
        let held = match self.hold(source, place.logical, HEADER) {
            Err(error) if is_unreadable::<S>(&error) => return Ok(Err(HeaderFault::Unreadable)),
            held => held?,
        };
        let (header, seed) = match SetHeader::decode_next(&mut self.seeds, place.logical, &self.buffer[held])
        {
            Ok(decoded) => decoded,
            Err(fault) => return Ok(Err(fault)),
        };
        if !follows(place, &header) {
            return Ok(Err(HeaderFault::Void {
                generation: header.generation,
                sequence: header.sequence,
            }));
        }
        // This check limits the length to the ring, so that the read and the allocation for it are
        // bounded. It also rejects a stride that leaves a gap too small for a header at the ring's
        // end: no writer does that, since the next set would cross the end.
        let fits = room
            .checked_sub(header.stride)
            .is_some_and(|left| left == 0 || left >= HEADER);
        if !fits {
            return Ok(Err(HeaderFault::Shape("stride")));
        }
        if header.kind == SetKind::Update {
            let (sequence, generation, length) = (header.sequence, header.generation, header.length);
            let held = match self.hold(source, place.logical, HEADER + length) {
                Err(error) if is_unreadable::<S>(&error) => {
                    return Ok(Err(HeaderFault::UnreadablePayload {
                        sequence,
                        generation,
                        length,
                    }));
                }
                held => held?,
            };
            let payload = &self.buffer[held][SET_HEADER_BYTES..];
            if seed.with(payload).value() != header.payload_crc {
                return Ok(Err(HeaderFault::Payload {
                    sequence,
                    generation,
                    length,
                }));
            }
        }
        Ok(Ok(header))
    }

    /// Reads the bytes of a header at a logical offset, past the buffer. `None` if the device
    /// cannot read them.
    pub(crate) fn read_header<S: Source>(
        &self,
        source: &mut S,
        logical: u64,
    ) -> Result<Option<[u8; SET_HEADER_BYTES]>, ReadError<S::Error>> {
        let offset = self.geometry.journal_offset(logical);
        let mut header = [0; SET_HEADER_BYTES];
        match self.map.over(source).read_at(offset, &mut header) {
            Ok(()) => Ok(Some(header)),
            Err(error) if S::is_unreadable(&error) => Ok(None),
            Err(source) => Err(ReadError::Source {
                offset,
                len: HEADER,
                source,
            }),
        }
    }

    /// Whether the set directly before `place` is still in the journal. Always true behind a
    /// snapshot, which is not in the journal.
    pub(crate) fn still_holds<S: Source>(
        &self,
        source: &mut S,
        place: &JournalPosition,
    ) -> Result<bool, ReadError<S::Error>> {
        if place.begin == place.logical {
            return Ok(true);
        }
        Ok(self.found_at(source, place)?.is_some())
    }

    /// `place` as the journal has it now, if a set ends there with that generation and sequence.
    pub(crate) fn found_at<S: Source>(
        &self,
        source: &mut S,
        place: &JournalPosition,
    ) -> Result<Option<JournalPosition>, ReadError<S::Error>> {
        let behind = self.header_at(source, place.begin)?.map(|header| {
            let mut behind = *place;
            behind.pass(&header);
            behind
        });
        Ok(behind.filter(|behind| behind == place))
    }

    /// The header at a logical offset, if one verifies there.
    pub(crate) fn header_at<S: Source>(
        &self,
        source: &mut S,
        logical: u64,
    ) -> Result<Option<SetHeader>, ReadError<S::Error>> {
        if self.geometry.ring_room(logical) < HEADER {
            return Ok(None);
        }
        let bytes = self.read_header(source, logical)?;
        Ok(bytes.and_then(|it| SetHeader::decode_at(self.seeds.region, logical, &it).ok()))
    }

    /// Like [`still_holds`](Self::still_holds), but also checks the set's payload. For a place that
    /// is not directly behind a snapshot.
    pub(crate) fn still_holds_whole<S: Source>(
        &mut self,
        source: &mut S,
        place: &JournalPosition,
    ) -> Result<bool, ReadError<S::Error>> {
        let mut at = JournalPosition {
            logical: place.begin,
            sequence: place.sequence.saturating_sub(1),
            ..*place
        };
        self.forget();
        // Only this set is of interest, not what follows.
        let chunk = std::mem::replace(&mut self.chunk, FOLLOW_CHUNK_BYTES);
        let found = self.step(source, &at);
        self.chunk = chunk;
        Ok(found?.is_ok_and(|header| {
            at.pass(&header);
            at.is_behind_set_of(place)
        }))
    }

    /// Payload of the set that the last successful step found.
    #[inline]
    pub(crate) fn payload(&self, header: &SetHeader) -> &[u8] {
        if header.kind != SetKind::Update {
            return &[];
        }
        let from = index(header.logical - self.logical) + SET_HEADER_BYTES;
        &self.buffer[from..from + index(header.length)]
    }

    /// Searches for sets behind a damaged one at `place`. It tries every aligned position of the
    /// next `window` bytes, because a broken header does not tell where the next set begins. Gives
    /// up after too many unreadable blocks in a row.
    pub(crate) fn scan<S: Source>(
        &mut self,
        source: &mut S,
        place: &JournalPosition,
        window: u64,
    ) -> Result<Beyond, ReadError<S::Error>> {
        let mut beyond = Beyond::default();
        let end = place.logical.saturating_add(window.min(self.geometry.ring_len));
        let mut logical = place.logical;
        let (mut skipped, mut in_a_row) = (0, 0);
        while logical < end {
            let room = self.geometry.ring_room(logical);
            if room < HEADER {
                logical = logical.saturating_add(room);
                continue;
            }
            if let Some(behind) = self.behind_blank(logical) {
                logical = behind;
                continue;
            }
            let held = match self.holds(logical, HEADER) {
                true => Ok(()),
                false => self.refill(source, logical, HEADER, end - logical + HEADER),
            };
            match held {
                Err(error) if is_unreadable::<S>(&error) => {
                    in_a_row += 1;
                    if in_a_row == GIVE_UP_BLOCKS {
                        beyond.given_up = true;
                        return Ok(beyond);
                    }
                    // Continue at the next line. The steps grow while reads keep failing.
                    let line = LINE_BYTES - self.offset(logical) % LINE_BYTES;
                    logical = logical.saturating_add(line + skipped);
                    skipped = (skipped * 2 + LINE_BYTES).min(MAX_SKIP_BYTES);
                }
                held => {
                    held?;
                    (skipped, in_a_row) = (0, 0);
                    logical = self.scan_buffer(place, logical, end, &mut beyond);
                }
            }
        }
        Ok(beyond)
    }

    /// Like [`scan`](Self::scan), but only over the buffered bytes.
    pub(crate) fn scan_buffered(&self, place: &JournalPosition) -> Beyond {
        let mut beyond = Beyond::default();
        if self.holds(place.logical, HEADER) {
            self.scan_buffer(place, place.logical, u64::MAX, &mut beyond);
        }
        beyond
    }

    /// The offset behind the unread zeroes, if a header at `logical` would begin with zeroes. No
    /// valid header does.
    fn behind_blank(&self, logical: u64) -> Option<u64> {
        let held = self.logical + self.held as u64;
        let end = held + self.blank;
        let within = self.blank > 0 && logical >= self.logical && logical + HEADER > held && logical < end;
        within.then(|| end.next_multiple_of(SET_ALIGN))
    }

    /// Scans from `logical` to the end of the buffer or to `end`. Returns the offset at which to
    /// continue.
    fn scan_buffer(&self, place: &JournalPosition, logical: u64, end: u64, beyond: &mut Beyond) -> u64 {
        let from = index(logical - self.logical);
        let with_header = (self.held + 1).saturating_sub(SET_HEADER_BYTES);
        let until = with_header.min(index(end.saturating_sub(self.logical)));
        let len = until.saturating_sub(from).next_multiple_of(SET_MAGIC.len());
        let words = self.buffer[from..from + len].as_chunks().0.iter().enumerate();
        for (number, _) in words.filter(|(_, word)| **word == SET_MAGIC) {
            let at = from + number * SET_MAGIC.len();
            self.consider(place, self.logical + at as u64, &self.buffer[at..], beyond);
        }
        logical + len as u64
    }

    fn consider(&self, place: &JournalPosition, at: u64, bytes: &[u8], beyond: &mut Beyond) {
        // Most sets behind the end are of an earlier lap, and not worth a checksum. A greater
        // logical offset belongs to a later lap: the writer has overtaken this place.
        if SetHeader::claimed_logical(bytes).is_none_or(|logical| logical < at) {
            return;
        }
        let Ok(header) = SetHeader::decode_anywhere(self.seeds.region, bytes) else {
            return;
        };
        if self.geometry.ring_position(header.logical) != self.geometry.ring_position(at) {
            return;
        }
        beyond.sequence = beyond.sequence.max(header.sequence);
        beyond.generation = beyond.generation.max(header.generation);
        if header.generation < place.generation || header.sequence <= place.sequence {
            return;
        }
        beyond.floor = beyond.floor.max(header.floor);
        if header.logical == place.logical {
            return;
        }
        beyond.sets += 1;
        if beyond.named.len() < MAX_NAMED_VOID {
            beyond.named.push(Finding::Void {
                offset: self.offset(at),
                generation: header.generation,
                sequence: header.sequence,
            });
        }
    }

    /// Where the buffer holds `len` bytes of a logical offset, after reading them if needed. The
    /// caller has checked that they do not cross the ring's end.
    #[inline]
    fn hold<S: Source>(
        &mut self,
        source: &mut S,
        logical: u64,
        len: u64,
    ) -> Result<Range<usize>, ReadError<S::Error>> {
        if !self.holds(logical, len) {
            self.refill(source, logical, len, u64::MAX)?;
        }
        let from = index(logical - self.logical);
        Ok(from..from + index(len))
    }

    /// Replaces the buffer with a piece that begins with these bytes. It has at most `most` bytes,
    /// unless `len` is more.
    #[cold]
    fn refill<S: Source>(
        &mut self,
        source: &mut S,
        logical: u64,
        len: u64,
        most: u64,
    ) -> Result<(), ReadError<S::Error>> {
        let room = self.geometry.ring_room(logical);
        let piece = self.chunk.min(most).max(len).min(room);
        if self.blank > 0 {
            self.fresh.get_or_insert(FOLLOW_CHUNK_BYTES);
        }
        (self.logical, self.held, self.blank) = (logical, 0, 0);
        self.fetch(source, len, piece)?;
        self.grow_chunk();
        Ok(())
    }

    fn grow_chunk(&mut self) {
        self.steady = self.steady.saturating_sub(1);
        if self.steady == 0 {
            let grown = self.chunk.saturating_mul(CHUNK_GROWTH);
            self.chunk = grown.min(READ_CHUNK_BYTES.max(self.chunk));
        }
    }

    /// Reads a piece into the buffer, and at least its first `len` bytes. The first read after the
    /// buffer was dropped goes in growing steps. It stops when the rest of the piece is zeroes.
    fn fetch<S: Source>(
        &mut self,
        source: &mut S,
        len: u64,
        mut piece: u64,
    ) -> Result<(), ReadError<S::Error>> {
        let offset = self.geometry.journal_offset(self.logical);
        let mut end = piece;
        if let Some(first) = self.fresh.take() {
            end = first.max(len).min(piece);
        }
        loop {
            let failed = |source| ReadError::Source {
                offset,
                len: end,
                source,
            };
            self.make_room(end)?;
            let held = self.held as u64;
            match self
                .map
                .over(source)
                .read_at(offset + held, &mut self.buffer[index(held)..index(end)])
            {
                Ok(()) => self.held = index(end),
                Err(error) if !S::is_unreadable(&error) || end == len => {
                    self.chunk = len;
                    return Err(failed(error));
                }
                // The requested bytes may be readable although the whole piece is not: retry with
                // less.
                Err(_) if held < len => {
                    piece = (end / 2).max(len);
                    end = piece;
                    self.chunk = piece;
                    continue;
                }
                Err(_) => {
                    self.chunk = held;
                    return Ok(());
                }
            }
            let (behind, left) = (offset + end, piece - end);
            if left == 0
                || self.ends_blank() && self.map.over(source).is_blank(behind, left).map_err(failed)?
            {
                self.blank = left;
                return Ok(());
            }
            end = end.saturating_mul(CHUNK_GROWTH).min(piece);
        }
    }

    /// Whether the held bytes end with a header's length of zeroes, so that no set begins there.
    fn ends_blank(&self) -> bool {
        let last = &self.buffer[self.held.saturating_sub(SET_HEADER_BYTES)..self.held];
        last.iter().all(|byte| *byte == 0)
    }

    /// Grows the buffer to `len` bytes and keeps the held bytes.
    fn make_room<E: std::error::Error + 'static>(&mut self, len: u64) -> Result<(), ReadError<E>> {
        if self.buffer.len() < index(len) {
            let mut longer = zeroed(index(len))?;
            longer[..self.held].copy_from_slice(&self.buffer[..self.held]);
            self.buffer = longer;
        }
        Ok(())
    }

    #[inline]
    fn holds(&self, logical: u64, len: u64) -> bool {
        let end = self.logical + self.held as u64;
        logical >= self.logical && logical.checked_add(len).is_some_and(|want| want <= end)
    }
}

/// Whether a valid set can directly follow `place`. Sequences must rise. A set of a newer
/// generation can follow only if it is that generation's takeover set or the wrap right before it,
/// so that a reader never enters the middle of another history.
#[inline]
fn follows(place: &JournalPosition, header: &SetHeader) -> bool {
    let taken_over = header.predecessor < header.generation;
    header.sequence > place.sequence
        && (header.generation == place.generation || (header.generation > place.generation && taken_over))
}

#[inline]
fn index(bytes: u64) -> usize {
    usize::try_from(bytes).expect("bounded by the ring, which was checked against the region's length")
}
