//! Encoding of a whole catalog.

use super::{
    VERSION, access, deletion, encode_access, encode_extents, encode_identity, extents, identity, kind,
    place, region, target, versioned,
};
use crate::catalog::{
    Catalog, CatalogError, CopyRule, Deletions, Directory, Extent, MAX_NAME_BYTES, MAX_OWNER_BYTES, Members,
    NameList, Owner, Purpose, Record, RegionEntry,
};
use crate::codec::{DecodeError, Decoder, Encoder, NewerRelease};
use crate::metadata::MAX_IDENTITY_BYTES;
use crate::{RegionId, Set};

/// Only updates had this version.
const RENAMING_VERSION: u16 = 3;
// The versions that have added a part to the snapshot.
const PLACEMENT_VERSION: u16 = 4;
const COPIES_VERSION: u16 = 5;
const NAMES_VERSION: u16 = 6;
const DAMAGE_VERSION: u16 = 7;
/// It lists followers by their region, and later versions by its name.
const FOLLOWERS_VERSION: u16 = 9;
const PLACES_VERSION: u16 = 10;
const LEVEL_VERSION: u16 = 12;
const PURPOSE_VERSION: u16 = 13;
const DELETIONS_VERSION: u16 = 15;

/// Length of the shortest region entry in a snapshot, in bytes.
const LEAST_ENTRY: usize = 16 + 2 + 1 + 8 + 4 + 8 + 4 + 8 + 8 + 1 + 4 + 4;
/// Length of the shortest identity entry in a snapshot, in bytes.
const LEAST_IDENTITY: usize = 2 + 1 + 1 + 8 + 8;
/// Length of the shortest entry for the members of a region in a snapshot, in bytes.
const LEAST_MEMBERS: usize = 16 + 8 + 4;
/// Length of a region's id and its [`CopyRule`] in a snapshot, in bytes.
const RULE_BYTES: usize = 16 + 2;

impl Catalog {
    /// Encodes the payload of a snapshot.
    pub fn encode(&self) -> Vec<u8> {
        let mut to = Encoder::new();
        to.u16(VERSION)
            .u64(self.manager_generation())
            .count(self.regions().len());
        for entry in self.regions() {
            to.bytes(&entry.region.0)
                .text(&entry.name)
                .u8(entry.kind.code())
                .u64(entry.size)
                .u32(entry.slots)
                .u64(entry.max_snapshot);
            encode_extents(&mut to, &entry.extents);
            to.u64(entry.created_ms).u64(entry.generation);
            match &entry.owner {
                None => to.u8(0),
                Some(owner) => to.u8(1).text(&owner.label).text(&owner.identity),
            };
            encode_access(&mut to, &entry.access);
        }
        to.count(self.identities().len());
        for identity in self.identities() {
            encode_identity(&mut to, identity);
        }
        to.count(self.mirrored().len());
        for (region, members) in self.mirrored() {
            to.bytes(&region.0);
            members.encode(&mut to);
        }
        self.directory().cloned().unwrap_or_default().encode(&mut to);
        to.count(self.copy_rules().len());
        for (region, rule) in self.copy_rules() {
            to.bytes(&region.0);
            rule.encode(&mut to);
        }
        self.name_list().encode(&mut to);
        to.count(self.damaged().len());
        for region in self.damaged() {
            to.bytes(&region.0);
        }
        to.count(self.followers().all().count());
        for (name, place) in self.followers().all() {
            to.text(name).text(&place.target).text(&place.host);
        }
        to.u32(self.format_level());
        to.count(self.purposes().len());
        for (region, purpose) in self.purposes() {
            to.bytes(&region.0);
            purpose.encode(&mut to);
        }
        to.count(self.deletions().all().len());
        for (region, deleted_ms) in self.deletions().all() {
            to.bytes(&region.0).u64(deleted_ms);
        }
        to.finish()
    }

    /// The version of the first of these verified sets that a newer release has written.
    pub fn newer_version<'a>(sets: impl IntoIterator<Item = &'a Set>) -> Option<NewerRelease> {
        sets.into_iter()
            .filter_map(|set| Decoder::new(&set.payload).u16("version").ok())
            .find(|version| *version > VERSION)
            .map(NewerRelease)
    }

    /// Decodes a snapshot's payload. `allocatable` is the allocatable range of this medium.
    ///
    /// # Errors
    /// An invalid encoding, or a catalog rule that the content breaks.
    pub fn decode(payload: &[u8], allocatable: Extent) -> Result<Self, CatalogDecodeError> {
        let (version, mut from) = versioned(payload)?;
        if version == RENAMING_VERSION {
            return Err(DecodeError::Version(version).into());
        }
        let mut catalog = Self::new(allocatable);
        catalog.set_manager_generation(from.u64("manager generation")?);
        for _ in 0..from.count(LEAST_ENTRY, "regions")? {
            catalog.insert(entry(&mut from)?)?;
        }
        for _ in 0..from.count(LEAST_IDENTITY, "identities")? {
            catalog.insert_identity(identity(&mut from)?)?;
        }
        if version >= PLACEMENT_VERSION {
            for _ in 0..from.count(LEAST_MEMBERS, "mirrored regions")? {
                catalog.set_members(region(&mut from)?, Members::decode(&mut from)?)?;
            }
            let directory = Directory::decode(&mut from)?;
            if directory != Directory::default() {
                catalog.set_directory(directory)?;
            }
        }
        if version >= COPIES_VERSION {
            for _ in 0..from.count(RULE_BYTES, "rules for copies")? {
                catalog.set_copy_rule(region(&mut from)?, CopyRule::decode(&mut from)?)?;
            }
        }
        if version >= NAMES_VERSION {
            catalog.set_name_list(NameList::decode(&mut from)?);
        }
        if version >= DAMAGE_VERSION {
            for _ in 0..from.count(size_of::<RegionId>(), "damaged copies")? {
                catalog.set_damaged(region(&mut from)?, true);
            }
        }
        if version >= PLACES_VERSION {
            for _ in 0..from.count(3 * size_of::<u16>(), "backups")? {
                catalog.apply(&Record::FollowerListed {
                    name: from.text(MAX_NAME_BYTES, "name")?,
                    place: place(&mut from)?,
                    follows: true,
                })?;
            }
        } else if version == FOLLOWERS_VERSION {
            for _ in 0..from.count(size_of::<RegionId>(), "backups")? {
                catalog.set_follower(region(&mut from)?, &target(&mut from)?, true);
            }
        }
        if version >= LEVEL_VERSION {
            let level = from.u32("format level")?;
            catalog.apply(&Record::FormatRaised { level })?;
        }
        if version >= PURPOSE_VERSION {
            for _ in 0..from.count(size_of::<RegionId>(), "purposes")? {
                catalog.apply(&Record::PurposeSet {
                    region: region(&mut from)?,
                    purpose: Purpose::decode(&mut from)?,
                })?;
            }
        }
        if version >= DELETIONS_VERSION {
            for _ in 0..from.count(Deletions::ENTRY_BYTES, "deletions")? {
                catalog.apply(&deletion(&mut from)?)?;
            }
        }
        from.end()?;
        Ok(catalog)
    }
}

/// Why a catalog snapshot could not be loaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CatalogDecodeError {
    /// The bytes are not a valid catalog encoding.
    #[error("the catalog's bytes: {0}")]
    Bytes(#[from] DecodeError),
    /// The encoding is valid, but the content breaks a catalog rule.
    #[error("the catalog breaks a rule: {0}")]
    Rule(#[from] CatalogError),
}

fn entry(from: &mut Decoder<'_>) -> Result<RegionEntry, DecodeError> {
    Ok(RegionEntry {
        region: region(from)?,
        name: from.text(MAX_NAME_BYTES, "name")?,
        kind: kind(from)?,
        size: from.u64("size")?,
        slots: from.u32("slots")?,
        max_snapshot: from.u64("largest snapshot")?,
        extents: extents(from)?,
        created_ms: from.u64("time of creation")?,
        generation: from.u64("generation")?,
        owner: match from.u8("owner")? {
            0 => None,
            1 => Some(Owner {
                label: from.text(MAX_OWNER_BYTES, "owner")?,
                identity: from.text(MAX_IDENTITY_BYTES, "owner's identity")?,
            }),
            _ => return Err(DecodeError::Invalid("owner")),
        },
        access: access(from)?,
    })
}
