//! The superblock: the identity of a medium, its layout, and the number of the latest start.
//!
//! There are two copies, in the first two blocks of 4 KiB. An update overwrites the older copy, and
//! then the other one. The first copy is persistent before anything relies on the update. The
//! newest valid copy is used. See `docs/internals/media-format.md`.

use std::fmt;
use std::time::Duration;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::{Media, MediaError, Medium, bugs};

/// Unit of allocation and alignment. Extents, the catalog and the superblock copies are whole
/// blocks.
pub const BLOCK: u64 = BLOCK_BYTES as u64;
/// [`BLOCK`] as `usize`.
pub const BLOCK_BYTES: usize = 4096;
/// Room for the superblock, the smallest catalog, and some regions.
pub const MIN_MEDIA_LEN: u64 = 8 << 20;
/// Content of the first block while a medium is being created.
pub const FORMATTING: [u8; 32] = *b"OUTLIVE medium, being formatted\n";

const MAGIC: [u8; 8] = *b"OUTLIVE\x01";
/// The highest version that this build opens. See [`Superblock::format_level`].
pub const VERSION: u32 = 5;
/// From this version on, a medium that grows by itself has holes where no region lies. Earlier
/// releases would fill all holes when they start, even if that fills the disk.
pub const SPARSE_VERSION: u32 = 3;
/// Highest valid incarnation, manager generation or sequence. Counting up a million times a second
/// takes 292,000 years to reach it. Above it there is still room for the successors of any valid
/// value.
const MAX_COUNTER: u64 = u64::MAX / 2;
/// Number of random low bits of an incarnation. The bits above them hold the time of the start in
/// seconds.
const RANDOM_BITS: u32 = 30;
/// Latest time that is used, in the year 2106. So a clock that is far ahead cannot use up the
/// numbers: at least as many again stay free above.
const LAST_SECOND: u64 = u32::MAX as u64;
const _: () = assert!(LAST_SECOND << RANDOM_BITS < MAX_COUNTER / 2 + 1);
/// Start of the catalog. The blocks between the two superblock copies and the catalog are reserved
/// for later formats, except the first, which marks a growing medium.
const CATALOG_START: u64 = 16 * BLOCK;
const MIN_CATALOG_LEN: u64 = 1 << 20;
const MAX_CATALOG_LEN: u64 = 64 << 20;
const CATALOG_FRACTION: u64 = 64;

/// Identity of a unit: 16 random bytes, created when its medium is formatted.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct UnitId(pub [u8; 16]);

/// The layout of a medium. Offsets are physical, in bytes from its start, and all extents are whole
/// blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Geometry {
    /// Identity of the unit.
    pub unit: UnitId,
    /// Length of the medium.
    pub media_len: u64,
    /// Identity of the catalog's region: 16 random bytes.
    pub catalog_region: [u8; 16],
    /// Start of the catalog's only extent, which begins with a metadata page.
    pub catalog_start: u64,
    /// Length of the catalog's extent, including the metadata page.
    pub catalog_len: u64,
    /// Start of the space for regions.
    pub allocatable_start: u64,
    /// Length of the space for regions.
    pub allocatable_len: u64,
}

impl Geometry {
    /// Lays out a new medium. The catalog's data takes a 64th of it, at least 1 MiB and at most 64
    /// MiB.
    ///
    /// # Errors
    /// [`MediaError::TooSmall`].
    pub fn lay_out(media_len: u64, unit: UnitId, catalog_region: [u8; 16]) -> Result<Self, MediaError> {
        if media_len < MIN_MEDIA_LEN {
            return Err(MediaError::TooSmall {
                size: media_len,
                minimum: MIN_MEDIA_LEN,
            });
        }
        let data = (media_len / CATALOG_FRACTION).clamp(MIN_CATALOG_LEN, MAX_CATALOG_LEN) / BLOCK * BLOCK;
        let catalog_len = BLOCK + data;
        let allocatable_start = CATALOG_START + catalog_len;
        Ok(Self {
            unit,
            media_len,
            catalog_region,
            catalog_start: CATALOG_START,
            catalog_len,
            allocatable_start,
            allocatable_len: (media_len - allocatable_start) / BLOCK * BLOCK,
        })
    }

    /// The same layout on a longer medium. All new space is for regions.
    #[must_use]
    pub fn grown_to(&self, media_len: u64) -> Self {
        Self {
            media_len,
            allocatable_len: (media_len - self.allocatable_start) / BLOCK * BLOCK,
            ..*self
        }
    }

    /// Start of the catalog's data, after its metadata page.
    pub fn catalog_data_start(&self) -> u64 {
        self.catalog_start + BLOCK
    }

    /// Length of the catalog's data.
    pub fn catalog_data_len(&self) -> u64 {
        self.catalog_len - BLOCK
    }

    /// Whether all parts lie inside the medium, in order and without overlap.
    fn is_sound(&self) -> bool {
        let parts = [
            self.catalog_start,
            self.catalog_len,
            self.allocatable_start,
            self.allocatable_len,
        ];
        let end = |start: u64, len: u64| start.checked_add(len);
        parts.iter().all(|part| part % BLOCK == 0)
            && self.catalog_start >= 2 * BLOCK
            && self.catalog_len > BLOCK
            && end(self.catalog_start, self.catalog_len).is_some_and(|end| end <= self.allocatable_start)
            && end(self.allocatable_start, self.allocatable_len).is_some_and(|end| end <= self.media_len)
    }
}

/// The superblock's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Superblock {
    /// The layout. It changes only when the medium grows.
    pub geometry: Geometry,
    /// Number of the latest start of a unit on this medium. It is higher than all earlier ones, and
    /// differs from those on any copy of the medium. 0 before the first start.
    pub incarnation: u64,
    /// How many times a manager has attached.
    pub manager_generation: u64,
    /// Orders the copies: the one with the higher sequence is newer.
    pub sequence: u64,
    /// The site's format level. It is stored as the version, so that builds which do not support it
    /// refuse the medium before they change anything.
    pub format_level: u32,
}

/// The content of one superblock copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Copy {
    /// A valid superblock.
    Valid(Superblock),
    /// A superblock of a later format version.
    Later {
        /// Its version.
        version: u32,
    },
    /// It has the magic number of a superblock, but is invalid.
    Damaged(&'static str),
    /// It has another magic number.
    Foreign,
    /// It cannot be read.
    Unreadable(String),
}

/// The incarnation for a new start. It is higher than `last`, the highest one that the medium
/// knows.
///
/// Counting up by one could use a number twice: after an older copy of a medium is restored, its
/// next start would take a number that clients already know from the newer copy. They would then
/// believe that no data was lost. So the number consists of the time of the start and random bits.
/// If the clock is behind `last`, random bits are added to `last` instead.
pub(crate) fn next_incarnation(last: u64, since_epoch: Duration, random: u32) -> u64 {
    let random = u64::from(random >> (u32::BITS - RANDOM_BITS));
    let timed = since_epoch.as_secs().min(LAST_SECOND) << RANDOM_BITS | random;
    if timed > last {
        return timed;
    }
    // Exceeds the highest number only if `last` was forged.
    (last + 1 + random).min(MAX_COUNTER).max(last + 1)
}

/// Whether a block starts like a superblock, or like a medium that is being created.
pub(crate) fn is_marked(block: &[u8; BLOCK_BYTES]) -> bool {
    block.starts_with(&MAGIC) || block.starts_with(&FORMATTING)
}

/// The length of the medium according to its superblock, if a copy is valid.
pub(crate) fn media_len(media: &dyn Media) -> Option<u64> {
    newest(media).map(|superblock| superblock.geometry.media_len)
}

/// The newest valid copy.
pub(crate) fn newest(media: &dyn Media) -> Option<Superblock> {
    let copies = [0, 1].into_iter().filter_map(|index| {
        let mut block = [0; BLOCK_BYTES];
        media.load(index * BLOCK, &mut block).ok()?;
        match decode(&block) {
            Copy::Valid(superblock) => Some(superblock),
            _ => None,
        }
    });
    copies.max_by_key(|superblock| superblock.sequence)
}

impl Superblock {
    /// Reads both copies, for a check of the medium. A copy that the device cannot read is a
    /// result, not an error.
    ///
    /// # Errors
    /// The medium's errors that do not concern the copies themselves.
    pub fn read_copies(medium: &Medium) -> Result<[Copy; 2], MediaError> {
        let [first, second] = [0, 1].map(|index| {
            let mut block = [0; BLOCK_BYTES];
            match medium.load(index * BLOCK, &mut block) {
                Ok(()) => Ok(decode(&block)),
                // The medium is too short for a superblock, so it cannot be one of ours.
                Err(_) if medium.len() < (index + 1) * BLOCK => Ok(Copy::Foreign),
                Err(error) if error.is_unreadable() => Ok(Copy::Unreadable(error.to_string())),
                Err(error) => Err(error),
            }
        });
        Ok([first?, second?])
    }

    /// Reads the newest valid copy.
    ///
    /// # Errors
    /// [`MediaError::NotOurs`], [`MediaError::Version`], [`MediaError::Superblock`] if both are
    /// damaged, [`MediaError::WrongLength`]; the medium's errors.
    pub fn read(medium: &Medium) -> Result<Self, MediaError> {
        let copies = Self::read_copies(medium)?;
        for copy in &copies {
            if let Copy::Later { version } = copy {
                return Err(MediaError::Version {
                    medium: medium.describe(),
                    found: *version,
                    known: VERSION,
                });
            }
        }
        let valid = copies.iter().filter_map(|copy| match copy {
            Copy::Valid(superblock) => Some(*superblock),
            _ => None,
        });
        let Some(newest) = valid.max_by_key(|superblock| superblock.sequence) else {
            let ours = |copy: &Copy| matches!(copy, Copy::Damaged(_) | Copy::Unreadable(_));
            let ours = copies.iter().any(ours);
            let [first, second] = copies;
            return Err(if ours {
                let medium = medium.describe();
                MediaError::Superblock {
                    medium,
                    first: first.to_string(),
                    second: second.to_string(),
                }
            } else {
                MediaError::NotOurs {
                    medium: medium.describe(),
                }
            });
        };
        if newest.geometry.media_len != medium.len() {
            return Err(MediaError::WrongLength {
                medium: medium.describe(),
                found: medium.len(),
                expected: newest.geometry.media_len,
            });
        }
        Ok(newest)
    }

    /// Writes the copy that this sequence selects, and makes it as durable as the medium can.
    ///
    /// # Errors
    /// The medium's errors. The other copy is then unchanged.
    pub fn write(&self, medium: &Medium) -> Result<(), MediaError> {
        let (at, block) = self.block();
        medium.store(at, &block)?;
        if bugs::is_made("incarnation-not-persistent") {
            return Ok(());
        }
        medium.settle_ranges(std::iter::once(at..at + BLOCK))
    }

    /// The offset and the content of the copy that this sequence selects.
    pub(crate) fn block(&self) -> (u64, [u8; BLOCK_BYTES]) {
        let mut block = [0; BLOCK_BYTES];
        block[..size_of::<Wire>()].copy_from_slice(encode(self).as_bytes());
        (self.sequence % 2 * BLOCK, block)
    }
}

impl Superblock {
    /// Writes both copies, one after the other. If one is lost, the other has the same incarnation
    /// and manager generation, so neither number is ever used twice.
    ///
    /// # Errors
    /// The medium's errors. At least one copy is then either unchanged or completely written.
    pub(crate) fn renew(&mut self, medium: &Medium) -> Result<(), MediaError> {
        for _ in 0..2 {
            self.sequence += 1;
            self.write(medium)?;
        }
        Ok(())
    }
}

/// The format on the medium.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable)]
#[repr(C)]
struct Wire {
    magic: [u8; 8],
    version: U32,
    /// Bytes that the checksum covers, from the magic number on.
    header_len: U32,
    /// CRC-32C over the header with this field zero.
    crc: U32,
    reserved: U32,
    unit: [u8; 16],
    catalog_region: [u8; 16],
    media_len: U64,
    catalog_start: U64,
    catalog_len: U64,
    allocatable_start: U64,
    allocatable_len: U64,
    incarnation: U64,
    manager_generation: U64,
    sequence: U64,
}

const WIRE_LEN: u32 = 120;
const _: () = assert!(size_of::<Wire>() == WIRE_LEN as usize);
const CRC_AT: usize = std::mem::offset_of!(Wire, crc);
const _: () = assert!(CRC_AT == 16);

fn encode(superblock: &Superblock) -> Wire {
    let geometry = &superblock.geometry;
    let mut wire = Wire {
        magic: MAGIC,
        version: superblock.format_level.into(),
        header_len: U32::new(WIRE_LEN),
        crc: U32::ZERO,
        reserved: U32::ZERO,
        unit: geometry.unit.0,
        catalog_region: geometry.catalog_region,
        media_len: geometry.media_len.into(),
        catalog_start: geometry.catalog_start.into(),
        catalog_len: geometry.catalog_len.into(),
        allocatable_start: geometry.allocatable_start.into(),
        allocatable_len: geometry.allocatable_len.into(),
        incarnation: superblock.incarnation.into(),
        manager_generation: superblock.manager_generation.into(),
        sequence: superblock.sequence.into(),
    };
    wire.crc = checksum(wire.as_bytes()).expect("a whole header").into();
    wire
}

fn decode(block: &[u8; BLOCK_BYTES]) -> Copy {
    let (wire, _) = Wire::read_from_prefix(block).expect("a block is longer");
    if wire.magic != MAGIC {
        return Copy::Foreign;
    }
    // A later version may have a longer header, but its checksum is at the same offset.
    let header = usize::try_from(wire.header_len.get())
        .ok()
        .and_then(|len| block.get(..len));
    if header.is_none_or(|header| checksum(header) != Some(wire.crc.get())) {
        return Copy::Damaged("checksum does not match");
    }
    if wire.version.get() > VERSION {
        return Copy::Later {
            version: wire.version.get(),
        };
    }
    if wire.header_len.get() != WIRE_LEN {
        return Copy::Damaged("header has an unknown length");
    }
    let geometry = Geometry {
        unit: UnitId(wire.unit),
        media_len: wire.media_len.get(),
        catalog_region: wire.catalog_region,
        catalog_start: wire.catalog_start.get(),
        catalog_len: wire.catalog_len.get(),
        allocatable_start: wire.allocatable_start.get(),
        allocatable_len: wire.allocatable_len.get(),
    };
    if !geometry.is_sound() {
        return Copy::Damaged("geometry makes no sense");
    }
    let counters = [
        wire.incarnation.get(),
        wire.manager_generation.get(),
        wire.sequence.get(),
    ];
    if counters.iter().any(|counter| *counter > MAX_COUNTER) {
        return Copy::Damaged("a counter stands where nobody can have counted to");
    }
    Copy::Valid(Superblock {
        geometry,
        incarnation: wire.incarnation.get(),
        manager_generation: wire.manager_generation.get(),
        sequence: wire.sequence.get(),
        format_level: wire.version.get(),
    })
}

/// CRC-32C of a header, with its checksum field as zero. `None` if the header is too short to have
/// one.
fn checksum(header: &[u8]) -> Option<u32> {
    let (before, rest) = header.split_at_checked(CRC_AT)?;
    let after = rest.get(size_of::<U32>()..)?;
    let parts = [before, &[0; size_of::<U32>()], after];
    Some(parts.into_iter().fold(0, crc32c::crc32c_append))
}

impl fmt::Display for Copy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Valid(superblock) => write!(f, "valid, sequence {}", superblock.sequence),
            Self::Later { version } => write!(f, "format version {version}"),
            Self::Damaged(what) => f.write_str(what),
            Self::Foreign => f.write_str("not a superblock"),
            Self::Unreadable(why) => write!(f, "unreadable: {why}"),
        }
    }
}

impl fmt::Display for UnitId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for UnitId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample(sequence: u64) -> Superblock {
        let geometry = Geometry::lay_out(1 << 30, UnitId([1; 16]), [2; 16]).unwrap();
        Superblock {
            geometry,
            incarnation: 3,
            manager_generation: 4,
            sequence,
            format_level: 1,
        }
    }

    fn block(wire: &Wire) -> [u8; BLOCK_BYTES] {
        let mut block = [0; BLOCK_BYTES];
        block[..size_of::<Wire>()].copy_from_slice(wire.as_bytes());
        block
    }

    proptest! {
        #[test]
        fn every_layout_is_sound(media_len in MIN_MEDIA_LEN..1 << 45) {
            let geometry = Geometry::lay_out(media_len, UnitId([1; 16]), [2; 16]).unwrap();
            prop_assert!(geometry.is_sound());
            prop_assert!(geometry.allocatable_len > media_len / 2);
        }

        #[test]
        fn any_flipped_bit_is_noticed(bit in 0..size_of::<Wire>() * 8) {
            let mut block = block(&encode(&sample(5)));
            prop_assert_eq!(decode(&block), Copy::Valid(sample(5)));
            block[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(matches!(decode(&block), Copy::Damaged(_) | Copy::Foreign));
        }

        /// New values are counted up from these, so there must be room above them.
        #[test]
        fn a_counter_without_successors_is_damage(field in 0..3usize, above in 1..=u64::MAX / 2) {
            let mut superblock = sample(5);
            let counters = [
                &mut superblock.incarnation,
                &mut superblock.manager_generation,
                &mut superblock.sequence,
            ];
            *counters.into_iter().nth(field).expect("one of three") = MAX_COUNTER + above;
            prop_assert!(matches!(decode(&block(&encode(&superblock))), Copy::Damaged(_)));
        }

        #[test]
        fn any_bytes_are_decoded_without_panic(bytes: [u8; size_of::<Wire>()], ours: bool) {
            let mut block = [0; BLOCK_BYTES];
            block[..bytes.len()].copy_from_slice(&bytes);
            if ours {
                block[..8].copy_from_slice(&MAGIC);
            }
            prop_assert!(!matches!(decode(&block), Copy::Valid(_)));
        }
    }

    proptest! {
        #[test]
        fn an_incarnation_is_above_all_before_whatever_the_clock_says(
            last in 0..MAX_COUNTER, seconds: u64, random: u32,
        ) {
            let next = next_incarnation(last, Duration::from_secs(seconds), random);
            prop_assert!(next > last && next <= MAX_COUNTER);
        }
    }

    #[test]
    fn copies_of_a_medium_take_different_incarnations() {
        let second = Duration::from_secs;
        let last = next_incarnation(0, second(2_000_000_000), 7 << 2);
        // The same second, an earlier clock, and no clock.
        for now in [2_000_000_000, 1_900_000_000, 0] {
            let [one, other] = [1 << 2, 2 << 2].map(|random| next_incarnation(last, second(now), random));
            assert!(one != other && one.min(other) > last);
        }
        // Starts at different times get different numbers, whatever the random bits are.
        assert!(
            next_incarnation(last, second(2_000_000_002), 0)
                > next_incarnation(last, second(2_000_000_001), u32::MAX)
        );
    }

    #[test]
    fn a_clock_far_ahead_leaves_numbers_for_all_later_starts() {
        let far = next_incarnation(3, Duration::MAX, u32::MAX);
        let starts = (MAX_COUNTER - far) >> RANDOM_BITS;
        assert!(starts > 1_000_000_000, "{starts}");
    }

    #[test]
    fn geometry_that_makes_no_sense_is_refused_even_with_a_good_checksum() {
        let mut superblock = sample(1);
        superblock.geometry.allocatable_len = u64::MAX / BLOCK * BLOCK;
        assert!(matches!(decode(&block(&encode(&superblock))), Copy::Damaged(_)));
    }

    #[test]
    fn a_later_version_is_known_as_such() {
        let mut wire = encode(&sample(1));
        wire.version = U32::new(VERSION + 1);
        wire.header_len = U32::new(200);
        wire.crc = checksum(&block(&wire)[..200]).unwrap().into();
        assert_eq!(decode(&block(&wire)), Copy::Later { version: VERSION + 1 });
    }
}
