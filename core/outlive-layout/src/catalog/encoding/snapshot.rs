//! Encoding of a whole catalog.

use super::{
    COPIES_VERSION, DAMAGE_VERSION, DELETIONS_VERSION, FOLLOWERS_VERSION, HOSTS_VERSION, LEVEL_VERSION,
    NAMES_VERSION, NEWEST_VERSION, PLACEMENT_VERSION, PLACES_VERSION, PURPOSE_VERSION, RENAMING_VERSION,
    SPANS_VERSION, VERSION, ZONES_VERSION, access, deletion, encode_access, encode_extents, encode_identity,
    extents, identity, kind, place, region, target, versioned,
};
use crate::catalog::state::FIRST_FORMAT_LEVEL;
use crate::catalog::{
    Catalog, CatalogError, CopyRule, Deletions, Directory, Extent, Followers, MAX_NAME_BYTES,
    MAX_OWNER_BYTES, Members, NameList, Owner, Purpose, Record, RegionEntry,
};
use crate::codec::{DecodeError, Decoder, Encoder, NewerRelease};
use crate::metadata::MAX_IDENTITY_BYTES;
use crate::{RegionId, Set};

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
        let has_move = self.mirrored().any(|(_, members)| members.moving.is_some());
        let version = if self.deletions().all().len() > 0 {
            DELETIONS_VERSION
        } else if has_move || self.directory().is_some_and(Directory::has_zones) {
            ZONES_VERSION
        } else if !self.purposes().is_empty() {
            PURPOSE_VERSION
        } else if self.format_level() > FIRST_FORMAT_LEVEL {
            LEVEL_VERSION
        } else if self.identities().any(|it| !it.spans.is_empty()) {
            SPANS_VERSION
        } else if *self.followers() != Followers::default() {
            PLACES_VERSION
        } else if self.directory().is_some_and(|it| it.managers().next().is_some()) {
            HOSTS_VERSION
        } else if !self.damaged().is_empty() {
            DAMAGE_VERSION
        } else if *self.name_list() != NameList::default() {
            NAMES_VERSION
        } else if self.copy_rules().len() > 0 {
            COPIES_VERSION
        } else if self.directory().is_some() || self.mirrored().len() > 0 {
            PLACEMENT_VERSION
        } else {
            VERSION
        };
        to.u16(version)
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
        if version >= PLACEMENT_VERSION {
            to.count(self.mirrored().len());
            for (region, members) in self.mirrored() {
                to.bytes(&region.0);
                members.encode(&mut to);
            }
            self.directory().cloned().unwrap_or_default().encode(&mut to);
        }
        if version >= COPIES_VERSION {
            to.count(self.copy_rules().len());
            for (region, rule) in self.copy_rules() {
                to.bytes(&region.0);
                rule.encode(&mut to);
            }
        }
        if version >= NAMES_VERSION {
            self.name_list().encode(&mut to);
        }
        if version >= DAMAGE_VERSION {
            to.count(self.damaged().len());
            for region in self.damaged() {
                to.bytes(&region.0);
            }
        }
        if version >= PLACES_VERSION {
            to.count(self.followers().all().count());
            for (name, place) in self.followers().all() {
                to.text(name).text(&place.target).text(&place.host);
            }
        }
        if version >= LEVEL_VERSION {
            to.u32(self.format_level());
        }
        if version >= PURPOSE_VERSION {
            to.count(self.purposes().len());
            for (region, purpose) in self.purposes() {
                to.bytes(&region.0);
                purpose.encode(&mut to);
            }
        }
        if version >= DELETIONS_VERSION {
            to.count(self.deletions().all().len());
            for (region, deleted_ms) in self.deletions().all() {
                to.bytes(&region.0).u64(deleted_ms);
            }
        }
        to.finish()
    }

    /// The version of the first of these verified sets that a newer release has written.
    pub fn newer_version<'a>(sets: impl IntoIterator<Item = &'a Set>) -> Option<NewerRelease> {
        sets.into_iter()
            .filter_map(|set| Decoder::new(&set.payload).u16("version").ok())
            .find(|version| *version > NEWEST_VERSION)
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
