//! What one mirror's head says that the mirror stores.

use std::ops::Range;

use outlive_layout::annex::ANNEX_OFFSET;
use outlive_layout::head::Head;
use outlive_layout::lineage::{Lineage, RECORDS, Records};
use outlive_layout::set::SET_HEADER_BYTES;
use outlive_layout::survey::{Patches, RawChunk, RawFormat};
use outlive_layout::{Annex, ExtentMap, Geometry, RegionId, Seal, SetHeader, Source};

use super::index;

/// One mirror, with its head as it was at one moment. Methods return `None` for what cannot be
/// read or does not verify.
pub(super) struct Stored<'a, S> {
    source: &'a mut S,
    region: RegionId,
    pub(super) head: Head,
    pub(super) map: ExtentMap,
    bytes: Vec<u8>,
}

impl<'a, S: Source> Stored<'a, S> {
    pub(super) fn read(source: &'a mut S, region: RegionId, len: u64) -> Option<Self> {
        let head_len = Head::read(source, region, len).ok()?.control.geometry.head_len();
        // In one read, so that no save comes between two seals.
        let bytes = read(source, 0, head_len)?;
        let mut fixed = Patches::default();
        fixed.insert(0, &bytes);
        let (head, map) = Head::with_map(&mut fixed.over(source), region, len).ok()?;
        Some(Self {
            source,
            region,
            head,
            map,
            bytes,
        })
    }

    pub(super) fn geometry(&self) -> &Geometry {
        &self.head.control.geometry
    }

    /// The head's bytes from this offset on.
    pub(super) fn head_from(&self, offset: u64) -> &[u8] {
        self.bytes.get(index(offset)..).unwrap_or_default()
    }

    /// The valid seals, newest first.
    pub(super) fn seals(&self) -> Vec<Seal> {
        self.head.snapshots().into_iter().cloned().collect()
    }

    pub(super) fn annex(&self, seal: &Seal) -> Annex {
        let offset = self.geometry().seal_offset(seal.slot) + ANNEX_OFFSET;
        Annex::of(self.region, seal, self.head_from(offset))
    }

    /// The lineage up to the set with this generation and sequence.
    pub(super) fn lineage(&self, end: (u64, u64)) -> Lineage {
        Records::decode(self.region, self.head_from(RECORDS.start)).lineage(end)
    }

    /// Generation and sequence of the last set that the floor record names as committed.
    pub(super) fn floor(&self) -> (u64, u64) {
        self.head
            .floor
            .map_or((0, 0), |record| (record.generation, record.floor))
    }

    /// Where a snapshot's payload lies in the region's data.
    pub(super) fn payload(&self, seal: &Seal) -> impl Iterator<Item = Range<u64>> {
        let address = self.geometry().slot_offset(seal.slot);
        self.map.ranges(address..address + seal.length)
    }

    /// Where a logical offset lies in the region's data.
    pub(super) fn journal_offset(&self, logical: u64) -> u64 {
        self.map.offset(self.geometry().journal_offset(logical))
    }

    /// Bytes of the journal that do not cross the ring's end.
    pub(super) fn journal(&mut self, logical: u64, len: u64) -> Option<Vec<u8>> {
        let offset = self.geometry().journal_offset(logical);
        read(&mut self.map.over(self.source), offset, len)
    }

    pub(super) fn header(&mut self, logical: u64) -> Option<SetHeader> {
        let len = self.geometry().ring_room(logical).min(SET_HEADER_BYTES as u64);
        SetHeader::decode_at(self.region, logical, &self.journal(logical, len)?).ok()
    }

    /// All chunks to which a snapshot refers, in order and with their addresses.
    pub(super) fn chunks(
        &mut self,
        seal: &Seal,
        formats: &[RawFormat],
    ) -> Option<(RawFormat, Vec<RawChunk>)> {
        let mut formats = formats.iter().filter(|format| format.is_complete).peekable();
        formats.peek()?;
        let (start, offset) = (
            self.geometry().raw_part()?,
            self.geometry().slot_offset(seal.slot),
        );
        let sum = Seal::payload_checksum(self.region, seal.generation, seal.sequence);
        let payload = read(&mut self.map.over(self.source), offset, seal.length)
            .filter(|payload| sum.with(payload).value() == seal.payload_crc)?;
        let (format, mut chunks) = formats.find_map(|format| Some((*format, (format.chunks)(&payload)?)))?;
        for chunk in &mut chunks {
            chunk.offset = chunk.offset.checked_add(start)?;
            chunk.offset.checked_add(chunk.len)?;
        }
        chunks.sort_unstable();
        Some((format, chunks))
    }
}

fn read<S: Source>(source: &mut S, offset: u64, len: u64) -> Option<Vec<u8>> {
    let mut bytes = vec![0; index(len)];
    source.read_at(offset, &mut bytes).ok().map(|()| bytes)
}
