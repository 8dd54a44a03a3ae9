//! The id of a stream's entry.

use serde::{Deserialize, Serialize};

use crate::cow::Item;
use crate::error::CommandError;
use crate::reply::Reply;

/// Longest text of an id, as in Redis. Only leading zeros reach it.
const MAX_TEXT_BYTES: usize = 127;

/// A time in Unix milliseconds, and a sequence number within it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Id {
    pub ms: u64,
    pub seq: u64,
}

impl Id {
    /// No entry has this id.
    pub(crate) const ZERO: Self = Self::new(0, 0);
    pub(crate) const MAX: Self = Self::new(u64::MAX, u64::MAX);

    pub(crate) const fn new(ms: u64, seq: u64) -> Self {
        Self { ms, seq }
    }

    /// Parses `MS-SEQ`, or `MS` for the first id of that time.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, CommandError> {
        Self::parse_or(text, 0)
    }

    /// Parses the start of a range: an id, `-`, `+`, or `(` before an id that is excluded.
    pub(crate) fn parse_start(text: &[u8]) -> Result<Self, CommandError> {
        let Some(excluded) = text.strip_prefix(b"(") else {
            return Self::parse_bound(text, 0);
        };
        let start = Self::parse(excluded)?.next();
        start.ok_or(CommandError::text("ERR invalid start ID for the interval"))
    }

    /// As [`parse_start`](Self::parse_start), but `MS` is the last id of that time.
    pub(crate) fn parse_end(text: &[u8]) -> Result<Self, CommandError> {
        let Some(excluded) = text.strip_prefix(b"(") else {
            return Self::parse_bound(text, u64::MAX);
        };
        let end = Self::parse_or(excluded, u64::MAX)?.previous();
        end.ok_or(CommandError::text("ERR invalid end ID for the interval"))
    }

    /// Parses an id, `-` or `+`.
    pub(crate) fn parse_bound(text: &[u8], default_seq: u64) -> Result<Self, CommandError> {
        match text {
            b"-" => Ok(Self::ZERO),
            b"+" => Ok(Self::MAX),
            _ => Self::parse_or(text, default_seq),
        }
    }

    pub(crate) fn text(self) -> Vec<u8> {
        [&*Item::digits(self.ms), b"-", &Item::digits(self.seq)].concat()
    }

    pub(crate) fn next(self) -> Option<Self> {
        let (seq, carry) = self.seq.overflowing_add(1);
        Some(Self::new(self.ms.checked_add(carry.into())?, seq))
    }

    fn previous(self) -> Option<Self> {
        let (seq, borrow) = self.seq.overflowing_sub(1);
        Some(Self::new(self.ms.checked_sub(borrow.into())?, seq))
    }

    fn parse_or(text: &[u8], default_seq: u64) -> Result<Self, CommandError> {
        let parse = |text: &str| match text.split_once('-') {
            Some((ms, seq)) => Some(Self::new(ms.parse().ok()?, seq.parse().ok()?)),
            None => Some(Self::new(text.parse().ok()?, default_seq)),
        };
        let text = str::from_utf8(text)
            .ok()
            .filter(|text| text.len() <= MAX_TEXT_BYTES);
        let invalid = "ERR Invalid stream ID specified as stream command argument";
        text.and_then(parse).ok_or(CommandError::text(invalid))
    }
}

impl From<Id> for Reply {
    fn from(id: Id) -> Self {
        Self::Bulk(id.text().into())
    }
}
