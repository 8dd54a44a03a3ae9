//! Copies the shards that a group's manifest names, so that the manifest's copy has its own.

use std::collections::BTreeMap;

use outlive::group::{Group, Manifest, Member, Shard};
use outlive::{Error, Set, SetKind};

use super::CopyError;
use crate::interrupt::Interrupt;

/// The ranks of a group, and those of its copy.
pub(crate) struct Shards {
    original: Group,
    copy: Group,
    ranks: BTreeMap<u32, Rank>,
    /// The copy's manifest, once it was read. Its shards stay until the next one is committed.
    committed: Option<Manifest>,
    /// How many shards were stored.
    pub(super) sets: u64,
    /// Their bytes.
    pub(super) bytes: u64,
}

struct Rank {
    member: Member,
    /// Shards of the original, each with its copy.
    copied: Vec<(Shard, Shard)>,
}

impl Shards {
    pub(crate) fn new(original: Group, copy: Group) -> Self {
        Self {
            original,
            copy,
            ranks: BTreeMap::new(),
            committed: None,
            sets: 0,
            bytes: 0,
        }
    }

    /// The set as a manifest of the original group, if it is one.
    pub(super) fn manifest_in(&self, set: &Set) -> Option<Manifest> {
        let manifest = Manifest::decode(&set.bytes).ok()?;
        let is_own = manifest
            .shards
            .iter()
            .all(|it| self.original.rank_of(it).is_some());
        (is_own && set.kind == SetKind::Snapshot).then_some(manifest)
    }

    /// Stores the shards that the copy lacks, and returns its next manifest. `generation` is that
    /// of the copy's owner.
    pub(super) fn copy(
        &mut self,
        manifest: &Manifest,
        generation: u64,
        interrupt: &Interrupt,
    ) -> Result<Manifest, CopyError> {
        let committed = self.committed().map_err(CopyError::Copy)?.shards;
        for Rank { copied, .. } in self.ranks.values_mut() {
            // A region has no slot for the shards of two attempts.
            if copied.iter().any(|(shard, _)| !manifest.shards.contains(shard)) {
                copied.retain(|(shard, copy)| manifest.shards.contains(shard) && committed.contains(copy));
            }
        }
        let mut next = manifest.clone();
        // Backwards, so that the bases of heaps come first. They are large, and outlast a step.
        for shard in next.shards.iter_mut().rev() {
            interrupt.check().map_err(CopyError::Interrupted)?;
            *shard = self.copy_of(shard, generation, &committed)?;
        }
        Ok(next)
    }

    /// Call this when the copy has committed its next manifest.
    pub(super) fn advance(&mut self, next: Manifest) {
        self.ranks.retain(|_, rank| !rank.copied.is_empty());
        self.copy
            .delete_unused(&self.committed.take().unwrap_or_default(), &next);
        self.committed = Some(next);
    }

    /// The regions that the copy's manifest names.
    pub(crate) fn regions(&self) -> impl Iterator<Item = &str> {
        let shards = self.committed.iter().flat_map(|manifest| &manifest.shards);
        shards.map(|shard| shard.region.as_str())
    }

    fn committed(&mut self) -> outlive::Result<Manifest> {
        if let Some(known) = &self.committed {
            return Ok(known.clone());
        }
        let mut manifest = match self.copy.manifest() {
            // The user has agreed to replace another content.
            Err(Error::Invalid { .. }) => Manifest::default(),
            read => read?.unwrap_or_default(),
        };
        // A copy may repair a group that has lost a region.
        manifest
            .shards
            .retain(|shard| !self.copy.open(shard).is_err_and(|error| is_gone(&error)));
        Ok(self.committed.insert(manifest).clone())
    }

    fn copy_of(&mut self, shard: &Shard, generation: u64, committed: &[Shard]) -> Result<Shard, CopyError> {
        let number = self
            .original
            .rank_of(shard)
            .expect("`manifest_in` has checked that");
        let Rank { member, copied } = self.ranks.entry(number).or_insert_with(|| Rank {
            member: self.copy.member(number),
            copied: Vec::new(),
        });
        if let Some((_, copy)) = copied.iter().find(|(original, _)| original == shard) {
            return Ok(copy.clone());
        }
        let bytes = self.original.open(shard).and_then(|mut stored| stored.read_all());
        let bytes = bytes.map_err(CopyError::Source)?;
        let kept: Vec<_> = committed
            .iter()
            .chain(copied.iter().map(|(_, copy)| copy))
            .cloned()
            .collect();
        let copy = member
            .save_keeping(generation, &kept, &[&bytes])
            .map_err(CopyError::Copy)?;
        copied.push((shard.clone(), copy.clone()));
        (self.sets, self.bytes) = (self.sets + 1, self.bytes + bytes.len() as u64);
        Ok(copy)
    }
}

/// Whether this error of [`Group::open`] or of a read means that the shard no longer exists.
pub(super) fn is_gone(error: &Error) -> bool {
    matches!(error, Error::NoSuchSet { .. } | Error::NoSuchRegion { .. })
}
