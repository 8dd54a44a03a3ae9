//! Copies the shards that a group's manifest names, so that the manifest's copy has its own.

use std::collections::BTreeMap;
use std::io::Write;

use outlive::group::{Group, Manifest, Member, Shard};
use outlive::{Error, SetKind};
use outlive_layout::group::MANIFEST_MAGIC;

use super::CopyError;
use crate::fetch::{Item, Payload, failed};
use crate::interrupt::Interrupt;
use crate::output::Output;
use crate::scratch::{Scratch, buffer, index};

/// Bytes of a shard in one read.
const WINDOW_BYTES: u64 = 16 << 20;

/// The ranks of a group, and those of its copy.
pub(crate) struct Shards {
    original: Group,
    copy: Group,
    output: Output,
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
    pub(crate) fn new(original: Group, copy: Group, output: Output) -> Self {
        Self {
            original,
            copy,
            output,
            ranks: BTreeMap::new(),
            committed: None,
            sets: 0,
            bytes: 0,
        }
    }

    /// The set as a manifest of the original group, if it is one.
    pub(super) fn manifest_in(
        &self,
        set: &Item,
        mut payload: Payload<'_>,
    ) -> outlive::Result<Option<Manifest>> {
        let magic = 0..set.bytes.min(MANIFEST_MAGIC.len() as u64);
        if set.kind != SetKind::Snapshot || payload.piece(magic)? != MANIFEST_MAGIC {
            return Ok(None);
        }
        let is_own = |manifest: &Manifest| {
            manifest
                .shards
                .iter()
                .all(|it| self.original.rank_of(it).is_some())
        };
        Ok(Manifest::decode(&payload.piece(0..set.bytes)?)
            .ok()
            .filter(is_own))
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
        let mut bytes = read(&self.original, shard, self.output).map_err(CopyError::Source)?;
        let kept: Vec<_> = committed
            .iter()
            .chain(copied.iter().map(|(_, copy)| copy))
            .cloned()
            .collect();
        let copy = member
            .save_keeping_from(generation, &kept, bytes.len(), |offset, into| {
                bytes.read(offset, into).map_err(failed)
            })
            .map_err(CopyError::Copy)?;
        copied.push((shard.clone(), copy.clone()));
        (self.sets, self.bytes) = (self.sets + 1, self.bytes + bytes.len());
        Ok(copy)
    }
}

fn read(group: &Group, shard: &Shard, output: Output) -> outlive::Result<Scratch> {
    let (mut stored, mut bytes) = (group.open(shard)?, Scratch::new(output));
    let mut window = buffer(stored.bytes().min(WINDOW_BYTES)).map_err(failed)?;
    while bytes.len() < stored.bytes() {
        window.truncate(index(stored.bytes() - bytes.len()));
        stored.read(bytes.len(), [&mut window[..]])?;
        bytes.write_all(&window).map_err(failed)?;
    }
    Ok(bytes)
}

/// Whether this error of [`Group::open`] or of a read means that the shard no longer exists.
pub(super) fn is_gone(error: &Error) -> bool {
    matches!(error, Error::NoSuchSet { .. } | Error::NoSuchRegion { .. })
}
