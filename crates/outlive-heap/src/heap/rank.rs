//! The heap of one rank of a group.

use outlive::group::Rank;
use zerocopy::IntoBytes;

use super::{Heap, Home};
use crate::arena::EDITION;
use crate::finder::Method;
use crate::format::{Header, WORD_BYTES};
use crate::member::Seat;
use crate::memory::Memory;
use crate::shards::{self, Shards};
use crate::{Error, Finder, Options, Result};

impl Heap {
    /// Maps this rank's heap as of its group's last commit, or an empty one. It writes nothing.
    ///
    /// Such a heap has no standbys, and only [`commit_with`](Self::commit_with) stores it. Its
    /// default finder is [`Finder::Compare`], because MPI delivers messages by RDMA or from another
    /// process, and the kernel tracks neither.
    ///
    /// # Errors
    /// [`outlive::Error::Invalid`] if another number of ranks has saved the group, or for options
    /// that concern a region; as for [`open`](Self::open).
    pub fn of_rank(rank: &Rank, options: &Options) -> Result<Self> {
        let Options {
            owner,
            level,
            copies,
            retry_for,
            ..
        } = options;
        if !owner.is_empty() || level.is_some() || *copies > 0 || retry_for.is_some() {
            return Err(Error::invalid(
                "a rank's heap has no owner and no level, and its copies and retry time are options of its group",
            ));
        }
        let options = &Options {
            starts_keeper: false,
            ..options.clone()
        };
        let method = Method::choose(options.finder.or(Some(Finder::Compare)))?;
        let memory = match rank.saved_ranks() {
            0 => empty(&rank.name(), options, &method)?,
            saved if saved == rank.ranks() => shards::load(rank, options, &method)?,
            saved => {
                return Err(Error::invalid(format!(
                    "heaps cannot be divided among {} ranks: start the {saved} that have saved them",
                    rank.ranks()
                )));
            }
        };
        let (image, view) = memory.hand_over()?;
        let home = Home::Group(Shards::new(rank, image).into());
        let mut heap = Self::at_home(view, Seat::unreported().into(), options, |_| Ok(home))?;
        if heap.migration.is_none() {
            heap.types.check_all(&mut heap.view, &options.roots)?;
        }
        Ok(heap)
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
