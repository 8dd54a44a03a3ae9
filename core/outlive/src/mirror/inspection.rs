//! A [survey](outlive_layout::survey) of the mirrors over the owner's own connections.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use outlive_layout::survey::{Mirror, Scope, Survey};
use outlive_layout::{Cursor, RegionId};

use super::in_band::Job;
use super::members::Members;
use crate::raw_formats;

/// Why the mirrors are surveyed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// Damage was reported or met.
    Damage,
    /// A mirror is about to be resynced.
    Resync,
    /// A new owner has found the journal's end at this offset, and another mirror may have more.
    End(Cursor),
}

/// A survey that is under way. Dropping this ends its thread.
pub(super) struct Inspection {
    pub(super) trigger: Trigger,
    /// The index of each surveyed mirror among the members.
    pub(super) indices: Vec<usize>,
    /// Those of them that were in sync at the beginning.
    pub(super) in_sync: Members,
    pub(super) job: Job<Survey>,
}

/// What a survey reads.
pub(super) struct Subject {
    pub(super) region: RegionId,
    pub(super) len: u64,
    /// Longest operation.
    pub(super) most: u32,
    /// The lead comes first.
    pub(super) indices: Vec<usize>,
    pub(super) in_sync: Members,
}

impl Inspection {
    /// Starts the thread. It writes to `wake` whenever it wants something.
    pub(super) fn begin(subject: Subject, trigger: Trigger, wake: Option<Arc<OwnedFd>>) -> io::Result<Self> {
        let Subject {
            region,
            len,
            most,
            indices,
            in_sync,
        } = subject;
        let (why, surveyed) = (trigger.clone(), indices.clone());
        let job = Job::begin(most, wake, move |line| {
            let mirror = |index| Mirror {
                source: line.to(index, in_sync.contains(index)),
                in_sync: in_sync.contains(index),
            };
            let mut mirrors: Vec<_> = surveyed.into_iter().map(mirror).collect();
            let formats = raw_formats::registered();
            let scope = match &why {
                Trigger::Damage => Scope::Everything(&formats),
                Trigger::Resync => Scope::BeforeCopying(&formats),
                Trigger::End(cursor) => Scope::Behind(cursor),
            };
            Survey::of(&mut mirrors, region, len, scope)
        })?;
        Ok(Self {
            trigger,
            indices,
            in_sync,
            job,
        })
    }
}
