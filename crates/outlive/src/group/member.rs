//! A process that saves its shard of a group's state.

use bytes::Bytes;

use super::{Group, Manifest, Shard};
use crate::{Error, Primary, Result, SaveOptions};

/// The committed shard, the one before it for readers, the last one saved, and the next one.
const SLOTS: u32 = 4;
/// Beginning of a shard's label. The coordinator's generation follows.
const LABEL: &str = "shard for coordinator";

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
    /// member is too many steps ahead of the last commit; [`Error::Fenced`]; [`Error::NoSpace`];
    /// [`Error::Invalid`] if a region with something else has the name of this member's.
    pub fn save(&mut self, parts: impl IntoIterator<Item = Bytes>) -> Result<Shard> {
        self.save_as(parts.into_iter().collect(), false)
    }

    /// Like [`save`](Self::save), for memory that could change meanwhile; see
    /// [`Primary::save_lent`].
    ///
    /// # Errors
    /// Also [`Error::Withdrawn`].
    pub fn save_lent(&mut self, parts: impl IntoIterator<Item = Bytes>) -> Result<Shard> {
        self.save_as(parts.into_iter().collect(), true)
    }

    fn save_as(&mut self, parts: Vec<Bytes>, is_lent: bool) -> Result<Shard> {
        let session = self.group.session.clone();
        // The generation first: every commit of an earlier coordinator is in the manifest then.
        let mut backup = session.backup(&self.group.name)?;
        let coordinator = backup.region().generation;
        let manifest = self.group.manifest_in(&mut backup)?.unwrap_or_default();
        let primary = self.with_room(parts.iter().map(|part| part.len() as u64).sum(), &manifest)?;
        let region = primary.name().to_owned();

        let label = format!("{LABEL} {coordinator}");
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
        let options = SaveOptions::default().label(label);
        let receipt = if is_lent {
            let (commit, approval) = primary.save_lent(parts, &options)?;
            approval.decide(|| None);
            commit.wait()?
        } else {
            primary.save_with(parts, &options)?.wait()?
        };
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
            self.refuse_foreign(&region)?;
            self.primary = Some(self.group.own(&region, SLOTS, bytes)?);
        }
        self.primary.as_ref().ok_or(Error::Closed)
    }

    /// Fails for a region that only happens to have a member's name, such as `llama-3.1`.
    fn refuse_foreign(&self, region: &str) -> Result<()> {
        let mut backup = match self.group.session.backup(region) {
            Err(Error::NoSuchRegion { .. }) => return Ok(()),
            backup => backup?,
        };
        let kept = backup.snapshots()?;
        let is_own = match kept.is_empty() {
            true => backup.region().slots == SLOTS && backup.outline()?.updates.is_empty(),
            false => kept.iter().all(|kept| kept.label.starts_with(LABEL)),
        };
        is_own.then_some(()).ok_or_else(|| Error::Invalid {
            reason: format!(
                "region {region} is no part of group {}, which needs that name for a member: choose another name",
                self.group.name
            ),
        })
    }
}
