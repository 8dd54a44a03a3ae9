//! An owner's epoch in its region's lineage.

use std::hash::{BuildHasher, RandomState};

use outlive_layout::lineage::Record;
use outlive_layout::{Recovery, Writer};

use crate::Level;
use crate::clock::now_ns;
use crate::layers::{Epoch, Lineage, Relation};
use crate::status::Place;

/// A state that a process has when it opens a region.
#[derive(Clone, Copy, Default)]
pub(crate) struct Brought<'a> {
    /// New sets get higher sequences than this one.
    pub(crate) sequence: u64,
    /// If the region has lost this state, the process writes it back before anything else.
    pub(crate) lineage: Option<&'a Lineage>,
    /// The same holds if the history has forked.
    pub(crate) replaces_fork: bool,
}

/// An owner's part in the lineage.
pub(in crate::primary) struct Tenure {
    pub(in crate::primary) record: Record,
    /// The lineage that the region had when it was opened.
    pub(in crate::primary) found: Lineage,
    /// The lineage of the owner's state before its first commit.
    pub(in crate::primary) before: Lineage,
    pub(in crate::primary) rescue: Option<Box<dyn FnOnce(Setback) + Send>>,
}

/// A region lacks commits of its owner; see [`on_setback`](crate::primary::Primary::on_setback).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Setback {
    /// Whether those commits are lost or the history has forked.
    pub relation: Relation,
    /// The last set that the owner has begun.
    pub place: Place,
    /// The lineage of its commits.
    pub lineage: Lineage,
}

impl Tenure {
    /// For a writer that has planned nothing but its takeover set.
    pub(in crate::primary) fn begin(
        recovery: &Recovery,
        writer: &Writer,
        level: Level,
        brought: Brought<'_>,
    ) -> Self {
        // A forked process has the random keys of its parent.
        let random = RandomState::new().hash_one((now_ns(), std::process::id()));
        let epoch = Epoch::new(random, writer.generation(), writer.last_sequence());
        let record = recovery
            .records
            .next(recovery.end, epoch, level == Level::Persistent);
        let found = recovery.records.lineage(recovery.end);
        let written_back = brought.lineage.filter(|held| match found.relate(held) {
            Relation::Lost => true,
            Relation::Forked => brought.replaces_fork,
            Relation::Contained | Relation::Unknown => false,
        });
        let (record, before) = match written_back {
            Some(held) => (record.writing_back(held), held.clone()),
            None => (record, found.clone()),
        };
        Self {
            record,
            found,
            before,
            rescue: None,
        }
    }
}
