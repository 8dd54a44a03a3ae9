//! The latest messages of the pair. With them, a primary proves that a subscriber whom a proxy has
//! brought from another connection has missed nothing.
//!
//! A member has its own messages whole, and can send them late. Of another primary's it has only
//! the [`Note`]s in the journal, which name their channels. What the history does not reach counts
//! as missed. It is no part of the state.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Kind, Message};

const MAX_BYTES: usize = 16 << 20;
/// The least that an entry counts for, which bounds the search of a renewal.
const ENTRY_BYTES: usize = 512;
/// Quiet subscribers get a new cursor after this much, before the history drops their old one.
const ANNOUNCE_BYTES: usize = MAX_BYTES / 4;

/// Identifies an entry. A subscriber's cursor says that it has all its messages up to there.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// Drawn by the process that has made the entry.
    process: u64,
    number: u64,
}

/// What the journal says of messages. Its encoding is stored.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Note {
    /// A message was published.
    Message(Cursor, Kind),
    /// An entry without a message, so that subscribers have a cursor that the backup knows.
    Tick(Cursor),
    /// The next messages have no notes.
    Gap,
}

#[derive(Debug)]
enum Entry {
    Own(Arc<Message>),
    Followed(Kind, Bytes),
    Tick,
}

/// An entry of this member that awaits its commit.
#[derive(Clone, Copy)]
pub(crate) struct Planned {
    cursor: Cursor,
    /// What the journal must get with it.
    pub note: Option<Note>,
}

#[derive(Debug)]
pub(super) struct History {
    entries: VecDeque<(Cursor, Entry)>,
    bytes: usize,
    process: u64,
    /// The numbers of the last entry that this process has planned, and that it has committed.
    planned: u64,
    committed: u64,
    /// Entries up to this number belong to an earlier time as primary.
    outdated: u64,
    tenure: Tenure,
}

/// What belongs to one time as primary.
#[derive(Debug, Default)]
struct Tenure {
    /// A proxy's client has subscribed. Until then, messages cost no commit.
    takes_notes: bool,
    /// The last entry that was planned with a note of its own, and that was committed without.
    last_noted: u64,
    last_unnoted: u64,
    /// A snapshot has begun since the last tick. A member that loads it knows no earlier note.
    has_snapshot: bool,
    cursor: Option<Cursor>,
    unannounced_bytes: usize,
}

impl Default for History {
    fn default() -> Self {
        Self {
            entries: VecDeque::new(),
            bytes: 0,
            process: RandomState::new().hash_one(0),
            planned: 0,
            committed: 0,
            outdated: 0,
            tenure: Tenure::default(),
        }
    }
}

impl History {
    /// The last entry of this primary.
    pub(super) fn cursor(&self) -> Option<Cursor> {
        self.tenure.cursor
    }

    /// Plans a message. A full pair must leave its journal to the deletions, so it takes no notes.
    pub(super) fn plan_message(&mut self, kind: Kind, is_full: bool) -> Planned {
        let (cursor, tenure) = (self.next(), &mut self.tenure);
        let note = if tenure.takes_notes && !is_full {
            tenure.last_noted = cursor.number;
            Some(Note::Message(cursor, kind))
        } else {
            (tenure.last_unnoted <= tenure.last_noted).then_some(Note::Gap)
        };
        Planned { cursor, note }
    }

    /// Whether a backup may not know the last entry.
    pub(super) fn needs_tick(&self) -> bool {
        self.tenure.last_noted <= self.tenure.last_unnoted || self.tenure.has_snapshot
    }

    /// Plans a tick if one is needed, and takes notes from now on.
    pub(super) fn plan_tick(&mut self, is_full: bool) -> Option<Planned> {
        if !self.needs_tick() || is_full && self.tenure.takes_notes {
            return None;
        }
        let (cursor, tenure) = (self.next(), &mut self.tenure);
        (tenure.takes_notes, tenure.has_snapshot, tenure.last_noted) = (true, false, cursor.number);
        let note = Some(Note::Tick(cursor));
        Some(Planned { cursor, note })
    }

    /// Returns whether the snapshot calls for a tick.
    pub(super) fn note_snapshot(&mut self) -> bool {
        self.tenure.has_snapshot = self.tenure.takes_notes;
        self.tenure.has_snapshot
    }

    /// Adds a message or a tick. Returns whether all subscribers need the new cursor.
    pub(super) fn commit(&mut self, planned: Planned, message: Option<Arc<Message>>) -> bool {
        let (cursor, is_tick) = (planned.cursor, message.is_none());
        if cursor.number <= self.outdated {
            return false;
        }
        let bytes = self.push(cursor, message.map_or(Entry::Tick, Entry::Own));
        let tenure = &mut self.tenure;
        (self.committed, tenure.cursor) = (cursor.number, Some(cursor));
        if matches!(planned.note, None | Some(Note::Gap)) {
            tenure.last_unnoted = cursor.number;
        }
        tenure.unannounced_bytes += bytes;
        let is_due = is_tick || tenure.unannounced_bytes >= ANNOUNCE_BYTES;
        if is_due {
            tenure.unannounced_bytes = 0;
        }
        is_due
    }

    /// Applies a note of the journal.
    pub(super) fn follow(&mut self, note: Note, channel: &[u8]) {
        match note {
            Note::Message(cursor, kind) => {
                self.push(cursor, Entry::Followed(kind, Bytes::copy_from_slice(channel)));
            }
            Note::Tick(cursor) => _ = self.push(cursor, Entry::Tick),
            Note::Gap => self.clear(),
        }
    }

    /// The `wanted` messages after the cursor. `None` unless it certainly has all of them.
    pub(super) fn after(
        &self,
        cursor: Cursor,
        wanted: impl Fn(Kind, &[u8]) -> bool,
    ) -> Option<Vec<&Arc<Message>>> {
        let place = self.entries.iter().rposition(|(at, _)| *at == cursor)?;
        let missed = self
            .entries
            .range(place + 1..)
            .filter_map(|(_, entry)| match entry {
                Entry::Own(message) if wanted(message.kind, &message.channel) => Some(Some(message)),
                Entry::Followed(kind, channel) if wanted(*kind, channel) => Some(None),
                _ => None,
            });
        missed.collect()
    }

    /// Ends this member's time as primary.
    pub(super) fn step_down(&mut self) {
        // The journal may hold messages whose commit this member has not seen.
        if self.planned > self.committed.max(self.outdated) {
            self.clear();
        }
        (self.outdated, self.tenure) = (self.planned, Tenure::default());
    }

    /// Forgets all entries, because some may be missing behind them.
    pub(super) fn clear(&mut self) {
        (self.entries, self.bytes) = (VecDeque::new(), 0);
    }

    fn next(&mut self) -> Cursor {
        self.planned += 1;
        Cursor {
            process: self.process,
            number: self.planned,
        }
    }

    /// Returns the bytes that the entry counts for.
    fn push(&mut self, cursor: Cursor, entry: Entry) -> usize {
        let bytes = entry.bytes();
        self.bytes += bytes;
        while self.bytes > MAX_BYTES
            && let Some((_, oldest)) = self.entries.pop_front()
        {
            self.bytes -= oldest.bytes();
        }
        self.entries.push_back((cursor, entry));
        bytes
    }
}

impl Entry {
    fn bytes(&self) -> usize {
        ENTRY_BYTES.max(match self {
            Self::Own(message) => message.bytes(),
            Self::Followed(_, channel) => channel.len(),
            Self::Tick => 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sessions::pack;

    #[derive(Default)]
    struct Pair {
        primary: History,
        backup: History,
    }

    impl Pair {
        fn commit(&mut self, planned: Planned, message: Option<Arc<Message>>) -> Cursor {
            let channel = message.as_ref().map(|it| it.channel.clone());
            if let Some(note) = planned.note {
                self.backup.follow(note, &channel.unwrap_or_default());
            }
            self.primary.commit(planned, message);
            planned.cursor
        }

        fn tick(&mut self) -> Cursor {
            let planned = self.primary.plan_tick(false).expect("one is needed");
            self.commit(planned, None)
        }

        fn publish(&mut self, channel: &'static str, is_full: bool) -> Option<Note> {
            let message = Message {
                kind: Kind::Channel,
                channel: channel.into(),
                text: "text".into(),
                is_data: true,
            };
            let planned = self.primary.plan_message(Kind::Channel, is_full);
            self.commit(planned, Some(Arc::new(message)));
            planned.note
        }

        /// How many messages each member would send to a subscriber of `news`.
        fn after(&self, cursor: Cursor) -> [Option<usize>; 2] {
            let after = |it: &History| Some(it.after(cursor, |_, channel| channel == b"news")?.len());
            [&self.primary, &self.backup].map(after)
        }
    }

    #[test]
    fn a_backup_vouches_only_for_what_the_journal_shows() {
        let mut pair = Pair::default();
        assert_eq!(
            [(); 2].map(|()| pair.publish("news", false)),
            [Some(Note::Gap), None]
        );
        let cursor = pair.tick();
        pair.publish("other", false);
        assert_eq!(pair.after(cursor), [Some(0), Some(0)]);
        pair.publish("news", false);
        assert_eq!(pair.after(cursor), [Some(1), None]);
        let cursor = pair.primary.cursor().expect("it has one");
        assert_eq!(
            [(); 2].map(|()| pair.publish("news", true)),
            [Some(Note::Gap), None]
        );
        assert_eq!(pair.after(cursor), [Some(2), None]);
    }

    #[test]
    fn a_former_primary_forgets_its_history_if_a_commit_is_in_doubt() {
        let mut pair = Pair::default();
        let cursor = pair.tick();
        pair.primary.step_down();
        assert_eq!(pair.after(cursor)[0], Some(0));
        pair.primary.plan_message(Kind::Channel, false);
        pair.primary.step_down();
        assert_eq!(pair.after(cursor)[0], None);
    }

    #[test]
    fn the_stored_form_stays() {
        let cursor = Cursor {
            process: 7,
            number: 300,
        };
        let notes = [Note::Message(cursor, Kind::Shard), Note::Tick(cursor), Note::Gap];
        assert_eq!(
            notes.map(|note| pack(&note)),
            [&b"\0\x07\xac\x02\x02"[..], b"\x01\x07\xac\x02", b"\x02"]
        );
    }
}
