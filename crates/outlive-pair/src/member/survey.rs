//! Finds out what a region holds, before the member gives up the state in its memory for that.

use outlive::{Backup, DirectRead, Set};
use outlive_layout::reader::MAX_ATTEMPTS;
use outlive_layout::{Cursor, Fresh, ReadError, Reader, Seal, SetHeader, SetKind, Source};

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
        let mut walk = |most_bytes, verifies| {
            reader.read_directly(Walk {
                most_bytes,
                verifies,
                shared,
            })
        };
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

/// Goes through the present state, and keeps none of its bytes.
struct Walk<'a> {
    most_bytes: u64,
    verifies: bool,
    shared: &'a Shared,
}

impl DirectRead for Walk<'_> {
    /// `None` if the state has more than `most_bytes`, or the member ends.
    type Found = Option<Vec<Place>>;

    fn read<S: Source>(
        &mut self,
        reader: &mut Reader,
        source: &mut S,
    ) -> Result<Self::Found, ReadError<S::Error>> {
        'attempts: for _ in 0..MAX_ATTEMPTS {
            let seal = reader.newest_seal(source)?;
            if let Some(seal) = seal.as_ref().filter(|_| self.verifies) {
                match self.verify(reader, source, seal) {
                    Err(ReadError::NoSuchSet { .. }) => continue,
                    verified => verified?,
                }
            }
            let (mut cursor, mut places) = (Cursor::behind(seal.as_ref()), Vec::new());
            seal.iter().for_each(|seal| note(&mut places, seal.order()));
            let mut bytes = seal.map_or(0, |seal| seal.length);
            while bytes <= self.most_bytes && self.shared.keeps_loading() {
                let is_wanted = |kind| matches!(kind, SetKind::Update | SetKind::Clear);
                let visit = |header: &SetHeader, _: &[u8]| {
                    bytes += header.stride;
                    match header.kind {
                        SetKind::Clear => places.clear(),
                        _ => note(&mut places, (header.generation, header.sequence)),
                    }
                };
                match reader.follow_some(source, &mut cursor, WHOLE_BYTES, is_wanted, visit)? {
                    Fresh::Sets { more: true, .. } => {}
                    Fresh::Sets { more: false, .. } => return Ok(Some(places)),
                    Fresh::Overrun { .. } | Fresh::Diverged { .. } => continue 'attempts,
                }
            }
            return Ok(None);
        }
        Err(ReadError::Busy {
            attempts: MAX_ATTEMPTS,
        })
    }
}

impl Walk<'_> {
    /// Verifies a snapshot where it is, unless the member ends first.
    fn verify<S: Source>(
        &self,
        reader: &mut Reader,
        source: &mut S,
        seal: &Seal,
    ) -> Result<(), ReadError<S::Error>> {
        let (mut stored, sequence) = (reader.snapshots(source)?.into_iter(), seal.sequence);
        let snapshot = stored.find(|(kept, _)| kept == seal);
        let snapshot = snapshot.ok_or(ReadError::NoSuchSet { sequence })?;
        for (section, _) in snapshot.1.section_sums() {
            if !self.shared.keeps_loading() {
                break;
            }
            // A read of one byte verifies its whole section.
            reader.read_ranges(source, &snapshot, &mut [(section.end - 1, &mut [0][..])])?;
        }
        Ok(())
    }
}

/// Adds a set, and keeps only the first and the last one of its generation.
fn note(places: &mut Vec<Place>, (generation, sequence): (u64, u64)) {
    if matches!(places[..], [.., first, _] if first.generation == generation) {
        places.pop();
    }
    places.push(Place { generation, sequence });
}
