//! What one manager's units know together: the units themselves, and the members of mirrored
//! regions. Each of them has a copy of these records. The one with the highest revision counts.

use std::collections::BTreeSet;

use super::{CatalogError, MAX_OWNER_BYTES};
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::view::{MAX_MEMBERS, MemberRole, UnitId};

/// Most units of one manager.
pub const MAX_UNITS: usize = 256;

const WITNESS: u8 = 1;
const DRAINING: u8 = 2;
/// The address of a manager follows the flags.
const HAS_MANAGER: u8 = 4;
/// The name of a zone ends the entry.
const HAS_ZONE: u8 = 8;
/// In place of a role, these mark the two entries that end the members during a [`Move`].
const MOVES_FROM: u8 = 3;
const MOVES_TO: u8 = 4;

/// The members of a mirrored region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// Rises with each change of the members, and of what else they all know about the region: its
    /// name, access lists and [`CopyRule`].
    pub revision: u64,
    /// The units with their roles. With a single one, the region is not mirrored any more.
    pub units: Vec<(UnitId, MemberRole)>,
    /// The move that is under way. It is stored so that the next manager completes it.
    pub moving: Option<Move>,
}

/// A move of a member. Either unit can be no member during some of its steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    /// The unit that gives its role up.
    pub from: UnitId,
    /// The unit that takes that role. If it was the witness, the two change places.
    pub to: UnitId,
}

/// How many full copies a region should have, and how many of them a commit needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyRule {
    copies: u8,
    min_copies: u8,
}

/// The units of a manager that has several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Directory {
    /// Rises with each change of the units or identities.
    pub revision: u64,
    /// The units.
    pub units: Vec<UnitEntry>,
}

/// One unit of a manager that has several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnitEntry {
    /// The unit.
    pub unit: UnitId,
    /// `host:port` of its listener for managers. Empty if it has only been used by a manager in its
    /// own process.
    pub address: String,
    /// Where it runs. Copies of a region lie on different hosts.
    pub host: String,
    /// It only votes, and holds no copies.
    pub witness: bool,
    /// Its regions are being moved to other units.
    pub draining: bool,
    /// `host:port` of the control listener of the manager in its process. Empty unless it has
    /// joined as a host.
    pub manager: String,
    /// The group of hosts that can fail together with its own. Empty if that is not known.
    pub zone: String,
}

impl Members {
    /// Checks the entry's own bounds.
    pub(super) fn check(&self) -> Result<(), CatalogError> {
        let units: BTreeSet<_> = self.units.iter().map(|(unit, _)| unit).collect();
        let is_mirror = |(_, role): &(UnitId, MemberRole)| *role == MemberRole::Mirror;
        let holds = (1..=MAX_MEMBERS).contains(&self.units.len())
            && units.len() == self.units.len()
            && self.units.iter().any(is_mirror);
        if holds { Ok(()) } else { Err(CatalogError::Members) }
    }

    pub(super) fn encode(&self, to: &mut Encoder) {
        to.u64(self.revision)
            .count(self.units.len() + self.moving.map_or(0, |_| 2));
        for (unit, role) in &self.units {
            to.bytes(unit).u8(match role {
                MemberRole::Mirror => 1,
                MemberRole::Witness => 2,
            });
        }
        if let Some(moving) = &self.moving {
            to.bytes(&moving.from)
                .u8(MOVES_FROM)
                .bytes(&moving.to)
                .u8(MOVES_TO);
        }
    }

    pub(super) fn decode(from: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        let revision = from.u64("revision")?;
        let count = from.count(17, "members")?;
        let entries = (0..count).map(|_| Ok((from.array("member")?, from.u8("role")?)));
        let entries: Vec<(UnitId, u8)> = entries.collect::<Result<_, DecodeError>>()?;
        let (members, moving) = match entries[..] {
            [ref members @ .., (from, MOVES_FROM), (to, MOVES_TO)] => (members, Some(Move { from, to })),
            ref members => (members, None),
        };
        let member = |&(unit, role): &(UnitId, u8)| match role {
            1 => Ok((unit, MemberRole::Mirror)),
            2 => Ok((unit, MemberRole::Witness)),
            _ => Err(DecodeError::Invalid("role")),
        };
        let units = members.iter().map(member).collect::<Result<_, _>>()?;
        Ok(Self {
            revision,
            units,
            moving,
        })
    }
}

impl CopyRule {
    /// One copy, although the region could have more.
    pub const ONE: Self = Self {
        copies: 1,
        min_copies: 1,
    };
    /// The rule of every region for which no other one was recorded. Such a region has one copy
    /// only if it is raw, or was created when there were too few units.
    pub const TWO: Self = Self {
        copies: 2,
        min_copies: 1,
    };
    /// The default where three hosts may hold mirrors.
    pub const THREE: Self = Self {
        copies: 3,
        min_copies: 2,
    };
    /// The rule of a region on its way to [`THREE`](Self::THREE), while its mirrors are filled.
    pub const FILLING_THREE: Self = Self {
        copies: 3,
        min_copies: 1,
    };

    /// # Errors
    /// [`CatalogError::Copies`] unless `1 <= min_copies <= copies <= 3`.
    pub fn new(copies: u32, min_copies: u32) -> Result<Self, CatalogError> {
        match (u8::try_from(copies), u8::try_from(min_copies)) {
            (Ok(copies @ ..=3), Ok(min_copies @ 1..)) if min_copies <= copies => {
                Ok(Self { copies, min_copies })
            }
            _ => Err(CatalogError::Copies),
        }
    }

    /// Full copies, each on another host.
    pub fn copies(self) -> u32 {
        self.copies.into()
    }

    /// The copies that must have a commit before it is acknowledged.
    pub fn min_copies(self) -> u32 {
        self.min_copies.into()
    }

    /// The roles of the region's members. Two copies need a third vote.
    pub fn roles(self) -> &'static [MemberRole] {
        match self.copies {
            1 => &[MemberRole::Mirror],
            2 => &[MemberRole::Mirror, MemberRole::Mirror, MemberRole::Witness],
            _ => &[MemberRole::Mirror; 3],
        }
    }

    pub(super) fn encode(self, to: &mut Encoder) {
        to.u8(self.copies).u8(self.min_copies);
    }

    pub(super) fn decode(from: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        let (copies, min_copies) = (from.u8("copies")?, from.u8("copies")?);
        Self::new(copies.into(), min_copies.into()).map_err(|_| DecodeError::Invalid("copies"))
    }
}

impl Directory {
    /// The control addresses of the managers that run with these units.
    pub fn managers(&self) -> impl Iterator<Item = &String> {
        let managers = self.units.iter().map(|unit| &unit.manager);
        managers.filter(|manager| !manager.is_empty())
    }

    /// Checks the entry's own bounds.
    pub(super) fn check(&self) -> Result<(), CatalogError> {
        let units: BTreeSet<_> = self.units.iter().map(|unit| unit.unit).collect();
        let is_bounded = |unit: &UnitEntry| {
            let texts = [&unit.address, &unit.host, &unit.manager, &unit.zone];
            texts.iter().all(|text| text.len() <= MAX_OWNER_BYTES)
        };
        let holds = self.units.len() <= MAX_UNITS
            && units.len() == self.units.len()
            && self.units.iter().all(is_bounded);
        if holds { Ok(()) } else { Err(CatalogError::Units) }
    }

    pub(super) fn encode(&self, to: &mut Encoder) {
        to.u64(self.revision).count(self.units.len());
        for unit in &self.units {
            let flag = |is_set, flag| if is_set { flag } else { 0 };
            let has_manager = !unit.manager.is_empty();
            to.bytes(&unit.unit)
                .text(&unit.address)
                .text(&unit.host)
                .u8(flag(unit.witness, WITNESS)
                    | flag(unit.draining, DRAINING)
                    | flag(has_manager, HAS_MANAGER)
                    | flag(!unit.zone.is_empty(), HAS_ZONE));
            if has_manager {
                to.text(&unit.manager);
            }
            if !unit.zone.is_empty() {
                to.text(&unit.zone);
            }
        }
    }

    pub(super) fn decode(from: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        let revision = from.u64("revision")?;
        let unit = |from: &mut Decoder<'_>| {
            let (unit, address) = (from.array("unit")?, from.text(MAX_OWNER_BYTES, "address")?);
            let host = from.text(MAX_OWNER_BYTES, "host")?;
            let flags = from.u8("unit")?;
            let has_manager = flags & HAS_MANAGER != 0;
            let manager = has_manager.then(|| from.text(MAX_OWNER_BYTES, "manager"));
            let manager = manager.transpose()?.unwrap_or_default();
            let has_zone = flags & HAS_ZONE != 0;
            let zone = has_zone.then(|| from.text(MAX_OWNER_BYTES, "zone"));
            let zone = zone.transpose()?.unwrap_or_default();
            if flags & !(WITNESS | DRAINING | HAS_MANAGER | HAS_ZONE) != 0
                || has_manager && manager.is_empty()
                || has_zone && zone.is_empty()
            {
                return Err(DecodeError::Invalid("unit"));
            }
            Ok(UnitEntry {
                unit,
                address,
                host,
                witness: flags & WITNESS != 0,
                draining: flags & DRAINING != 0,
                manager,
                zone,
            })
        };
        let count = from.count(16 + 2 + 2 + 1, "units")?;
        let units = (0..count).map(|_| unit(from)).collect::<Result<_, _>>()?;
        Ok(Self { revision, units })
    }
}
