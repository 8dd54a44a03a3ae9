//! The writer's view of the journal ring: free space, and the place of the next set.

use crate::Geometry;
use crate::checksum::{Checksum, Origin};
use crate::set::{SET_HEADER_BYTES, SetHeader, SetKind};
use crate::write_error::WriteError;

/// The ring's state. The bytes from tail to head are in use.
#[derive(Clone, Debug)]
pub(crate) struct Room {
    /// Logical journal offset of the next set.
    pub(crate) head: u64,
    /// Position of the head in the ring. Cached, so that appending a set needs no division.
    position: u64,
    /// Logical journal offset before which space may be reused.
    pub(crate) tail: u64,
}

/// Place for a set.
pub(crate) struct SetPlace {
    /// The rest of the ring, to be filled with a wrap mark if the set does not fit there.
    pub(crate) wrap: Option<Stretch>,
    pub(crate) set: Stretch,
}

/// A range of the journal that begins with a header.
pub(crate) struct Stretch {
    pub(crate) logical: u64,
    /// Position in the ring.
    pub(crate) position: u64,
    pub(crate) len: u64,
    /// Seed of its checksums.
    pub(crate) seed: Checksum,
}

impl Room {
    pub(crate) fn new(geometry: &Geometry, tail: u64, head: u64) -> Self {
        Self {
            head,
            position: geometry.ring_position(head),
            tail,
        }
    }

    /// Bytes in use.
    pub(crate) fn used(&self) -> u64 {
        self.head - self.tail
    }

    /// Finds a place for a set with `length` bytes of payload, so that at most `capacity` bytes are
    /// in use.
    pub(crate) fn find(
        &self,
        geometry: &Geometry,
        origin: &Origin,
        length: u64,
        capacity: u64,
    ) -> Result<SetPlace, WriteError> {
        let mut stride = SetHeader::least_stride(length).ok_or_else(|| WriteError::TooLarge {
            kind: SetKind::Update,
            length,
            max: geometry.max_update(),
        })?;
        let ring_len = geometry.ring_len;
        let left = ring_len - self.position;
        let wraps = stride > left;
        let (skipped, position, free) = if wraps {
            (left, 0, ring_len)
        } else {
            (0, self.position, left)
        };
        // Never leave a gap at the ring's end that is too small for a header, so that readers need
        // no rule for it.
        if free - stride < SET_HEADER_BYTES as u64 {
            stride = free;
        }
        let needed = skipped + stride;
        if self.used() + needed > capacity {
            return Err(self.full(needed, capacity));
        }
        let stretch = |logical, position, len| Stretch {
            logical,
            position,
            len,
            seed: origin.at(logical),
        };
        Ok(SetPlace {
            wrap: wraps.then(|| stretch(self.head, self.position, skipped)),
            set: stretch(self.head + skipped, position, stride),
        })
    }

    /// Advances the head over the stretch.
    pub(crate) fn take(&mut self, geometry: &Geometry, stretch: &Stretch) {
        debug_assert_eq!(self.head, stretch.logical, "a wrap ends where its set begins");
        self.head += stretch.len;
        self.position = match stretch.position + stretch.len {
            end if end == geometry.ring_len => 0,
            position => position,
        };
    }

    pub(crate) fn full(&self, needed: u64, capacity: u64) -> WriteError {
        WriteError::JournalFull {
            used: self.used(),
            capacity,
            needed,
        }
    }
}
