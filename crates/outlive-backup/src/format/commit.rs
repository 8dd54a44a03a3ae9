//! What an object `heads/NUMBER` holds. This is where the two formats differ.
//!
//! In format 1 it is the head of one region. In format 2 it has what has changed since an earlier
//! commit: the heads of any number of regions, and the new bytes of packs that are not stored yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::frame::{self, Kind};
use super::pack::Loose;
use super::pauses::Pauses;
use super::purpose::{Copies, Purpose};
use super::schedule::Schedule;
use super::{Head, Id, optional};
use crate::Result;

/// The name of the head that lists a site's descriptions. No region has it.
pub(crate) const SITE: &str = "";
/// So many commits of one level are merged into one of the next.
const FAN_OUT: usize = 16;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Format {
    #[default]
    One = 1,
    Two = 2,
}

pub(crate) type Heads = BTreeMap<String, Arc<Head>>;

/// A backup as of one commit.
#[derive(Clone, Default)]
pub(crate) struct State {
    pub(crate) format: Format,
    pub(crate) root: Root,
    pub(crate) heads: Heads,
    pub(crate) loose: Loose,
    pub(crate) schedule: Schedule,
    /// In the backup of one region: its copies when it was last seen.
    pub(crate) copies: Option<Copies>,
    pub(crate) pauses: Pauses,
}

/// What [`Id::FIRST_HEAD`] holds.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Hint {
    /// A listing need not look for commits below this number.
    pub(crate) first: u64,
    /// So many commits below it may not be deleted yet.
    #[serde(deserialize_with = "optional")]
    pub(crate) backlog: u64,
}

/// What every commit says about its writer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Root {
    /// Random, so that the commits of two writers always differ.
    pub(crate) writer: u64,
    /// The writer has ended, so another one need not wait.
    pub(crate) is_closed: bool,
    /// The ids of units of the site to which the backup belongs.
    pub(crate) units: Vec<Vec<u8>>,
    pub(crate) keep_for_ms: Option<u64>,
    /// In the backup of one region: its purpose when it was last seen.
    pub(crate) purpose: Option<Purpose>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Commit {
    pub(crate) root: Root,
    /// The commits that a reader applies before this one, oldest first.
    pub(crate) bases: Vec<u64>,
    pub(crate) level: Level,
    /// The commits of the state before the last whole one. They stay in case that is damaged.
    pub(crate) spare: Vec<u64>,
    pub(crate) heads: Vec<Head>,
    /// The names that have expired altogether.
    dropped: Vec<String>,
    /// One for each pack that is not stored yet.
    pieces: Vec<Piece>,
    #[serde(deserialize_with = "optional")]
    schedule: Schedule,
    #[serde(deserialize_with = "optional")]
    pub(crate) copies: Option<Copies>,
    #[serde(deserialize_with = "optional")]
    pauses: Pauses,
}

/// How many earlier commits a commit replaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Level {
    /// It merges no data, so it fits on a full disk. Any later commit replaces it.
    Lean,
    Single,
    Merged,
    /// It has no bases.
    #[default]
    Whole,
}

/// The bytes of a pack from `offset` on.
#[derive(Debug, Serialize, Deserialize)]
struct Piece {
    pack: Id,
    offset: usize,
    #[serde(with = "serde_bytes")]
    bytes: Vec<u8>,
}

/// What a writer remembers of a commit, to tell what has changed since.
#[derive(Default)]
pub(crate) struct Base {
    pub(crate) number: u64,
    level: Level,
    heads: Heads,
    lengths: BTreeMap<Id, usize>,
}

impl Hint {
    /// The lowest number that a stored commit can have.
    pub(crate) fn oldest(self) -> u64 {
        self.first.saturating_sub(self.backlog)
    }
}

impl State {
    pub(crate) fn is_site(&self) -> bool {
        self.heads.contains_key(SITE)
    }

    /// The latest time that any head reaches.
    pub(crate) fn known_ms(&self) -> u64 {
        self.heads.values().map(|head| head.known_ms()).max().unwrap_or(0)
    }

    /// Records the time since then, if it is long.
    pub(crate) fn note_pause(&mut self, now_ms: u64) {
        let known_ms = self.known_ms();
        self.pauses.note(known_ms, now_ms);
    }

    /// The commit that leads from the last of `bases` to this state.
    pub(crate) fn commit_over(&self, bases: &[Base], level: Level) -> Commit {
        let nothing = Base::default();
        let base = bases.last().unwrap_or(&nothing);
        let is_known = |head: &Arc<Head>| base.heads.get(&head.name).is_some_and(|it| Arc::ptr_eq(it, head));
        let changed = self.heads.values().filter(|head| !is_known(head));
        let dropped = base.heads.keys().filter(|name| !self.heads.contains_key(*name));
        let pieces = self.loose.iter().map(|(&pack, bytes)| {
            let offset = base.lengths.get(&pack).copied().unwrap_or(0);
            let bytes = bytes[offset..].to_vec();
            Piece { pack, offset, bytes }
        });
        Commit {
            root: self.root.clone(),
            bases: bases.iter().map(|base| base.number).collect(),
            level,
            spare: Vec::new(),
            heads: changed.map(|head| Head::clone(head)).collect(),
            dropped: dropped.cloned().collect(),
            pieces: pieces.collect(),
            schedule: self.schedule,
            copies: self.copies,
            pauses: self.pauses.clone(),
        }
    }

    /// Goes from the state of a commit's last base to that of the commit.
    pub(crate) fn apply(&mut self, number: u64, commit: Commit) -> Result<Base> {
        (self.root, self.schedule, self.copies) = (commit.root, commit.schedule, commit.copies);
        self.pauses = commit.pauses;
        self.heads.retain(|name, _| !commit.dropped.contains(name));
        for head in commit.heads {
            self.heads.insert(head.name.clone(), Arc::new(head));
        }
        let mut before = std::mem::take(&mut self.loose);
        for Piece { pack, offset, bytes } in commit.pieces {
            let mut known = before.remove(&pack).unwrap_or_default();
            if known.len() != offset {
                return Err(frame::undecodable(Id::of_head(number)));
            }
            Arc::make_mut(&mut known).extend(bytes);
            self.loose.insert(pack, known);
        }
        Ok(self.as_base(number, commit.level))
    }

    pub(crate) fn as_base(&self, number: u64, level: Level) -> Base {
        Base {
            number,
            level,
            heads: self.heads.clone(),
            lengths: self
                .loose
                .iter()
                .map(|(pack, bytes)| (*pack, bytes.len()))
                .collect(),
        }
    }
}

impl Commit {
    pub(crate) fn open(id: Id, object: &Bytes) -> Result<(Format, Self)> {
        if frame::holds(object, Kind::Commit) {
            return Ok((
                Format::Two,
                frame::decode(id, &frame::open(id, Kind::Commit, object)?)?,
            ));
        }
        Ok((Format::One, super::first_commits::open_commit(id, object)?))
    }

    pub(crate) fn seal(self, id: Id, format: Format) -> Bytes {
        match format {
            Format::One => super::first_commits::seal_commit(self, id),
            Format::Two => frame::seal(id, Kind::Commit, &frame::encode(&self)),
        }
    }
}

/// Leaves the bases of the next commit in `chain`, and returns its level, which is at least
/// `least`. Merging takes no request of its own, and a reader needs at most 32 commits.
pub(crate) fn merge(chain: &mut Vec<Base>, least: Level) -> Level {
    let is_full = |level| chain.iter().filter(|base| base.level == level).count() + 1 >= FAN_OUT;
    let level = match least {
        _ if chain.is_empty() => Level::Whole,
        Level::Single if is_full(Level::Single) && is_full(Level::Merged) => Level::Whole,
        Level::Single if is_full(Level::Single) => Level::Merged,
        level => level,
    };
    chain.retain(|base| level < Level::Whole && base.level >= level.max(Level::Single));
    level
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_state_is_rebuilt_from_a_few_commits() {
        let mut random = fastrand::Rng::with_seed(1);
        let (mut state, mut chain, mut stored) = (State::default(), Vec::new(), BTreeMap::new());
        for number in 1..700 {
            let name = random.u8(..4).to_string();
            let head = Head {
                name: name.clone(),
                kept_from_ms: number,
                ..Head::default()
            };
            state.heads.insert(name, Arc::new(head));
            state.heads.remove(&random.u8(..40).to_string());
            let pack = Id {
                epoch: 1,
                number: number / 50 + random.u64(..2),
            };
            Arc::make_mut(state.loose.entry(pack).or_default()).push(random.u8(..));
            state.loose.retain(|pack, _| pack.number >= number / 50);

            let least = if random.u8(..8) == 0 {
                Level::Lean
            } else {
                Level::Single
            };
            let level = merge(&mut chain, least);
            stored.insert(
                number,
                state
                    .commit_over(&chain, level)
                    .seal(Id::of_head(number), Format::Two),
            );
            chain.push(state.as_base(number, level));

            let open = |number| Commit::open(Id::of_head(number), &stored[&number]).unwrap().1;
            let (bases, mut read) = (open(number).bases, State::default());
            assert!(bases.len() < 2 * FAN_OUT);
            for number in bases.into_iter().chain([number]) {
                read.apply(number, open(number)).unwrap();
            }
            let times = |it: &State| Vec::from_iter(it.heads.values().map(|head| head.kept_from_ms));
            assert_eq!((times(&read), &read.loose), (times(&state), &state.loose));
        }
    }
}
