//! A model of the region: its owner and fence, and what the directory's history has committed.

use std::time::Duration;

use outlive::reading::Suspicion;

use super::volume::Volume;
use crate::machine::lease::{self, Predecessor};
use crate::machine::software::Software;
use crate::machine::{Note, RegionOwner};

pub(super) const SUSPECT_AFTER: Duration = Duration::from_secs(3);
/// The unit closes the connection of an owner that is silent for so long.
const DROPS_AFTER: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Region {
    pub(super) generation: u64,
    /// `None` while the region is closed.
    pub(super) owner: Option<Claim>,
    pub(super) last_owner: Option<usize>,
    /// It is from the present generation.
    pub(super) note: Option<Note>,
    pub(super) lease: Duration,
    pub(super) owed: Duration,
    pub(super) recovered_in: u64,
    pub(super) software: Software,
    pub(super) record: Record,
    pub(super) volume: Volume,
    /// The record has the added volume.
    pub(super) needs_volume: bool,
    /// An operator has accepted a start without that volume's files.
    pub(super) is_overruled: bool,
    /// Older versions do not understand the files.
    pub(super) needed_versions: [u32; 2],
    /// The host and version of the last start of a command, if that has served for a while.
    pub(super) established: Option<(usize, u32)>,
}

pub(super) struct Claim {
    host: usize,
    pub(super) heard_at: Duration,
    pub(super) is_broken: bool,
}

/// What a project runs.
#[derive(Clone, Copy, Default)]
pub(super) struct Record {
    pub(super) host: Option<usize>,
    pub(super) versions: [u32; 2],
    pub(super) is_in_doubt: bool,
}

impl Region {
    pub(super) fn pass_time(&mut self, now: Duration) {
        if let Some(owner) = &mut self.owner {
            owner.is_broken |= now >= owner.heard_at + DROPS_AFTER;
        }
    }

    pub(super) fn holder(&self) -> Option<usize> {
        self.owner.as_ref().map(|it| it.host)
    }

    pub(super) fn state(&self) -> RegionOwner {
        match &self.owner {
            None => RegionOwner::None,
            Some(owner) if owner.is_broken => RegionOwner::Dead,
            Some(_) => RegionOwner::Alive,
        }
    }

    /// Why a standby suspects the owner, and for how long it has not heard it.
    pub(super) fn suspicion(&self, now: Duration) -> Option<(Suspicion, Duration)> {
        let Some(owner) = &self.owner else {
            return Some((Suspicion::Closed, Duration::ZERO));
        };
        let since = now - owner.heard_at;
        match owner.is_broken {
            true => Some((Suspicion::OwnerLost, since)),
            false => (since >= SUSPECT_AFTER).then_some((Suspicion::Silent { since }, since)),
        }
    }

    /// Makes a host the owner of the next generation.
    pub(super) fn fence(
        &mut self,
        host: usize,
        now: Duration,
        suspected: Option<(Suspicion, Duration)>,
    ) -> Predecessor {
        let (lease, owed) = (self.lease, self.owed);
        self.generation += 1;
        self.owner = Some(Claim {
            host,
            heard_at: now,
            is_broken: false,
        });
        (self.last_owner, self.note) = (Some(host), None);
        (self.lease, self.owed) = (lease::length(SUSPECT_AFTER), owed.max(lease));
        Predecessor {
            lease,
            owed,
            suspected,
        }
    }
}
