//! The process that commits for a group.

use std::collections::{BTreeMap, BTreeSet};

use outlive_layout::geometry::MIN_SLOTS;

use super::{Group, Manifest, Shard, with_spare};
use crate::{Error, Primary, Receipt, Reshape, Result};

/// Commits the shards of a [`Group`] as one. Dropping it gives up the group's region.
pub struct Coordinator {
    group: Group,
    primary: Primary,
    committed: Manifest,
}

impl Coordinator {
    pub(super) fn open(group: Group) -> Result<Self> {
        // First, so that a mistyped name does not fence the owner of some other region.
        group.manifest()?;
        let primary = group.own(&group.name, MIN_SLOTS, 0)?;
        Ok(Self {
            committed: group.manifest()?.unwrap_or_default(),
            group,
            primary,
        })
    }

    /// Makes these shards the group's state, atomically, with a note of the caller's. Then deletes
    /// the regions that only the previous commit named, unless they are in use.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a shard that its member may have overwritten: one that was saved for
    /// another coordinator, or before the committed one. [`Error::Fenced`]. The previous commit
    /// stays.
    pub fn commit(&mut self, shards: Vec<Shard>, note: impl Into<Vec<u8>>) -> Result<Receipt> {
        // A fenced coordinator is told so, and not that its shards are for another one.
        self.primary.confirm()?.wait()?;
        self.check(&shards)?;
        self.publish(&Manifest {
            shards,
            note: note.into(),
        })
    }

    /// Commits shards that are known to be kept.
    pub(super) fn publish(&mut self, manifest: &Manifest) -> Result<Receipt> {
        let bytes = manifest.encode();
        if bytes.len() as u64 > self.primary.max_snapshot() {
            self.primary.reshape(&Reshape {
                max_snapshot: Some(with_spare(bytes.len() as u64)),
                discard_leftover: true,
                ..Reshape::default()
            })?;
        }
        let receipt = self.primary.save(bytes)?.wait()?;
        self.group.delete_unused(&self.committed, manifest);
        self.committed.clone_from(manifest);
        Ok(receipt)
    }

    /// Gives up the shards that were saved and not committed, so that their members have room
    /// again. For a step that has failed.
    ///
    /// # Errors
    /// [`Error::Fenced`]; as for [`Group::coordinator`].
    pub fn abandon(&mut self) -> Result<()> {
        self.primary.confirm()?.wait()?;
        *self = Self::open(self.group.clone())?;
        Ok(())
    }

    pub(super) fn generation(&self) -> u64 {
        self.primary.generation()
    }

    fn check(&self, shards: &[Shard]) -> Result<()> {
        let newest_last = self.committed.shards.iter().rev();
        let sequences: BTreeMap<_, _> = newest_last.map(|it| (&it.region, it.sequence)).collect();
        let mut regions = BTreeSet::new();
        for shard in shards {
            let committed = sequences.get(&shard.region).copied();
            let fault = if self.group.parse_region(&shard.region).is_none() {
                "belongs to another group"
            } else if !regions.insert(&shard.region) {
                "is the second one of its member"
            } else if committed > Some(shard.sequence) {
                "is older than the committed one"
            } else if shard.coordinator != self.primary.generation() && committed != Some(shard.sequence) {
                "was saved for another coordinator, or abandoned: save it again"
            } else {
                continue;
            };
            let reason = format!("shard {} in region {} {fault}", shard.sequence, shard.region);
            return Err(Error::Invalid { reason });
        }
        Ok(())
    }
}
