//! Finds out what a region holds, before the member gives up the state in its memory for that.

use outlive::reading::Step;
use outlive::{Backup, Set, SetKind};
use outlive_layout::set::SET_HEADER_BYTES;

use super::loading::LoadError;
use super::shared::Shared;
use crate::machine::Place;

/// Up to so many bytes of snapshot and journal are read at once. They then replace the state in
/// one step, which no lost connection can interrupt.
pub(super) const WHOLE_BYTES: u64 = 4 << 20;

/// What a member has to know about a large state before it loads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Nothing,
    /// The numbers of its sets. This reads the journal.
    Places,
    /// Also that its snapshot verifies. The unit computes the checksums.
    Proof,
    /// All of its bytes.
    Sets,
}

/// A region's present state.
pub(super) enum Contents {
    Read(Vec<Set>),
    /// It is to be [loaded](super::loading) as a stream. These are the first and the last set of
    /// each generation, if they were needed.
    Large(Vec<Place>),
}

impl Contents {
    /// Moves the cursor of `reader` only if it reads the sets.
    pub(super) fn of(reader: &mut Backup, need: Need, shared: &Shared) -> Result<Self, LoadError> {
        let mut walk =
            |most_bytes, verifies| reader.aside(|reader| walk(reader, most_bytes, verifies, shared));
        if need == Need::Sets || walk(WHOLE_BYTES, false)?.is_some() {
            let sets = reader.read_all()?;
            return Ok(Self::Read(
                sets.snapshot.into_iter().chain(sets.updates).collect(),
            ));
        }
        if need == Need::Nothing {
            return Ok(Self::Large(Vec::new()));
        }
        let places = walk(u64::MAX, need == Need::Proof)?;
        places.map(Self::Large).ok_or(LoadError::Ending)
    }

    pub(super) fn places(&self) -> Vec<Place> {
        match self {
            Self::Read(sets) => sets.iter().map(place).collect(),
            Self::Large(places) => places.clone(),
        }
    }
}

pub(super) fn place(set: &Set) -> Place {
    Place {
        generation: set.generation,
        sequence: set.sequence,
    }
}

/// Goes through the present state, and keeps none of its bytes. `None` if the state has more than
/// `most_bytes`, or the member ends.
fn walk(
    reader: &mut Backup,
    most_bytes: u64,
    verifies: bool,
    shared: &Shared,
) -> outlive::Result<Option<Vec<Place>>> {
    let (mut places, mut bytes) = (Vec::new(), 0);
    while bytes <= most_bytes && shared.keeps_loading() {
        match reader.next_step()? {
            None => return Ok(Some(places)),
            Some(Step::Restart(_)) => (places, bytes) = Default::default(),
            Some(Step::Snapshot(mut snapshot)) => {
                if verifies {
                    snapshot.verify(|| shared.keeps_loading())?;
                }
                let info = snapshot.info();
                note(&mut places, (info.generation, info.sequence));
                bytes = info.bytes;
            }
            Some(Step::Updates(sets)) => {
                for set in sets {
                    bytes += (SET_HEADER_BYTES + set.bytes.len()) as u64;
                    match set.kind {
                        SetKind::Clear => places.clear(),
                        _ => note(&mut places, (set.generation, set.sequence)),
                    }
                }
            }
        }
    }
    Ok(None)
}

/// Adds a set, and keeps only the first and the last one of its generation.
fn note(places: &mut Vec<Place>, (generation, sequence): (u64, u64)) {
    if matches!(places[..], [.., first, _] if first.generation == generation) {
        places.pop();
    }
    places.push(Place { generation, sequence });
}
