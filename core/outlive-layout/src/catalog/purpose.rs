//! What a region is for: its content, and what should be running for it.
//!
//! Every field is optional and has a tag. A build keeps the fields that it does not know, so a new
//! fact needs no new catalog version. Of two records for one region, the greater one counts.

use std::collections::BTreeMap;
use std::fmt;

use super::UsedPlaces;
use crate::RegionId;
use crate::codec::{DecodeError, Decoder, Encoder};

const CONTENT: u8 = 1;
const PARENT: u8 = 2;
const DUTY: u8 = 3;
const MEMBERS: u8 = 4;
const PAUSE: u8 = 5;
const MAX_BACKUP_AGE: u8 = 6;
const BACKED_UP: u8 = 7;
const BACKUP_WATCHER: u8 = 8;
const BACKUP_PLACES: u8 = 9;
const RESTORE_MARK: u8 = 20;
const AWAITS_MIRRORS: u8 = 21;
const INACTIVE: u8 = 22;

/// The declared facts of one region. Zero or empty means that a fact is not declared.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Purpose {
    /// Rises with each change. It comes first, because it orders the records.
    pub revision: u64,
    /// What the region holds.
    pub content: Option<Content>,
    /// The valid name of the region whose checkpoints this one holds a part of.
    pub parent: String,
    /// What is expected of its owner.
    pub duty: Option<Duty>,
    /// How many members should report for it.
    pub members: u64,
    /// How often automatic takeovers were turned off or on. It is odd during a pause.
    pub pause: u64,
    /// How old its newest stored backup may be, in seconds.
    pub max_backup_age_s: u64,
    /// A time that a stored backup can restore, in milliseconds since 1970.
    pub backed_up_ms: u64,
    /// The valid name of the identity that has declared `max_backup_age_s`.
    pub backup_watcher: String,
    /// Where it has had stored backups.
    pub backup_places: UsedPlaces,
    /// Set by the restore of a whole site, which recognises its own regions by it.
    pub restore_mark: u64,
    /// It is to get the default mirrors and minimum, and lacks the hosts or the copies for them.
    pub awaits_mirrors: bool,
    /// It holds the copy of a pair's state, whose timers and consumers wait for an operator.
    pub is_inactive: bool,
    unknown: BTreeMap<u8, Vec<u8>>,
}

/// What a checkpoint region holds. An owner of one content would destroy any other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Content {
    /// Snapshots and updates whose meaning only their program knows.
    Checkpoints,
    /// The state of a process pair.
    Pair,
    /// The files of a program under `outlive run`.
    Directory,
    /// A program's heap.
    Heap,
    /// The steps of a training run, or of one of its ranks.
    TrainingRun,
    /// A checkpoint that spans several regions: its list of parts, or one part.
    Group,
    /// The code of a content of a later release.
    Other(u64),
}

/// What is expected of a region's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Duty {
    /// It may end in any way, as a command or a script does.
    Job,
    /// It is missed if it ends without closing the region.
    Service,
    /// It is a service that keeps a copy of another region up to date.
    Copy,
    /// The code of a duty of a later release. It counts as a service.
    Other(u64),
}

impl Purpose {
    /// The id under which a catalog keeps the purpose of the whole site. No region has it.
    pub const SITE: RegionId = RegionId([0xff; 16]);

    /// Bytes that it takes in a snapshot, with its region's id.
    pub fn bytes(&self) -> u64 {
        let mut to = Encoder::new();
        self.encode(&mut to);
        16 + to.finish().len() as u64
    }

    pub(super) fn encode(&self, to: &mut Encoder) {
        let mut fields = self.unknown.clone();
        fields.extend([
            (CONTENT, shortest(self.content.map_or(0, Content::code))),
            (PARENT, self.parent.clone().into_bytes()),
            (DUTY, shortest(self.duty.map_or(0, Duty::code))),
            (MEMBERS, shortest(self.members)),
            (PAUSE, shortest(self.pause)),
            (MAX_BACKUP_AGE, shortest(self.max_backup_age_s)),
            (BACKED_UP, shortest(self.backed_up_ms)),
            (BACKUP_WATCHER, self.backup_watcher.clone().into_bytes()),
            (BACKUP_PLACES, self.backup_places.encode()),
            (RESTORE_MARK, shortest(self.restore_mark)),
            (AWAITS_MIRRORS, shortest(self.awaits_mirrors.into())),
            (INACTIVE, shortest(self.is_inactive.into())),
        ]);
        to.u64(self.revision);
        for (tag, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
            let len = u8::try_from(value.len()).expect("bounded where it was made");
            to.u8(*tag).u8(len).bytes(value);
        }
        to.u8(0);
    }

    pub(super) fn decode(from: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        let revision = from.u64("revision")?;
        let (mut fields, mut last) = (BTreeMap::new(), 0);
        while let tag @ 1.. = from.u8("purpose")? {
            let len = from.u8("purpose")?;
            if tag <= last || len == 0 {
                return Err(INVALID);
            }
            fields.insert(tag, from.bytes(len.into(), "purpose")?.to_vec());
            last = tag;
        }
        let mut take = |tag: u8| fields.remove(&tag).unwrap_or_default();
        Ok(Self {
            revision,
            content: Content::from_code(number(&take(CONTENT))?),
            parent: String::from_utf8(take(PARENT)).map_err(|_| INVALID)?,
            duty: Duty::from_code(number(&take(DUTY))?),
            members: number(&take(MEMBERS))?,
            pause: number(&take(PAUSE))?,
            max_backup_age_s: number(&take(MAX_BACKUP_AGE))?,
            backed_up_ms: number(&take(BACKED_UP))?,
            backup_watcher: String::from_utf8(take(BACKUP_WATCHER)).map_err(|_| INVALID)?,
            backup_places: UsedPlaces::decode(&take(BACKUP_PLACES)).ok_or(INVALID)?,
            restore_mark: number(&take(RESTORE_MARK))?,
            awaits_mirrors: flag(&take(AWAITS_MIRRORS))?,
            is_inactive: flag(&take(INACTIVE))?,
            unknown: fields,
        })
    }
}

impl Content {
    const KNOWN: [Self; 6] = [
        Self::Checkpoints,
        Self::Pair,
        Self::Directory,
        Self::Heap,
        Self::TrainingRun,
        Self::Group,
    ];

    /// The content with this code; `None` for 0.
    pub fn from_code(code: u64) -> Option<Self> {
        let known = Self::KNOWN.into_iter().find(|it| it.code() == code);
        known.or((code != 0).then_some(Self::Other(code)))
    }

    /// The content with this [name](Self::name).
    pub fn from_name(name: &str) -> Option<Self> {
        Self::KNOWN.into_iter().find(|it| it.name() == name)
    }

    /// Its number on the medium and in the protocol.
    pub fn code(self) -> u64 {
        self.row().0
    }

    /// Its name in JSON and in Python.
    pub fn name(self) -> &'static str {
        self.row().1
    }

    /// Whether a region with this content is closed to an owner of the `wanted` one. Plain
    /// checkpoints are not: they may be a saved state of any kind, which its reader checks.
    pub fn excludes(self, wanted: Self) -> bool {
        self != Self::Checkpoints && self != wanted
    }

    fn row(self) -> (u64, &'static str, &'static str) {
        match self {
            Self::Checkpoints => (1, "checkpoints", "plain checkpoints"),
            Self::Pair => (2, "pair", "the state of a process pair"),
            Self::Directory => (3, "directory", "the files of a directory"),
            Self::Heap => (4, "heap", "a heap"),
            Self::TrainingRun => (5, "training_run", "a training run"),
            Self::Group => (6, "group", "a group's checkpoints"),
            Self::Other(code) => (code, "other", "data of a newer release"),
        }
    }
}

impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.row().2)
    }
}

impl Duty {
    /// The duty with this code; `None` for 0.
    pub fn from_code(code: u64) -> Option<Self> {
        let known = [Self::Job, Self::Service, Self::Copy]
            .into_iter()
            .find(|it| it.code() == code);
        known.or((code != 0).then_some(Self::Other(code)))
    }

    /// Its number on the medium and in the protocol.
    pub fn code(self) -> u64 {
        self.row().0
    }

    /// Its name in JSON.
    pub fn name(self) -> &'static str {
        self.row().1
    }

    fn row(self) -> (u64, &'static str) {
        match self {
            Self::Job => (1, "job"),
            Self::Service => (2, "service"),
            Self::Copy => (3, "copy"),
            Self::Other(code) => (code, "other"),
        }
    }
}

const INVALID: DecodeError = DecodeError::Invalid("purpose");

/// A number in little-endian order, without its high zero bytes.
fn shortest(number: u64) -> Vec<u8> {
    number.to_le_bytes()[..8 - number.leading_zeros() as usize / 8].to_vec()
}

fn flag(bytes: &[u8]) -> Result<bool, DecodeError> {
    match bytes {
        [] => Ok(false),
        [1] => Ok(true),
        _ => Err(INVALID),
    }
}

fn number(bytes: &[u8]) -> Result<u64, DecodeError> {
    if bytes.len() > 8 || bytes.last() == Some(&0) {
        return Err(INVALID);
    }
    Ok(bytes.iter().rfold(0, |high, byte| (high << 8) | u64::from(*byte)))
}
