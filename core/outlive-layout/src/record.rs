//! Seals the small records in a region's first blocks: magic, version, fields and a checksum.

use crate::RegionId;
use crate::checksum::Checksum;
use crate::codec::{DecodeError, Decoder, Encoder};

/// A kind of record.
pub(crate) struct Format {
    pub(crate) magic: [u8; 8],
    pub(crate) version: u16,
    /// The offset that seeds its checksum, together with the region's id.
    pub(crate) seed: u64,
}

impl Format {
    pub(crate) fn seal(&self, region: RegionId, fields: impl FnOnce(&mut Encoder)) -> Vec<u8> {
        let mut encoder = Encoder::new();
        fields(encoder.bytes(&self.magic).u16(self.version));
        let mut bytes = encoder.finish();
        bytes.extend(self.crc(region, &bytes).to_le_bytes());
        bytes
    }

    /// `None` if the bytes were never written, are damaged, or have a later version.
    pub(crate) fn unseal<T>(
        &self,
        region: RegionId,
        bytes: &[u8],
        fields: impl FnOnce(&mut Decoder<'_>) -> Result<T, DecodeError>,
    ) -> Option<T> {
        let rest = bytes.strip_prefix(&self.magic)?;
        let mut decoder = Decoder::new(rest.strip_prefix(&self.version.to_le_bytes())?);
        let value = fields(&mut decoder).ok()?;
        let covered = &bytes[..bytes.len() - decoder.left()];
        (decoder.u32("the checksum") == Ok(self.crc(region, covered))).then_some(value)
    }

    fn crc(&self, region: RegionId, bytes: &[u8]) -> u32 {
        Checksum::seeded(region, 0, self.seed).with(bytes).value()
    }
}
