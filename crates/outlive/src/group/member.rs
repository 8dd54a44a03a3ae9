//! A process that saves its shard of a group's state.

use bytes::Bytes;

use super::{Group, Manifest, Shard};
use crate::{Error, Primary, Result, SaveOptions};

/// The committed shard, the one before it for readers, the last one saved, and the next one.
const SLOTS: u32 = 4;

/// Saves the shards of one rank of a [`Group`]. Dropping it gives up its region.
pub struct Member {
    group: Group,
    rank: u32,
    primary: Option<Primary>,
}

impl Member {
    pub(super) fn new(group: Group, rank: u32) -> Self {
        Self {
            group,
            rank,
            primary: None,
        }
    }

    /// Saves a shard as [`Primary::save_parts`] does, and waits for it. It counts once the
    /// coordinator has [committed](super::Coordinator::commit) it.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`] if the group never had a coordinator; [`Error::Limit`] if this
    /// member is too many steps ahead of the last commit; [`Error::Fenced`]; [`Error::NoSpace`].
    pub fn save(&mut self, parts: impl IntoIterator<Item = Bytes>) -> Result<Shard> {
        let parts: Vec<Bytes> = parts.into_iter().collect();
        let session = self.group.session.clone();
        // The generation first: every commit of an earlier coordinator is in the manifest then.
        let mut backup = session.backup(&self.group.name)?;
        let coordinator = backup.region().generation;
        let manifest = self.group.manifest_in(&mut backup)?.unwrap_or_default();
        let primary = self.with_room(parts.iter().map(|part| part.len() as u64).sum(), &manifest)?;
        let region = primary.name().to_owned();

        let label = format!("shard for coordinator {coordinator}");
        let committed = manifest.sequence_in(&region);
        let mut needed = session.backup(&region)?.snapshots()?;
        needed.retain(|kept| {
            Some(kept.sequence) == committed || Some(kept.sequence) > committed && kept.label == label
        });
        if needed.len() >= SLOTS as usize {
            let reason = format!("region {region} is full of shards that wait: commit or abandon them first");
            return Err(Error::Limit { reason });
        }
        primary.hold(&needed.iter().map(|kept| kept.sequence).collect::<Vec<_>>())?;
        let receipt = primary
            .save_with(parts, &SaveOptions::default().label(label))?
            .wait()?;
        Ok(Shard {
            region,
            sequence: receipt.sequence,
            coordinator,
        })
    }

    /// A region of this member that takes so many bytes. One that is too small stays as it is,
    /// because the manifest may name it.
    fn with_room(&mut self, bytes: u64, manifest: &Manifest) -> Result<&Primary> {
        let own = self.primary.iter().map(Primary::name);
        let known = own.chain(manifest.shards.iter().map(|shard| shard.region.as_str()));
        let mut known = known.filter_map(|region| self.group.parse_region(region));
        let mut outgrown = known
            .find(|(rank, _)| *rank == self.rank)
            .map_or(0, |(_, number)| number);
        while self
            .primary
            .as_ref()
            .is_none_or(|primary| primary.max_snapshot() < bytes)
        {
            if let Some(small) = &self.primary {
                // A fenced member must not go on in another region.
                small.confirm()?.wait()?;
                outgrown = outgrown.wrapping_add(1);
            }
            let region = self.group.region_of(self.rank, outgrown);
            self.primary = Some(self.group.own(&region, SLOTS, bytes)?);
        }
        self.primary.as_ref().ok_or(Error::Closed)
    }
}
