//! The writing side of a checkpoint region, without I/O.
//!
//! A [`Writer`] keeps the state of journal and slots, and turns each operation into a plan: bytes
//! and their offsets. The caller posts them, awaits their commit and reports it to the writer.
//! Planning a set advances the head, so every plan must be posted, in order. After a lost
//! connection there are two ways to continue: post the same plans again (the same bytes at the same
//! offsets), or recover the region and resume a new writer.
//!
//! The offsets in a plan are addresses, which the caller translates with [`Writer::map`].

mod resizing;
mod snapshots;

use crate::checksum::Origin;
use crate::journal::JournalPosition;
use crate::recovery::ResumePoint;
use crate::room::{Room, SetPlace, Stretch};
use crate::set::{SET_ALIGN, SET_HEADER_BYTES, SetHeader, SetKind};
use crate::slots::{SlotState, newest_kept};
pub use crate::write_error::WriteError;
use crate::{ExtentMap, FloorRecord, Geometry, RegionId, bugs};

/// The writer of one region in one generation.
#[derive(Clone, Debug)]
pub struct Writer {
    region: RegionId,
    generation: u64,
    origin: Origin,
    geometry: Geometry,
    map: ExtentMap,
    older_control_copy: usize,
    room: Room,
    next_sequence: u64,
    floor: u64,
    verified_snapshot: u64,
    /// The snapshot on which recovery built. Its seal may only be placed so far. The commit
    /// of this writer's first set makes it persistent; only from then on may a floor record name
    /// it.
    found_snapshot: u64,
    first_sequence: u64,
    slots: Vec<SlotState>,
    /// Sequences of snapshots that are not overwritten.
    held: Vec<u64>,
    /// The same for those that the region itself marks.
    pinned: Vec<u64>,
    snapshot_under_way: Option<u32>,
    /// The position behind the last set planned for the journal; zeroes before the first.
    last_journal: JournalPosition,
    /// The last sequence reserved for a snapshot, and the sequence of the last journal set at that
    /// time.
    last_reserved: Option<(u64, u64)>,
    /// The takeover set that did not fit into the journal. It must be planned before any other
    /// journal set.
    pending_takeover: Option<MarkFields>,
}

/// One set for the journal. It consists of the [`wrap`](Self::wrap), if there is one, and one
/// contiguous write at [`offset`](Self::offset): the [`header`](Self::header), followed by the
/// payload. The set is committed when all of its writes and all earlier journal sets are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetPlan {
    /// The set's sequence.
    pub sequence: u64,
    /// Kind of the set.
    pub kind: SetKind,
    /// A sealed header that fills the ring up to its end. Post it together with the set.
    pub wrap: Option<HeaderWrite>,
    /// Offset of the header.
    pub offset: u64,
    /// The sealed header. The payload follows directly. Padding behind the payload is never read.
    pub header: [u8; SET_HEADER_BYTES],
    /// Payload bytes.
    pub length: u64,
}

/// A write of a sealed header without payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderWrite {
    /// Offset of the header.
    pub offset: u64,
    /// The sealed header.
    pub header: [u8; SET_HEADER_BYTES],
}

/// How full a journal is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalUsage {
    /// Bytes that no verified snapshot covers yet.
    pub used: u64,
    /// Bytes that updates may use.
    pub capacity: u64,
}

/// Upper limit of sequences and logical offsets. No correct writer reaches it, so higher values are
/// forged.
pub(crate) const LAST_NUMBER: u64 = 1 << 63;

impl Writer {
    /// Continues in a new generation from the end of a recovery. The plan is the takeover set,
    /// which every primary (including the first) writes before anything else.
    ///
    /// First carry out the steps of [`Recovery::settling`](crate::Recovery::settling). Do not pass
    /// on any recovered data before the takeover set is committed at the region's level, because
    /// the data is persistent only from then on. Write the [`floor_record`](Self::floor_record)
    /// with the repairs, before the takeover set: it announces the new generation to a follower
    /// that has read more sets than survived.
    ///
    /// # Errors
    /// [`WriteError::Generation`] if the generation is not above those found;
    /// [`WriteError::NoPlace`]; [`WriteError::JournalFull`] if even the reserve is used up
    /// (hundreds of takeovers without one snapshot); see [`resume_owing`](Self::resume_owing).
    pub fn resume(
        region: RegionId,
        point: &ResumePoint,
        generation: u64,
        time_ns: u64,
    ) -> Result<(Self, SetPlan), WriteError> {
        let (writer, plan) = Self::resume_owing(region, point, generation, time_ns)?;
        let plan = plan.ok_or_else(|| {
            writer
                .room
                .full(SET_HEADER_BYTES as u64, writer.geometry.ring_len)
        })?;
        Ok((writer, plan))
    }

    /// Like [`resume`](Self::resume), but also succeeds if even the reserve is used up. There is no
    /// takeover set then, and the writer refuses everything except snapshots. Once a snapshot or a
    /// resize has made room, post [`owed_takeover`](Self::owed_takeover) first. This ensures that a
    /// region can always be saved to.
    ///
    /// # Errors
    /// [`WriteError::Generation`], [`WriteError::NoPlace`], [`WriteError::Exhausted`].
    pub fn resume_owing(
        region: RegionId,
        point: &ResumePoint,
        generation: u64,
        time_ns: u64,
    ) -> Result<(Self, Option<SetPlan>), WriteError> {
        if generation <= point.generation {
            return Err(WriteError::Generation {
                generation,
                found: point.generation,
            });
        }
        let room = point.geometry.ring_room(point.head);
        if room < SET_HEADER_BYTES as u64 || !point.head.is_multiple_of(SET_ALIGN) {
            return Err(WriteError::NoPlace { head: point.head });
        }
        let generation = match bugs::is_made("seal-without-generation") {
            true => point.generation.max(1),
            false => generation,
        };
        let found_snapshot = newest_kept(&point.slots).map_or(0, |slot| slot.order().1);
        let mut writer = Self {
            region,
            generation,
            origin: Origin::new(region, generation),
            geometry: point.geometry.clone(),
            map: ExtentMap::default(),
            older_control_copy: 1 - point.newest_control_copy.min(1),
            room: Room::new(&point.geometry, point.tail, point.head),
            next_sequence: point.next_sequence,
            floor: point.floor,
            verified_snapshot: found_snapshot.min(point.recorded_snapshot),
            found_snapshot,
            first_sequence: point.next_sequence,
            slots: point.slots.clone(),
            held: Vec::new(),
            pinned: Vec::new(),
            snapshot_under_way: None,
            last_journal: JournalPosition::behind_snapshot(0, 0, 0, 0),
            last_reserved: None,
            pending_takeover: Some(MarkFields {
                time_ns,
                continues: point.last_sequence,
                predecessor: point.generation,
            }),
        };
        match writer.plan_pending_takeover() {
            Ok(plan) => Ok((writer, plan)),
            Err(WriteError::JournalFull { .. }) => Ok((writer, None)),
            Err(error) => Err(error),
        }
    }

    /// Plans the takeover set that did not fit when the writer resumed, and advances the journal's
    /// head. Post it before any other journal set. `None` if no takeover set is pending, or there
    /// is still no room for it.
    pub fn owed_takeover(&mut self) -> Option<SetPlan> {
        self.pending_takeover.as_ref()?;
        self.plan_pending_takeover().ok().flatten()
    }

    /// Plans an update. The payload is not copied; the caller posts header and payload as one
    /// write.
    ///
    /// # Errors
    /// [`WriteError::JournalFull`], [`WriteError::TooLarge`].
    #[inline]
    pub fn append(&mut self, payload: &[u8], time_ns: u64) -> Result<SetPlan, WriteError> {
        self.append_parts(&[payload], time_ns)
    }

    /// Like [`append`](Self::append), for a payload in several parts.
    ///
    /// # Errors
    /// As for [`append`](Self::append).
    #[inline]
    pub fn append_parts(&mut self, payload: &[&[u8]], time_ns: u64) -> Result<SetPlan, WriteError> {
        let length = payload.iter().map(|part| part.len() as u64).sum();
        let max = self.geometry.max_update();
        if length > max {
            return Err(WriteError::TooLarge {
                kind: SetKind::Update,
                length,
                max,
            });
        }
        self.check_no_pending_takeover()?;
        let place = self.find_room(length, self.geometry.journal_capacity())?;
        let mut checksum = place.set.seed;
        payload.iter().for_each(|part| checksum.update(part));
        let fields = MarkFields {
            time_ns,
            continues: 0,
            predecessor: self.generation,
        };
        Ok(self.take(SetKind::Update, &place, length, checksum.value(), &fields))
    }

    /// Plans a clear mark, which hides every set before it from ordinary reads. It may use the
    /// reserve.
    ///
    /// # Errors
    /// [`WriteError::JournalFull`] if the reserve is used up, too.
    pub fn clear(&mut self, time_ns: u64) -> Result<SetPlan, WriteError> {
        self.check_no_pending_takeover()?;
        let fields = MarkFields {
            time_ns,
            continues: self.next_sequence - 1,
            predecessor: self.generation,
        };
        self.mark(SetKind::Clear, &fields)
    }

    /// Reports that the journal set with this sequence ([`SetPlan::sequence`]) and all journal sets
    /// before it are committed. The sequence of the latest snapshot counts as that of the journal
    /// set before it. Do not pass the sequence of an earlier snapshot: a reader takes a floor above
    /// the last journal set that it finds as proof of a missing set.
    pub fn journal_committed(&mut self, sequence: u64) {
        let sequence = match self.last_reserved {
            Some((snapshot, journal)) if snapshot == sequence => journal,
            _ => sequence.min(self.last_journal.sequence),
        };
        self.floor = self.floor.max(sequence);
        if sequence >= self.first_sequence {
            self.verified_snapshot = self.verified_snapshot.max(self.found_snapshot);
        }
    }

    /// Highest journal sequence known to be committed.
    pub fn floor(&self) -> u64 {
        self.floor
    }

    /// The cursor of a reader that has seen all journal sets of this writer. `None` unless there is
    /// one, and all are committed.
    pub fn cursor(&self) -> Option<crate::Cursor> {
        let verified = crate::slots::newest_verified(&self.slots).map(SlotState::order);
        let is_committed = (1..=self.floor).contains(&self.last_journal.sequence);
        is_committed.then(|| crate::Cursor::new(self.last_journal, verified))
    }

    /// The floor record to write at [`FLOOR_OFFSET`](crate::heartbeat::FLOOR_OFFSET), with
    /// heartbeats and when the primary is idle.
    pub fn floor_record(&self, time_ns: u64) -> FloorRecord {
        FloorRecord {
            generation: self.generation,
            floor: self.floor,
            snapshot: self.verified_snapshot,
            time_ns,
        }
    }

    /// How full the journal is.
    pub fn usage(&self) -> JournalUsage {
        JournalUsage {
            used: self.room.used(),
            capacity: self.geometry.journal_capacity(),
        }
    }

    /// The region's geometry.
    pub fn geometry(&self) -> &Geometry {
        &self.geometry
    }

    /// The map for the geometry's addresses.
    pub fn map(&self) -> &ExtentMap {
        &self.map
    }

    /// Tells a writer that has just resumed the [map](crate::Reader::map) that recovery has found.
    pub fn note_map(&mut self, map: ExtentMap) {
        self.map = map;
    }

    /// The region.
    pub fn region(&self) -> RegionId {
        self.region
    }

    /// The writer's generation.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Sequence of the last set planned.
    pub fn last_sequence(&self) -> u64 {
        self.next_sequence - 1
    }

    /// Logical journal offset of the next set.
    pub fn head(&self) -> u64 {
        self.room.head
    }

    /// Logical journal offset before which space may be reused.
    pub fn tail(&self) -> u64 {
        self.room.tail
    }

    /// State of the slots.
    pub fn slots(&self) -> &[SlotState] {
        &self.slots
    }

    fn plan_pending_takeover(&mut self) -> Result<Option<SetPlan>, WriteError> {
        let Some(fields) = self.pending_takeover.clone() else {
            return Ok(None);
        };
        let plan = self.mark(SetKind::Takeover, &fields)?;
        self.pending_takeover = None;
        Ok(Some(plan))
    }

    /// Refuses journal sets before the pending takeover set. A reader that continues from an older
    /// generation would not find them.
    fn check_no_pending_takeover(&self) -> Result<(), WriteError> {
        if self.pending_takeover.is_none() {
            return Ok(());
        }
        Err(self.room.full(SET_HEADER_BYTES as u64, self.geometry.ring_len))
    }

    fn mark(&mut self, kind: SetKind, fields: &MarkFields) -> Result<SetPlan, WriteError> {
        let place = self.find_room(0, self.geometry.ring_len)?;
        Ok(self.take(kind, &place, 0, place.set.seed.value(), fields))
    }

    #[inline]
    fn find_room(&self, length: u64, capacity: u64) -> Result<SetPlace, WriteError> {
        if self.next_sequence >= LAST_NUMBER || self.room.head >= LAST_NUMBER {
            return Err(WriteError::Exhausted);
        }
        self.room.find(&self.geometry, &self.origin, length, capacity)
    }

    #[inline]
    fn take(
        &mut self,
        kind: SetKind,
        place: &SetPlace,
        length: u64,
        payload_crc: u32,
        fields: &MarkFields,
    ) -> SetPlan {
        let ring_start = self.geometry.ring_start;
        let wrap = place.wrap.as_ref().map(|wrap| HeaderWrite {
            offset: ring_start + wrap.position,
            header: self.next_header(SetKind::Wrap, wrap, 0, wrap.seed.value(), fields),
        });
        SetPlan {
            sequence: self.next_sequence,
            kind,
            wrap,
            offset: ring_start + place.set.position,
            header: self.next_header(kind, &place.set, length, payload_crc, fields),
            length,
        }
    }

    #[inline]
    fn next_header(
        &mut self,
        kind: SetKind,
        stretch: &Stretch,
        length: u64,
        payload_crc: u32,
        fields: &MarkFields,
    ) -> [u8; SET_HEADER_BYTES] {
        let header = SetHeader {
            kind,
            generation: self.generation,
            sequence: self.next_sequence,
            logical: stretch.logical,
            time_ns: fields.time_ns,
            length,
            stride: stretch.len,
            floor: match bugs::is_made("floor-ahead") {
                true => self.last_journal.sequence,
                false => self.floor,
            },
            continues: fields.continues,
            predecessor: fields.predecessor,
            payload_crc,
        };
        self.last_journal.pass(&header);
        self.next_sequence += 1;
        self.room.take(&self.geometry, stretch);
        header.encode_seeded(self.region, stretch.seed)
    }

    fn reserve_sequence(&mut self) -> Result<u64, WriteError> {
        if self.next_sequence >= LAST_NUMBER {
            return Err(WriteError::Exhausted);
        }
        self.next_sequence += 1;
        Ok(self.next_sequence - 1)
    }
}

#[derive(Clone, Debug)]
struct MarkFields {
    time_ns: u64,
    continues: u64,
    predecessor: u64,
}
