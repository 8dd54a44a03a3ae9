//! Where a heap's commits go.

use std::sync::{Arc, Mutex, MutexGuard};

use crate::guard::Guard;
use crate::image::Image;
use crate::memory::View;
use crate::owner::Owner;
use crate::recorder::lock;
use crate::shards::Shards;
use crate::{Error, Result};

pub(super) enum Home {
    /// A region of its own, which standbys can follow.
    Region(Arc<Mutex<Owner>>),
    /// A group, together with the heaps of the other ranks.
    Group(Box<Shards>),
}

impl Home {
    /// Fails for a rank's heap.
    pub(super) fn owner(&self) -> Result<MutexGuard<'_, Owner>> {
        match self {
            Self::Region(owner) => Ok(lock(owner)),
            Self::Group(shards) => Err(Error::invalid(format!(
                "heap {} belongs to a group: commit it through that group, on all ranks",
                shards.name
            ))),
        }
    }

    /// Fails for any other heap than a rank's.
    pub(super) fn shards(&mut self) -> Result<&mut Shards> {
        match self {
            Self::Group(shards) => Ok(shards),
            Self::Region(_) => Err(Error::invalid(
                "a group commits only a heap that was opened through it",
            )),
        }
    }

    pub(super) fn name(&self) -> String {
        match self {
            Self::Region(owner) => lock(owner).recorder.rescue.name.clone(),
            Self::Group(shards) => shards.name.clone(),
        }
    }

    pub(super) fn with_image<T>(&self, read: impl FnOnce(&Image) -> T) -> T {
        match self {
            Self::Region(owner) => read(&lock(owner).recorder.image()),
            Self::Group(shards) => read(&shards.image),
        }
    }

    /// Makes the view the state to which a rollback returns. The next commit stores it.
    pub(super) fn stage(&mut self, view: &mut View) -> Result<()> {
        match self {
            Self::Region(owner) => lock(owner).obey()?.stage(view),
            Self::Group(shards) => shards.stage(view),
        }
    }

    pub(super) fn is_staged(&self) -> bool {
        match self {
            Self::Region(owner) => lock(owner).recorder.is_staged,
            Self::Group(shards) => shards.is_staged,
        }
    }

    pub(super) fn set_guard(&mut self, guard: Guard) {
        match self {
            Self::Region(owner) => lock(owner).recorder.guard = Some(guard),
            Self::Group(shards) => shards.guard = Some(guard),
        }
    }
}
