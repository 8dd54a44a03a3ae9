//! A region's metadata page: the 4 KiB before its data that describe the region to its clients.
//!
//! The unit writes the page at the manager's request. Clients with access to the region can read
//! it. It contains virtual ranges only: no physical addresses and nothing about other regions.

pub use crate::bounds::{MAX_ACCESS_ENTRIES, MAX_IDENTITY_BYTES, METADATA_PAGE_BYTES};
use crate::bounds::{MAX_EXTENTS, MAX_NAME_BYTES, MAX_OWNER_BYTES};
use crate::checksum::Checksum;
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::{RegionId, RegionKind};

/// First bytes of a metadata page.
pub const METADATA_MAGIC: [u8; 8] = *b"OutlvMTA";
/// Version of the page's encoding.
pub const METADATA_VERSION: u16 = 2;
/// The previous version, which does not contain the owner's identity.
const VERSION_WITHOUT_IDENTITY: u16 = 1;
/// The decoded page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataPage {
    /// The region.
    pub region: RegionId,
    /// The region's name.
    pub name: String,
    /// What the region's bytes mean.
    pub kind: RegionKind,
    /// Bytes of the region's data.
    pub size: u64,
    /// Snapshot slots; 0 for a raw region.
    pub slots: u32,
    /// Largest snapshot in bytes; 0 for a raw region.
    pub max_snapshot: u64,
    /// Generation of ownership.
    pub generation: u64,
    /// Advertised address or label of the owner; empty if the region has no owner.
    pub owner: String,
    /// The owner's identity; empty if the region has no owner, and in a page of version 1.
    pub owner_identity: String,
    /// Time of creation: milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Virtual ranges of the data as `(offset, bytes)`, one for each extent behind it.
    pub ranges: Vec<(u64, u64)>,
    /// Identities and their rights. The access information of each client is derived from them.
    pub access: Vec<AccessEntry>,
}

/// One identity's rights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessEntry {
    /// The identity.
    pub identity: String,
    /// Whether the identity may be primary (read and write); otherwise it may only be backup
    /// (read).
    pub writable: bool,
}

impl MetadataPage {
    /// Encodes the page, [`METADATA_PAGE_BYTES`] long.
    ///
    /// # Errors
    /// [`DecodeError::Invalid`] naming a field that exceeds its bound.
    pub fn encode(&self) -> Result<Vec<u8>, DecodeError> {
        self.check()?;
        let mut body = Encoder::new();
        body.text(&self.name)
            .u8(self.kind.code())
            .u64(self.size)
            .u32(self.slots)
            .u64(self.max_snapshot)
            .u64(self.generation)
            .text(&self.owner)
            .text(&self.owner_identity)
            .u64(self.created_ms)
            .count(self.ranges.len());
        for (offset, len) in &self.ranges {
            body.u64(*offset).u64(*len);
        }
        body.count(self.access.len());
        for entry in &self.access {
            body.text(&entry.identity).u8(u8::from(entry.writable));
        }
        let body = body.finish();
        let crc = Checksum::seeded(self.region, 0, 0).with(&body).value();
        let mut page = Encoder::new();
        page.bytes(&METADATA_MAGIC)
            .u16(METADATA_VERSION)
            .u16(u16::try_from(body.len()).expect("the bounds keep it within the page"))
            .u32(crc)
            .bytes(&self.region.0)
            .bytes(&body);
        let mut page = page.finish();
        page.resize(METADATA_PAGE_BYTES, 0);
        Ok(page)
    }

    /// Decodes a page.
    ///
    /// # Errors
    /// The first fault in the page.
    pub fn decode(page: &[u8]) -> Result<Self, DecodeError> {
        let mut head = Decoder::new(page);
        if head.array("magic")? != METADATA_MAGIC {
            return Err(DecodeError::Invalid("magic"));
        }
        let version = head.u16("version")?;
        let len = usize::from(head.u16("length")?);
        let crc = head.u32("checksum")?;
        let region = RegionId(head.array("region")?);
        let bytes = head.bytes(len, "body")?;
        if Checksum::seeded(region, 0, 0).with(bytes).value() != crc {
            return Err(DecodeError::Checksum);
        }
        if !(VERSION_WITHOUT_IDENTITY..=METADATA_VERSION).contains(&version) {
            // The checksum does not cover the version. With a known body, the version is damaged.
            return Err(match Self::decode_body(METADATA_VERSION, region, bytes) {
                Ok(_) => DecodeError::Invalid("version"),
                Err(_) => DecodeError::Version(version),
            });
        }
        let page = Self::decode_body(version, region, bytes)?;
        page.check()?;
        Ok(page)
    }

    fn decode_body(version: u16, region: RegionId, bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut body = Decoder::new(bytes);
        let name = body.text(MAX_NAME_BYTES, "name")?;
        let kind = RegionKind::from_code(body.u8("kind")?).ok_or(DecodeError::Invalid("kind"))?;
        let (size, slots, max_snapshot) = (
            body.u64("size")?,
            body.u32("slots")?,
            body.u64("largest snapshot")?,
        );
        let generation = body.u64("generation")?;
        let owner = body.text(MAX_OWNER_BYTES, "owner")?;
        let owner_identity = match version {
            VERSION_WITHOUT_IDENTITY => String::new(),
            _ => body.text(MAX_IDENTITY_BYTES, "owner's identity")?,
        };
        let created_ms = body.u64("time of creation")?;
        let ranges = (0..body.count(16, "ranges")?)
            .map(|_| Ok((body.u64("range")?, body.u64("range")?)))
            .collect::<Result<_, DecodeError>>()?;
        let access = (0..body.count(3, "access")?)
            .map(|_| {
                let identity = body.text(MAX_IDENTITY_BYTES, "identity")?;
                Ok(AccessEntry {
                    identity,
                    writable: body.u8("rights")? != 0,
                })
            })
            .collect::<Result<_, DecodeError>>()?;
        body.end()?;
        Ok(Self {
            region,
            name,
            kind,
            size,
            slots,
            max_snapshot,
            generation,
            owner,
            owner_identity,
            created_ms,
            ranges,
            access,
        })
    }

    fn check(&self) -> Result<(), DecodeError> {
        let bounds = [
            (self.name.len() <= MAX_NAME_BYTES, "name"),
            (self.owner.len() <= MAX_OWNER_BYTES, "owner"),
            (
                self.owner_identity.len() <= MAX_IDENTITY_BYTES,
                "owner's identity",
            ),
            (self.ranges.len() <= MAX_EXTENTS, "ranges"),
            (self.access.len() <= MAX_ACCESS_ENTRIES, "access"),
            (
                self.access
                    .iter()
                    .all(|entry| entry.identity.len() <= MAX_IDENTITY_BYTES),
                "identity",
            ),
        ];
        bounds
            .iter()
            .find(|(holds, _)| !holds)
            .map_or(Ok(()), |(_, what)| Err(DecodeError::Invalid(what)))
    }
}

const _: () = assert!(
    32 + 2
        + MAX_NAME_BYTES
        + 1
        + 8
        + 4
        + 8
        + 8
        + 2
        + MAX_OWNER_BYTES
        + 2
        + MAX_IDENTITY_BYTES
        + 8
        + 4
        + 16 * MAX_EXTENTS
        + 4
        + MAX_ACCESS_ENTRIES * (3 + MAX_IDENTITY_BYTES)
        <= METADATA_PAGE_BYTES
);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn fullest() -> MetadataPage {
        MetadataPage {
            region: RegionId([9; 16]),
            name: "n".repeat(MAX_NAME_BYTES),
            kind: RegionKind::Checkpoint,
            size: 1 << 30,
            slots: 2,
            max_snapshot: 1 << 20,
            generation: 4,
            owner: "o".repeat(MAX_OWNER_BYTES),
            owner_identity: "i".repeat(MAX_IDENTITY_BYTES),
            created_ms: 5,
            ranges: vec![(0, 4096); MAX_EXTENTS],
            access: vec![
                AccessEntry {
                    identity: "i".repeat(MAX_IDENTITY_BYTES),
                    writable: true
                };
                MAX_ACCESS_ENTRIES
            ],
        }
    }

    #[test]
    fn the_fullest_page_fits_and_comes_back() {
        let page = fullest().encode().expect("within all bounds");
        assert_eq!(page.len(), METADATA_PAGE_BYTES);
        assert_eq!(MetadataPage::decode(&page), Ok(fullest()));
    }

    #[test]
    fn a_page_of_the_version_before_is_read_without_the_owners_identity() {
        let page = MetadataPage {
            owner_identity: String::new(),
            ..fullest()
        };
        let new = page.encode().expect("within all bounds");
        // Each text has its length in front. The second text is empty.
        let identity_at = 32 + 2 + MAX_NAME_BYTES + 1 + 8 + 4 + 8 + 8 + 2 + MAX_OWNER_BYTES;
        let len = usize::from(u16::from_le_bytes([new[10], new[11]]));
        let body = [&new[32..identity_at], &new[identity_at + 2..32 + len]].concat();
        let crc = Checksum::seeded(page.region, 0, 0).with(&body).value();
        let mut old = METADATA_MAGIC.to_vec();
        old.extend_from_slice(&VERSION_WITHOUT_IDENTITY.to_le_bytes());
        old.extend_from_slice(&u16::try_from(body.len()).expect("short").to_le_bytes());
        old.extend_from_slice(&crc.to_le_bytes());
        old.extend_from_slice(&page.region.0);
        old.extend_from_slice(&body);
        assert_eq!(MetadataPage::decode(&old), Ok(page));
    }

    #[test]
    fn what_is_beyond_a_bound_is_named() {
        let long = MetadataPage {
            owner: "o".repeat(MAX_OWNER_BYTES + 1),
            ..fullest()
        };
        assert_eq!(long.encode(), Err(DecodeError::Invalid("owner")));
    }

    proptest! {
        #[test]
        fn a_changed_byte_is_noticed(at in 0usize..3000, flip in 1u8..) {
            let mut page = fullest().encode().expect("within all bounds");
            let used = 32 + usize::from(u16::from_le_bytes([page[10], page[11]]));
            page[at % used] ^= flip;
            prop_assert!(MetadataPage::decode(&page).is_err());
        }

        #[test]
        fn hostile_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..512)) {
            let _ = MetadataPage::decode(&bytes);
            let mut sealed = METADATA_MAGIC.to_vec();
            sealed.extend_from_slice(&METADATA_VERSION.to_le_bytes());
            sealed.extend_from_slice(&u16::try_from(bytes.len()).expect("short").to_le_bytes());
            let crc = Checksum::seeded(RegionId([0; 16]), 0, 0).with(&bytes).value();
            sealed.extend_from_slice(&crc.to_le_bytes());
            sealed.extend_from_slice(&[0; 16]);
            sealed.extend_from_slice(&bytes);
            let _ = MetadataPage::decode(&sealed);
        }
    }
}
