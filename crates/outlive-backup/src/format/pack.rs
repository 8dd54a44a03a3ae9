//! A pack: small objects of one region in a row, each behind its length.
//!
//! An object's id names its pack and its offset there. So the id is the same while the object
//! travels in commits, and after the pack is stored.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::{Id, frame};
use crate::{Result, index_of};

/// The bits of an id's number below the offset. The others can address 4 MiB.
const NUMBER_BITS: u32 = 42;

/// The packs that are not stored yet.
pub(crate) type Loose = BTreeMap<Id, Arc<Vec<u8>>>;

impl Id {
    /// What the store has: this object, or its pack.
    pub(crate) fn stored(self) -> Self {
        let number = self.number % (1 << NUMBER_BITS);
        if self.epoch == 0 {
            self
        } else {
            Self { number, ..self }
        }
    }

    pub(crate) fn is_packed(self) -> bool {
        self != self.stored()
    }
}

/// Appends the object that `seal` makes for its id.
pub(crate) fn append(pack: Id, bytes: &mut Vec<u8>, seal: impl FnOnce(Id) -> Vec<u8>) -> Id {
    let offset = (bytes.len() + size_of::<u32>()) as u64;
    let id = Id {
        number: pack.number | (offset << NUMBER_BITS),
        ..pack
    };
    let object = seal(id);
    let length = u32::try_from(object.len()).expect("only small objects are packed");
    bytes.extend(length.to_le_bytes());
    bytes.extend(object);
    id
}

/// Where an object is in its pack.
pub(crate) fn locate(id: Id, pack: &[u8]) -> Result<Range<usize>> {
    let start = index_of(id.number >> NUMBER_BITS);
    let length = pack.get(..start).and_then(<[u8]>::last_chunk);
    length
        .map(|length| start..start + u32::from_le_bytes(*length) as usize)
        .filter(|range| range.end <= pack.len())
        .ok_or_else(|| frame::damaged(id, "is cut short"))
}
