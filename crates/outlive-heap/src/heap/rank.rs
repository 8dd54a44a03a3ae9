//! The heap of one rank of a group.

use outlive::group::{Group, JoinOptions, Peers, Rank, Shard};
use zerocopy::IntoBytes;

use super::{Heap, Home};
use crate::arena::EDITION;
use crate::finder::Method;
use crate::format::{Header, WORD_BYTES};
use crate::member::Seat;
use crate::memory::Memory;
use crate::shards::{self, Shards};
use crate::{Error, Finder, Options, Result};

/// How often a rank turns to a later step, because a running job has overwritten the one before.
const PREVIEW_ATTEMPTS: u32 = 16;

impl Heap {
    /// [Joins](Group::join) a group, and maps this rank's heap as of the last commit, or an empty
    /// one. All ranks must call it. If one of them cannot use its heap, nothing is fenced.
    ///
    /// Such a heap has no standbys, and only [`commit_with`](Self::commit_with) stores it. Its
    /// default finder is [`Finder::Compare`], because MPI delivers messages by RDMA or from another
    /// process, and the kernel tracks neither.
    ///
    /// # Errors
    /// [`outlive::Error::Invalid`] for options that concern a region or shards; as for
    /// [`Group::join`] and [`open`](Self::open).
    pub fn join(
        group: &Group,
        mut peers: Peers,
        joining: &JoinOptions,
        options: &Options,
    ) -> Result<(Rank, Self)> {
        let options = &Options {
            starts_keeper: false,
            ..options.clone()
        };
        let (seen, method) = method_for(joining, options)
            .and_then(|method| Ok((preview(group, peers.rank(), options, &method)?, method)))
            .inspect_err(|error| peers.refuse(error.exit_code(), &error.to_string()))?;
        let rank = group.join(peers, joining)?;
        // The former job may have committed again before the fence.
        let seen = seen.filter(|(shard, _)| rank.committed() == Some(shard));
        let memory = match seen {
            Some((_, memory)) => memory,
            None if rank.saved_ranks() == 0 => empty(&rank.name(), options, &method)?,
            None => shards::load(&rank.name(), rank.shards(rank.number())?, options, &method)?,
        };
        let (image, view) = memory.hand_over()?;
        let home = Home::Group(Shards::new(&rank, image).into());
        let heap = Self::at_home(view, Seat::unreported().into(), options, |_| Ok(home))?;
        Ok((rank, heap))
    }

    /// Commits the heaps of all ranks as this step, atomically, and waits. All ranks must call it.
    ///
    /// # Errors
    /// As for [`commit`](Self::commit) and [`Rank::save`]. An error ends the heaps of all ranks.
    pub fn commit_with(&mut self, rank: &mut Rank, step: u64) -> Result<()> {
        let taken = self.prepare_commit().and_then(|has_types| {
            self.home.shards()?.take(&mut self.view, rank)?;
            (self.new_root, self.types.is_committed) = (None, has_types);
            Ok(())
        });
        let taken = taken.inspect_err(|error| rank.refuse(error.exit_code(), &error.to_string()));
        let shards = self.home.shards()?;
        let saved = taken.and_then(|()| shards.save(rank, step));
        saved.inspect_err(|error| self.failure = Some(error.clone()))
    }
}

/// Refuses options that a rank's heap cannot have.
fn method_for(joining: &JoinOptions, options: &Options) -> Result<Method> {
    if !options.owner.is_empty()
        || options.level.is_some()
        || options.copies > 0
        || options.retry_for.is_some()
    {
        return Err(Error::invalid(
            "a rank's heap has no owner and no level, and its copies and retry time are options of its group",
        ));
    }
    if joining.reshards {
        return Err(Error::invalid(
            "heaps cannot be divided among another number of ranks: save shards instead",
        ));
    }
    Method::choose(options.finder.or(Some(Finder::Compare)))
}

/// Loads a rank's heap while the former job may still run. Also returns its newest shard.
fn preview(group: &Group, rank: u32, options: &Options, method: &Method) -> Result<Option<(Shard, Memory)>> {
    let own_shards = || -> Result<Vec<Shard>> {
        let mut shards = group.manifest()?.unwrap_or_default().shards;
        shards.retain(|shard| group.rank_of(shard) == Some(rank));
        Ok(shards)
    };
    let mut own = own_shards()?;
    for _ in 0..PREVIEW_ATTEMPTS {
        let Some(newest) = own.first().cloned() else {
            return Ok(None);
        };
        let stored: Result<Vec<_>> = own.iter().rev().map(|shard| Ok(group.open(shard)?)).collect();
        match stored.and_then(|stored| shards::load(&newest.region, stored, options, method)) {
            Err(
                gone @ Error::Region(outlive::Error::NoSuchSet { .. } | outlive::Error::NoSuchRegion { .. }),
            ) => {
                own = own_shards()?;
                if own.first() == Some(&newest) {
                    return Err(gone);
                }
            }
            loaded => return Ok(Some((newest, loaded?))),
        }
    }
    Err(Error::invalid(
        "a running job commits faster than this one can read and check its heaps: end that job first",
    ))
}

fn empty(name: &str, options: &Options, method: &Method) -> Result<Memory> {
    let shape = options.shape()?;
    if shape.size == 0 {
        return Err(Error::invalid(format!(
            "rank {name} has no heap yet: name a size"
        )));
    }
    let mut memory = Memory::map(
        name,
        Header {
            shape,
            ..Header::EMPTY
        },
        options,
        method,
    )?;
    // In the image, so that a rollback keeps it.
    memory.content()[EDITION..][..WORD_BYTES].copy_from_slice(1_usize.as_bytes());
    Ok(memory)
}
