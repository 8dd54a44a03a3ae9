//! A process that saves its shard of a group's state.

use bytes::Bytes;

use super::{Group, Shard};
use crate::writing::SaveOptions;
use crate::{Error, Primary, Result, Session};

/// The committed shard, the one before it for readers, the last one saved, and the next one.
const SLOTS: u32 = 4;
/// Beginning of a shard's label. The coordinator's generation follows.
const LABEL: &str = "shard for coordinator";

/// Saves the shards of one rank of a [`Group`]. Dropping it gives up its region.
pub struct Member {
    group: Group,
    rank: u32,
    primary: Option<Primary>,
    /// The coordinator was still in office after this member had taken its region over.
    is_confirmed: bool,
}

impl Member {
    pub(super) fn new(group: Group, rank: u32) -> Self {
        Self {
            group,
            rank,
            primary: None,
            is_confirmed: false,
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

    /// Saves a shard for a caller that knows its coordinator's generation, and all shards that must
    /// be `kept`. It needs a manager only to open a region. Public only for the command.
    #[doc(hidden)]
    pub fn save_keeping(&mut self, coordinator: u64, kept: &[Shard], parts: &[&[u8]]) -> Result<Shard> {
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        self.save_keeping_from(coordinator, kept, bytes, |offset, into| {
            copy_range(parts, offset, into);
            Ok(())
        })
    }

    /// The same, with a source as for [`Primary::save_from`].
    #[doc(hidden)]
    pub fn save_keeping_from(
        &mut self,
        coordinator: u64,
        kept: &[Shard],
        bytes: u64,
        source: impl FnMut(u64, &mut [u8]) -> Result<()>,
    ) -> Result<Shard> {
        self.is_confirmed &= self.has_room(bytes);
        if !self.is_confirmed {
            // A survivor of a replaced job must not fence its successor. If it has done so all the
            // same, it must not write: `kept` lacks what the successor has committed.
            self.group.confirm(coordinator)?;
            self.with_room(bytes, kept)?;
            self.group.confirm(coordinator)?;
            self.is_confirmed = true;
        }
        let primary = self.primary.as_ref().ok_or(Error::Closed)?;
        let own = kept.iter().filter(|shard| shard.region == primary.name());
        primary.hold(&own.map(|shard| shard.sequence).collect::<Vec<_>>())?;
        let options = SaveOptions::default().label(label(coordinator));
        let receipt = primary.save_from(bytes, &options, source)?;
        Ok(Shard {
            region: primary.name().to_owned(),
            sequence: receipt.sequence,
            coordinator,
        })
    }

    pub(super) fn has_found_loss(&self) -> bool {
        self.primary.as_ref().is_some_and(Primary::has_found_loss)
    }

    fn save_as(&mut self, parts: Vec<Bytes>, is_lent: bool) -> Result<Shard> {
        let session = self.group.session.clone();
        // The generation first: every commit of an earlier coordinator is in the manifest then.
        let mut backup = session.backup(&self.group.name)?;
        let coordinator = backup.region().generation;
        let manifest = self.group.manifest_in(&mut backup)?.unwrap_or_default();
        let primary = self.with_room(parts.iter().map(|part| part.len() as u64).sum(), &manifest.shards)?;
        let region = primary.name().to_owned();

        let label = label(coordinator);
        let committed = manifest.sequence_in(&region);
        let mut needed = session.backup(&region)?.snapshots()?;
        needed.retain(|kept| {
            let is_it = |shard: &Shard| shard.region == region && shard.sequence == kept.sequence;
            manifest.shards.iter().any(is_it) || Some(kept.sequence) > committed && kept.label == label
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
    fn with_room(&mut self, bytes: u64, committed: &[Shard]) -> Result<&Primary> {
        let own = self.primary.iter().map(Primary::name);
        let known = own.chain(committed.iter().map(|shard| shard.region.as_str()));
        let mut known = known.filter_map(|region| self.group.parse_region(region));
        let mut outgrown = known
            .find(|(rank, _)| *rank == self.rank)
            .map_or(0, |(_, number)| number);
        while !self.has_room(bytes) {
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

    fn has_room(&self, bytes: u64) -> bool {
        self.primary
            .as_ref()
            .is_some_and(|primary| primary.max_snapshot() >= bytes)
    }

    fn refuse_foreign(&self, region: &str) -> Result<()> {
        let is_own = !is_foreign(&self.group.session, region)?;
        is_own.then_some(()).ok_or_else(|| Error::Invalid {
            reason: format!(
                "region {region} is no part of group {}, which needs that name for a member: choose another name",
                self.group.name
            ),
        })
    }
}

pub(super) fn label(coordinator: u64) -> String {
    format!("{LABEL} {coordinator}")
}

/// Whether a region only happens to have a member's name, such as `llama-3.1`.
pub(super) fn is_foreign(session: &Session, region: &str) -> Result<bool> {
    let mut backup = match session.backup(region) {
        Err(Error::NoSuchRegion { .. }) => return Ok(false),
        backup => backup?,
    };
    let kept = backup.snapshots()?;
    Ok(match kept.is_empty() {
        true => backup.region().slots != SLOTS || !backup.outline()?.updates.is_empty(),
        false => kept.iter().any(|kept| !kept.label.starts_with(LABEL)),
    })
}

/// Fills `into` with the bytes of the concatenated parts from `offset` on.
fn copy_range(parts: &[&[u8]], offset: u64, mut into: &mut [u8]) {
    let mut skipped = usize::try_from(offset).unwrap_or(usize::MAX);
    for part in parts {
        let rest = part.get(skipped..).unwrap_or_default();
        let (now, later) = into.split_at_mut(rest.len().min(into.len()));
        now.copy_from_slice(&rest[..now.len()]);
        (skipped, into) = (skipped.saturating_sub(part.len()), later);
    }
}

#[test]
fn a_range_may_begin_and_end_in_any_part() {
    for (start, end) in (0..=6).flat_map(|end| (0..=end).map(move |start| (start, end))) {
        let mut range = vec![0; end - start];
        copy_range(&[b"ab", b"", b"cde", b"f"], start as u64, &mut range);
        assert_eq!(range, b"abcdef"[start..end]);
    }
}
