//! The units that hold or vote on a mirrored region.

use std::fmt;

use outlive_proto::v1;
use serde::Serialize;

use super::json;

/// A unit's part in a mirrored region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RegionMember {
    /// Identity of the unit, 16 bytes.
    #[serde(serialize_with = "json::hexadecimal")]
    pub unit: Vec<u8>,
    /// Where the unit runs.
    pub host: String,
    /// The unit's zone. Empty if that is not known.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// It holds no copy, and only votes about which copies are in sync.
    pub witness: bool,
    /// Whether the manager reaches the unit.
    pub reachable: bool,
    /// What the region's owner, or the views on its members, report about this member. `None`: the
    /// manager does not know.
    pub state: Option<CopyState>,
    /// How much of the mirror is resynced, in percent.
    pub percent: u32,
    /// Damage of this mirror that is not repaired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<CopyDamage>,
    /// How often this mirror was repaired since the manager started.
    #[serde(skip_serializing_if = "json::is_zero")]
    pub repairs: u32,
    /// Bytes by which this mirror is smaller than the region, because it has missed a growth.
    #[serde(skip_serializing_if = "json::is_zero")]
    pub missing_bytes: u64,
}

/// Damage of one mirror of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CopyDamage {
    /// A reader has met damage, and no owner has verified the mirror since.
    Reported,
    /// An owner has found damage that it could not repair.
    BeyondRepair,
}

/// The only copy of a region, where regions can be mirrored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SingleCopy {
    /// Where its unit runs.
    pub host: String,
    /// An administrator has asked for one copy, or the region is raw and cannot have more.
    pub is_intended: bool,
}

/// A zone whose loss would stop a mirrored region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ZoneRisk {
    /// The zone's name.
    pub zone: String,
    /// The site has three zones, so each member could have its own.
    pub is_avoidable: bool,
}

/// A move of a mirror or a witness.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MemberMove {
    /// Identity of the unit that gives its role up.
    #[serde(serialize_with = "json::hexadecimal")]
    pub from: Vec<u8>,
    /// Identity of the unit that takes that role.
    #[serde(serialize_with = "json::hexadecimal")]
    pub to: Vec<u8>,
}

/// The state of a member, as the region's owner sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CopyState {
    /// Has every committed set; a witness: votes.
    InSync,
    /// Is being resynced: gets every new set, and does not have all earlier ones yet.
    Mending,
    /// The owner cannot reach it.
    Away,
}

impl From<v1::RegionMember> for RegionMember {
    fn from(member: v1::RegionMember) -> Self {
        Self {
            witness: member.role() == v1::MemberRole::Witness,
            state: match member.state() {
                v1::CopyState::Unspecified => None,
                v1::CopyState::InSync => Some(CopyState::InSync),
                v1::CopyState::Mending => Some(CopyState::Mending),
                v1::CopyState::Away => Some(CopyState::Away),
            },
            damage: match member.damage() {
                v1::Damage::None => None,
                v1::Damage::Reported => Some(CopyDamage::Reported),
                v1::Damage::BeyondRepair => Some(CopyDamage::BeyondRepair),
            },
            repairs: member.repairs,
            missing_bytes: member.missing_bytes,
            unit: member.unit,
            host: member.host,
            zone: member.zone,
            reachable: member.reachable,
            percent: member.percent,
        }
    }
}

impl From<v1::SingleCopy> for SingleCopy {
    fn from(v1::SingleCopy { host, is_intended }: v1::SingleCopy) -> Self {
        Self { host, is_intended }
    }
}

impl fmt::Display for CopyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InSync => "in sync",
            Self::Mending => "mending",
            Self::Away => "away",
        })
    }
}
