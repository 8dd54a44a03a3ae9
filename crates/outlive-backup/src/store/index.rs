//! An append-only list of objects, kept as a tree. A month has millions of segments, and a head
//! holds only some dozen entries for them.

use std::ops::RangeInclusive;

use super::Store;
use super::uploads::Uploads;
use crate::format::frame::{self, Kind};
use crate::format::{Entry, Part};
use crate::{Error, Result};

/// So many entries of one level become one of the next.
const FAN_OUT: usize = 32;

pub(crate) fn push(index: &mut Vec<Entry>, mut entry: Entry, uploads: &mut Uploads) -> Result<()> {
    loop {
        index.push(entry);
        let peers = index.iter().rev().take_while(|other| other.level == entry.level);
        if peers.count() < FAN_OUT {
            return Ok(());
        }
        let folded = index.split_off(index.len() - FAN_OUT);
        entry = Entry {
            object: uploads.add_record(Kind::Entries, &folded)?,
            level: entry.level.saturating_add(1),
            first: folded[0].first,
            last: entry.last,
            bytes: 0,
        };
    }
}

/// Visits the entries of all levels that overlap `range`, in order. The objects of other entries
/// may have been removed.
pub(crate) fn walk(
    store: &Store,
    index: &[Entry],
    range: &RangeInclusive<u64>,
    visit: &mut dyn FnMut(Entry) -> Result<()>,
) -> Result<()> {
    let overlaps = |entry: &&Entry| entry.first.max(*range.start()) <= entry.last.min(*range.end());
    for entry in index.iter().filter(overlaps) {
        visit(*entry)?;
        if entry.level > 0 {
            walk(store, &children(store, *entry)?, range, visit)?;
        }
    }
    Ok(())
}

/// The last leaf that begins at `at` or before. `at` must not have expired.
pub(crate) fn last_from(store: &Store, index: &[Entry], at: u64) -> Result<Option<Entry>> {
    match index.iter().rfind(|entry| entry.first <= at) {
        Some(node) if node.level > 0 => last_from(store, &children(store, *node)?, at),
        leaf => Ok(leaf.copied()),
    }
}

/// Takes that leaf and all later ones out of the index, and returns it.
pub(crate) fn pop_last_from(store: &Store, index: &mut Vec<Entry>, at: u64) -> Result<Option<Entry>> {
    loop {
        index.retain(|entry| entry.first <= at);
        match index.pop() {
            Some(node) if node.level > 0 => index.extend(children(store, node)?),
            leaf => return Ok(leaf),
        }
    }
}

fn children(store: &Store, node: Entry) -> Result<Vec<Entry>> {
    let inner: Vec<Entry> = store.record(node.object, Kind::Entries)?;
    let is_ordered = inner.is_sorted_by(|a, b| a.last < b.first);
    if !is_ordered || inner.iter().any(|inner| inner.level >= node.level) {
        return Err(frame::undecodable(node.object));
    }
    Ok(inner)
}

pub(crate) fn leaves(store: &Store, index: &[Entry], range: &RangeInclusive<u64>) -> Result<Vec<Entry>> {
    let mut leaves = Vec::new();
    walk(store, index, range, &mut |entry| {
        leaves.extend((entry.level == 0).then_some(entry));
        Ok(())
    })?;
    Ok(leaves)
}

/// The segments of a part. Fails unless they have all its sequences.
pub(crate) fn segments(store: &Store, part: &Part) -> Result<Vec<Entry>> {
    let segments = leaves(store, &part.journal, &part.sequences())?;
    let mut through = part.base().sequence;
    for segment in &segments {
        if segment.first <= through.saturating_add(1) {
            through = segment.last;
        }
    }
    match through < part.reach.sequence {
        true => Err(Error::Damaged(format!(
            "it lacks the sets after sequence {through}"
        ))),
        false => Ok(segments),
    }
}
