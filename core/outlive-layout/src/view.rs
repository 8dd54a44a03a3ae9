//! The view of a mirrored region: the record that says which mirrors are in sync.
//!
//! Each member of the region stores it twice, in the unused halves of the control blocks' pages. A
//! witness stores only that and a floor record.
//! `docs/internals/mirroring.md` has the rules for writing and reading it.

use std::ops::Range;

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::RegionId;
use crate::checksum::Checksum;
use crate::geometry::{BLOCK_BYTES, CONTROL_OFFSETS};

/// First bytes of a view.
pub const VIEW_MAGIC: [u8; 8] = *b"OutlvVIW";
/// Offsets of the two copies in the region's data.
pub const VIEW_OFFSETS: [u64; 2] = [
    CONTROL_OFFSETS[0] + BLOCK_BYTES / 2,
    CONTROL_OFFSETS[1] + BLOCK_BYTES / 2,
];
/// Length of a view.
pub const VIEW_BYTES: usize = size_of::<RawView>();
/// Where a view has its [order](View::order): generation and number, in eight bytes each.
pub const ORDER_OFFSET: u64 = std::mem::offset_of!(RawView, generation) as u64;
/// Bytes from the first copy to the end of the second one, for a read of both.
#[expect(clippy::cast_possible_truncation, reason = "a block is small")]
pub const BOTH_VIEWS_BYTES: usize = (VIEW_OFFSETS[1] - VIEW_OFFSETS[0]) as usize + VIEW_BYTES;
/// Bytes of data of a witness: the two pages with the views.
pub const WITNESS_BYTES: u64 = 2 * BLOCK_BYTES;
/// Most members of a region.
pub const MAX_MEMBERS: usize = 5;
const VERSION: u16 = 1;
const PERSISTENT: u8 = 1;
const GROWN: u8 = 2;

/// A unit's id.
pub type UnitId = [u8; 16];

/// Which mirrors of a region are in sync, according to one of its owners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// Generation of the owner that wrote it; 0 in a region that had no owner yet.
    pub generation: u64,
    /// Rises with each view of that owner.
    pub number: u64,
    /// Whether the owner's commits are persistent. If not, a mirror is in sync only in the
    /// incarnation that the view names.
    pub persistent: bool,
    /// The region had one copy when this view was written. That copy is its only source, though the
    /// unit has no view yet.
    pub grown: bool,
    /// Time of writing by the owner's clock: nanoseconds since the Unix epoch.
    pub time_ns: u64,
    /// The region's members, at most [`MAX_MEMBERS`].
    pub members: Vec<ViewMember>,
}

/// One member of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ViewMember {
    /// The unit.
    pub unit: UnitId,
    /// The unit's incarnation when the mirror was last in sync; 0: any.
    pub incarnation: u64,
    /// What the unit holds.
    pub role: MemberRole,
    /// Whether the mirror has every committed set. `false` for a witness.
    pub in_sync: bool,
}

/// What a member holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum MemberRole {
    /// All of the region.
    Mirror,
    /// Only the view.
    Witness,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawView {
    magic: [u8; 8],
    version: U16,
    count: u8,
    flags: u8,
    crc: U32,
    region: [u8; 16],
    generation: U64,
    number: U64,
    reserved: [u8; 8],
    time_ns: U64,
    members: [RawMember; MAX_MEMBERS],
}

#[derive(Clone, Copy, Default, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawMember {
    unit: UnitId,
    incarnation: U64,
    role: u8,
    in_sync: u8,
    reserved: [u8; 6],
}

const _: () = assert!(size_of::<RawView>() == 224 && size_of::<RawMember>() == 32);

impl View {
    /// The view of a new region, in which every mirror is in sync.
    pub fn first(members: impl IntoIterator<Item = (UnitId, MemberRole)>) -> Self {
        let members = members.into_iter().map(|(unit, role)| ViewMember {
            unit,
            incarnation: 0,
            role,
            in_sync: role == MemberRole::Mirror,
        });
        Self {
            generation: 0,
            number: 1,
            persistent: true,
            grown: false,
            time_ns: 0,
            members: members.collect(),
        }
    }

    /// The first view of a region that had only the copy on `unit` and now gets these members. The
    /// new members have it before anything else knows of them.
    pub fn growing(unit: UnitId, members: impl IntoIterator<Item = (UnitId, MemberRole)>) -> Self {
        let mut view = Self::first(members);
        view.grown = true;
        for member in &mut view.members {
            member.in_sync &= member.unit == unit;
        }
        view
    }

    /// Encodes and seals the view, for both [`VIEW_OFFSETS`].
    ///
    /// # Panics
    /// With more than [`MAX_MEMBERS`] members.
    pub fn encode(&self, region: RegionId) -> [u8; VIEW_BYTES] {
        let mut members = [RawMember::default(); MAX_MEMBERS];
        for (raw, member) in members[..self.members.len()].iter_mut().zip(&self.members) {
            *raw = RawMember {
                unit: member.unit,
                incarnation: member.incarnation.into(),
                role: match member.role {
                    MemberRole::Mirror => 1,
                    MemberRole::Witness => 2,
                },
                in_sync: member.in_sync.into(),
                reserved: [0; 6],
            };
        }
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        let mut raw = RawView {
            magic: VIEW_MAGIC,
            version: VERSION.into(),
            count: u8::try_from(self.members.len()).expect("at most 5"),
            flags: flag(self.persistent, PERSISTENT) | flag(self.grown, GROWN),
            crc: 0.into(),
            region: region.0,
            generation: self.generation.into(),
            number: self.number.into(),
            reserved: [0; 8],
            time_ns: self.time_ns.into(),
            members,
        };
        raw.crc = crc(&mut raw, region).into();
        let mut bytes = [0; VIEW_BYTES];
        bytes.copy_from_slice(raw.as_bytes());
        bytes
    }

    /// Decodes a copy; `None` if it does not verify (never written, torn, or of a later version).
    pub fn decode(region: RegionId, bytes: &[u8]) -> Option<Self> {
        let mut raw = RawView::read_from_prefix(bytes).ok()?.0;
        let found = raw.crc.get();
        let is_ours = raw.magic == VIEW_MAGIC && raw.region == region.0 && raw.version.get() == VERSION;
        if !is_ours || crc(&mut raw, region) != found {
            return None;
        }
        let members = raw.members.get(..usize::from(raw.count))?.iter();
        let members = members.map(|raw| {
            Some(ViewMember {
                unit: raw.unit,
                incarnation: raw.incarnation.get(),
                role: match raw.role {
                    1 => MemberRole::Mirror,
                    2 => MemberRole::Witness,
                    _ => return None,
                },
                in_sync: raw.in_sync != 0,
            })
        });
        Some(Self {
            generation: raw.generation.get(),
            number: raw.number.get(),
            persistent: raw.flags & PERSISTENT != 0,
            grown: raw.flags & GROWN != 0,
            time_ns: raw.time_ns.get(),
            members: members.collect::<Option<_>>()?,
        })
    }

    /// Views are ordered by this. The highest one counts.
    pub fn order(&self) -> (u64, u64) {
        (self.generation, self.number)
    }

    /// A member of the region.
    pub fn member(&self, unit: UnitId) -> Option<&ViewMember> {
        self.members.iter().find(|member| member.unit == unit)
    }

    /// Whether these units are a majority of the members.
    pub fn is_majority(&self, units: impl IntoIterator<Item = UnitId>) -> bool {
        let named = units.into_iter().filter(|unit| self.member(*unit).is_some());
        2 * named.count() > self.members.len()
    }
}

/// The ranges of a region's data, `len` bytes long, that the mirrors share: everything but
/// the halves of pages that hold the views.
pub fn mirrored_ranges(len: u64) -> [Range<u64>; 3] {
    let half = BLOCK_BYTES / 2;
    [
        0..VIEW_OFFSETS[0],
        VIEW_OFFSETS[0] + half..VIEW_OFFSETS[1],
        VIEW_OFFSETS[1] + half..len,
    ]
}

/// The checksum of all bytes, with zeroes in the place of the checksum itself.
fn crc(raw: &mut RawView, region: RegionId) -> u32 {
    raw.crc = 0.into();
    Checksum::seeded(region, raw.generation.get(), raw.number.get())
        .with(raw.as_bytes())
        .value()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const REGION: RegionId = RegionId([7; 16]);

    fn view() -> View {
        View {
            generation: 3,
            number: 9,
            time_ns: 5,
            ..View::growing(
                [2; 16],
                [
                    ([1; 16], MemberRole::Mirror),
                    ([2; 16], MemberRole::Mirror),
                    ([3; 16], MemberRole::Witness),
                ],
            )
        }
    }

    #[test]
    fn a_view_comes_back() {
        let encoded = view().encode(REGION);
        assert_eq!(View::decode(REGION, &encoded), Some(view()));
        assert_eq!(
            View::decode(RegionId([8; 16]), &encoded),
            None,
            "another region's"
        );
        assert_eq!(View::decode(REGION, &[0; VIEW_BYTES]), None);
        assert_eq!(View::decode(REGION, &encoded[..100]), None);
        let in_sync: Vec<_> = view().members.iter().map(|member| member.in_sync).collect();
        assert_eq!(in_sync, [false, true, false]);
    }

    #[test]
    fn two_of_three_members_are_a_majority() {
        let units = |ids: &[u8]| view().is_majority(ids.iter().map(|id| [*id; 16]));
        assert!(units(&[1, 3]) && units(&[1, 2, 3]));
        assert!(!units(&[1]) && !units(&[1, 9]) && !units(&[8, 9]));
    }

    #[test]
    fn what_is_mirrored_is_everything_but_the_views() {
        let [first, second, third] = mirrored_ranges(1 << 20);
        assert_eq!((first, second, third), (0..2048, 4096..6144, 8192..1 << 20));
    }

    proptest! {
        #[test]
        fn a_changed_byte_is_noticed(at in 0..VIEW_BYTES, flip in 1u8..) {
            let mut encoded = view().encode(REGION);
            encoded[at] ^= flip;
            prop_assert_eq!(View::decode(REGION, &encoded), None);
        }
    }
}
