//! A stream: a log of entries with growing ids, and its consumer groups.
//!
//! Every result depends only on what a snapshot holds, and never on the layout in memory.

mod entries;
mod group;
mod id;
mod record;
mod sorted;

use std::sync::Arc;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use entries::Entries;
pub(crate) use group::{Consumer, Delivery, Group};
pub(crate) use id::Id;
use record::{Record, pack};
use sorted::Sorted;

use crate::cow::{Blob, shared};

/// Most entries, and about the most bytes, of one step of approximate trimming. These are Redis's
/// default limits for a node. Journals are replayed with them, so they can never change.
const STEP_ENTRIES: usize = 100;
const STEP_BYTES: usize = 4096;

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Stream {
    pub log: Log,
    pub groups: Sorted<Blob, Arc<Group>>,
    /// What the groups point to, except `lent`. A new group points to nothing.
    #[serde(skip)]
    group_bytes: usize,
    /// The group that was last lent for a change. The next change counts it again.
    #[serde(skip)]
    lent: Option<Blob>,
}

/// The entries, and what is known of those that are gone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Log {
    /// A new entry needs a greater id. No entry has one.
    pub last_id: Id,
    /// The greatest id that was deleted other than by trimming, or 0-0.
    pub max_deleted_id: Id,
    pub entries_added: u64,
    pub entries: Entries,
}

/// The entries that trimming keeps.
#[derive(Clone, Copy)]
pub(crate) enum Keep {
    Last(usize),
    From(Id),
}

impl Log {
    /// The lengths of the strings in a reply with these entries, which may be gone.
    pub(crate) fn lengths(&self, ids: impl Iterator<Item = Id>) -> impl Iterator<Item = usize> {
        ids.flat_map(|id| self.entries.get(id).unwrap_or_default().lengths())
    }
}

impl Stream {
    pub(crate) fn heap_bytes(&self) -> usize {
        let groups = self.groups.heap_bytes() + self.groups.len() * shared(size_of::<Group>());
        shared(size_of::<Self>()) + self.log.entries.heap_bytes() + groups + self.group_bytes()
    }

    /// A group for a change, with the log that it reads.
    pub(crate) fn group_mut(&mut self, name: &[u8]) -> Option<(&Log, &mut Group)> {
        let bytes = self.group_bytes();
        let (name, group) = self.groups.get_mut(name)?;
        (self.group_bytes, self.lent) = (bytes - group.heap_bytes(), Some(name.clone()));
        Some((&self.log, Arc::make_mut(group)))
    }

    /// Returns whether the group existed. Lending it takes it out of the count.
    pub(crate) fn remove_group(&mut self, name: &[u8]) -> bool {
        self.group_mut(name).is_some() && self.groups.remove(name).is_some()
    }

    fn group_bytes(&self) -> usize {
        let lent = self.lent.as_ref().and_then(|name| self.groups.get(name));
        self.group_bytes + lent.map_or(0, |group| group.heap_bytes())
    }
}

impl PartialEq for Stream {
    fn eq(&self, other: &Self) -> bool {
        self.log == other.log && self.groups == other.groups
    }
}

impl Log {
    /// Appends an entry with at least one name and value. Its id must be greater than `last_id`.
    pub(crate) fn add(&mut self, id: Id, fields: &[[&[u8]; 2]]) {
        let mut packed = Vec::with_capacity(fields.iter().flatten().map(|word| word.len() + 4).sum());
        fields.iter().for_each(|[name, _]| pack(name, &mut packed));
        let names_len = packed.len();
        fields.iter().for_each(|[_, value]| pack(value, &mut packed));
        let (names, values) = packed.split_at(names_len);
        self.entries.push(Record { id, names, values });
        self.last_id = id;
        self.entries_added = self.entries_added.wrapping_add(1);
    }

    /// Deletes an entry. Returns whether it existed.
    pub(crate) fn delete(&mut self, id: Id) -> bool {
        let existed = self.entries.remove(id);
        if existed {
            self.max_deleted_id = self.max_deleted_id.max(id);
        }
        existed
    }

    /// Removes the oldest entries, and returns their number. With a limit, trimming is approximate:
    /// unless all entries go, it stops where the number ever removed is a multiple of the
    /// [step](Self::step).
    pub(crate) fn trim(&mut self, keep: Keep, limit: Option<usize>) -> usize {
        let (len, most) = (self.entries.len(), limit.unwrap_or(usize::MAX));
        let mut count = match keep {
            Keep::Last(kept) => len.saturating_sub(kept).min(most),
            Keep::From(id) => self
                .entries
                .iter()
                .take(most)
                .take_while(|entry| entry.id < id)
                .count(),
        };
        if limit.is_some() && count < len {
            let gone = self.entries_added.wrapping_sub((len - count) as u64);
            let beyond = usize::try_from(gone % self.step() as u64).expect("less than a step");
            count = count.saturating_sub(beyond);
        }
        self.entries.remove_first(count);
        count
    }

    /// About how many entries of this stream's average size Redis keeps in a node.
    pub(crate) fn step(&self) -> usize {
        let average = self.entries.size() / self.entries.len().max(1);
        (STEP_BYTES / average.max(1)).clamp(1, STEP_ENTRIES)
    }

    /// Moves a group on to its next entry, which has this id.
    pub(crate) fn advance(&self, group: &mut Group, id: Id) {
        group.last_id = id;
        group.entries_read = self.added_through(id, group.entries_read.map(|read| read.wrapping_add(1)));
    }

    /// How many entries the group has yet to read, if the counters tell.
    pub(crate) fn lag(&self, group: &Group) -> Option<u64> {
        let read = self.added_through(group.last_id, group.entries_read)?;
        Some(self.entries_added.wrapping_sub(read))
    }

    /// How many entries were ever added up to this id. A group's own count holds unless a deleted
    /// entry lies ahead of it. Otherwise the number is known only at the ends of the log.
    fn added_through(&self, id: Id, counted: Option<u64>) -> Option<u64> {
        let (len, first) = (self.entries.len() as u64, self.entries.first_id());
        let has_gaps = len > 0 && self.max_deleted_id >= first;
        if self.entries_added == 0 {
            Some(0)
        } else if counted.is_some() && !(has_gaps && id <= self.max_deleted_id) {
            counted
        } else if id == self.last_id || (len == 0 && id < self.last_id) {
            Some(self.entries_added)
        } else if len > 0 && !has_gaps && id <= first {
            Some(self.entries_added.wrapping_sub(len - u64::from(id == first)))
        } else {
            None
        }
    }
}

impl<'de> Deserialize<'de> for Stream {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (log, groups): (Log, Sorted<Blob, Arc<Group>>) = Deserialize::deserialize(deserializer)?;
        if log.entries.last_id() > log.last_id {
            return Err(D::Error::custom("an entry after the last id"));
        }
        Ok(Self {
            group_bytes: groups.iter().map(|(_, group)| group.heap_bytes()).sum(),
            lent: None,
            log,
            groups,
        })
    }
}
