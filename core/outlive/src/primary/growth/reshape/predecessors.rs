//! The regions whose state a region has taken over in a [reshape](Primary::reshape).
//!
//! Members remember their region's id, and refuse another region of the same name. This record lets
//! them accept the new one. If it is damaged they refuse, as they do after a restore.

use outlive_layout::checksum::Checksum;
use outlive_layout::codec::{DecodeError, Decoder, Encoder};
use outlive_layout::geometry::HEARTBEAT_OFFSET;
use outlive_layout::{ReadError, Reader, Source};

use crate::layers::DirectRead;
use crate::status::{Place, RegionId};
use crate::{Backup, Error, Primary, Result};

/// The magic, and version 1.
const BEGINNING: &[u8] = b"OutlvPRE\x01\0";
const SECTOR_BYTES: usize = 512;
/// A copy names its original in the same sector. It thereby erases the record, as it must.
const OFFSET: u64 = HEARTBEAT_OFFSET + SECTOR_BYTES as u64;
const ENTRY_BYTES: usize = 32;
/// As many as fit into the sector. Older ones are forgotten.
const MOST_ENTRIES: usize = 15;

impl Backup {
    /// The regions that this one has replaced, the latest first. Each has the generation of the
    /// owner that replaced it, and the sequence at which its state ended.
    #[doc(hidden)]
    pub fn predecessors(&mut self) -> Result<Vec<Place>> {
        self.read_directly(Predecessors)
    }
}

impl Primary {
    /// See [`Backup::predecessors`].
    #[doc(hidden)]
    pub fn predecessors(&self) -> Result<Vec<Place>> {
        self.shared.session.backup(self.name())?.predecessors()
    }

    /// Writes the record and reads it back. Closing the region makes it persistent.
    pub(super) fn record_predecessors(&self, places: &[Place]) -> Result<()> {
        let places = &places[..places.len().min(MOST_ENTRIES)];
        let sector = encode(outlive_layout::RegionId(self.region().0), places);
        self.shared.lock().write_unflushed(&(OFFSET, sector));
        self.confirm()?.wait()?;
        if self.predecessors()? == places {
            return Ok(());
        }
        let reason = format!("a write to region {} has not arrived: try again", self.name());
        Err(Error::TimedOut { reason })
    }
}

struct Predecessors;

impl DirectRead for Predecessors {
    type Found = Vec<Place>;

    fn read<S: Source>(
        &mut self,
        reader: &mut Reader,
        source: &mut S,
    ) -> std::result::Result<Vec<Place>, ReadError<S::Error>> {
        let (mut sector, offset, len) = ([0; SECTOR_BYTES], OFFSET, SECTOR_BYTES as u64);
        match source.read_at(offset, &mut sector) {
            Ok(()) => Ok(decode(reader.region(), &sector).unwrap_or_default()),
            Err(error) if S::is_unreadable(&error) => Ok(Vec::new()),
            Err(source) => Err(ReadError::Source { offset, len, source }),
        }
    }
}

fn encode(region: outlive_layout::RegionId, places: &[Place]) -> Vec<u8> {
    let mut encoder = Encoder::new();
    encoder.bytes(BEGINNING).count(places.len());
    for place in places {
        encoder
            .bytes(&place.region.0)
            .u64(place.generation)
            .u64(place.sequence);
    }
    let mut bytes = encoder.finish();
    let sum = Checksum::seeded(region, 0, HEARTBEAT_OFFSET).with(&bytes);
    bytes.extend(sum.value().to_le_bytes());
    bytes.resize(SECTOR_BYTES, 0);
    bytes
}

fn decode(region: outlive_layout::RegionId, sector: &[u8]) -> Option<Vec<Place>> {
    let mut decoder = Decoder::new(sector.strip_prefix(BEGINNING)?);
    let count = decoder.count(ENTRY_BYTES, "the regions").ok()?;
    let mut entry = || {
        Ok::<_, DecodeError>(Place {
            region: RegionId(decoder.array("a region")?),
            generation: decoder.u64("a generation")?,
            sequence: decoder.u64("a sequence")?,
        })
    };
    let places: Vec<_> = (0..count).map(|_| entry().ok()).collect::<Option<_>>()?;
    (encode(region, &places) == sector).then_some(places)
}

#[test]
fn a_record_counts_only_if_it_is_intact_and_in_its_own_region() {
    let (own, other) = (
        outlive_layout::RegionId([1; 16]),
        outlive_layout::RegionId([2; 16]),
    );
    let place = Place {
        region: RegionId([3; 16]),
        generation: 4,
        sequence: 5,
    };
    let sector = encode(own, &[place; MOST_ENTRIES]);
    assert_eq!(decode(own, &sector), Some(vec![place; MOST_ENTRIES]));
    assert_eq!(decode(other, &sector), None);
    for at in 0..SECTOR_BYTES {
        let mut damaged = sector.clone();
        damaged[at] ^= 1;
        assert_eq!(decode(own, &damaged), None, "byte {at}");
    }
}
