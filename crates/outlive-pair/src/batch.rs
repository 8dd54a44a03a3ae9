//! The content of one set in a pair's journal: a batch of requests, or a change of primary.
//!
//! A set is one version byte and a [`Record`] in postcard. Decoding borrows the requests from the
//! set. It never panics, whatever the bytes are.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{ReplyBounds, SessionId};

/// The first version of the encoding.
const VERSION: u8 = 1;
/// The same encoding, with requests that builds before this version do not
/// [know](crate::Service::is_new). They must refuse the set.
const VERSION_WITH_NEW_REQUESTS: u8 = 2;
/// The same again, with requests that builds of version 2 do not know.
const VERSION_OF_LEVEL_2: u8 = 3;
/// The same again, with requests that release 0.2.0 does not know. A set of version 4 is no record,
/// but a [check](crate::deploy::check).
const VERSION_OF_LEVEL_3: u8 = 5;
/// A check that release 0.3.0 does not know.
pub(crate) const VERSION_OF_LEVEL_4: u8 = 6;
/// A record again: requests that change a [ledger](crate::ledger), or the beginning of a primary
/// that takes [leases](crate::lease).
pub(crate) const RECORD_VERSION_OF_LEVEL_4: u8 = 7;

/// Upper bound on the bytes of an entry beside its body: tag, session, number, length.
const ENTRY_OVERHEAD_BYTES: usize = 48;

/// Upper bound on the bytes of a record beside its entries.
const RECORD_OVERHEAD_BYTES: usize = 64;

/// One set of the journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record<'a> {
    /// A member begins to serve as primary.
    Began {
        /// The member's clock, in milliseconds since 1970.
        at_ms: u64,
        /// The member's generation.
        generation: u64,
        /// Bounds on replies from here on. They are journalled so that members with different
        /// options still evict the same sessions.
        bounds: Bounds,
    },
    /// Requests in the order in which they were carried out.
    Requests {
        /// The time that all of them see, in milliseconds since 1970.
        at_ms: u64,
        /// The requests. Empty in a set that only journals the time, or that holds a checksum in
        /// place of a time, as below format level 3.
        #[serde(borrow)]
        entries: Vec<Entry<'a>>,
    },
    /// The primary hands over. No further set of its generation follows.
    Ended {
        /// The member's clock, in milliseconds since 1970.
        at_ms: u64,
    },
    /// The state was too large for a snapshot, so the service dropped what it no longer needs.
    Tidied {
        /// The time that the service saw, in milliseconds since 1970.
        at_ms: u64,
    },
    /// A member begins to serve from a snapshot that it saved just before. The snapshot holds state
    /// that a replay does not give, because the unit had lost sets or other code wrote them. A
    /// member that has not read this snapshot must read the region again.
    ///
    /// A primary announces its final snapshot in the same way, as a tenure without requests.
    BeganAnew {
        /// As in [`Began`](Self::Began).
        at_ms: u64,
        /// As in [`Began`](Self::Began).
        generation: u64,
        /// As in [`Began`](Self::Began).
        bounds: Bounds,
    },
}

/// Set in the generation of the [`Record::BeganAnew`] after a final snapshot. Members read a region
/// again only once for each such number.
pub(crate) const FINAL: u64 = 1 << 63;

/// Tag of [`Record::BeganAnew`], in the byte after the version.
const BEGAN_ANEW: u8 = 4;

/// The generation that begins with this set, if it is a [`Record::BeganAnew`].
pub fn began_anew(set: &[u8]) -> Option<u64> {
    // Cheap check first: such sets are rare, and only they need decoding.
    if set.get(1) != Some(&BEGAN_ANEW) {
        return None;
    }
    match decode(set) {
        Ok(Record::BeganAnew { generation, .. }) => Some(generation),
        _ => None,
    }
}

/// One journalled request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry<'a> {
    /// A request without a session.
    Plain(#[serde(borrow)] Body<'a>),
    /// The next request of a session.
    Numbered {
        /// The session.
        session: SessionId,
        /// Its number.
        number: u64,
        /// The bytes for the service.
        #[serde(borrow)]
        body: Body<'a>,
    },
    /// Opens a new session.
    Open(SessionId),
}

impl<'a> Entry<'a> {
    /// Upper bound on the bytes that this entry takes in a set.
    pub fn bound_bytes(&self) -> usize {
        self.body().len().saturating_add(ENTRY_OVERHEAD_BYTES)
    }

    /// The bytes for the service, if there are any.
    pub(crate) fn body(&self) -> &'a [u8] {
        match self {
            Self::Plain(body) | Self::Numbered { body, .. } => body.0,
            Self::Open(_) => &[],
        }
    }

    /// The same entry with other bytes for the service, if there are any.
    pub(crate) fn with_body(mut self, other: Option<&'a [u8]>) -> Self {
        if let Self::Plain(body) | Self::Numbered { body, .. } = &mut self {
            body.0 = other.unwrap_or(body.0);
        }
        self
    }
}

/// Upper bound on the bytes of a set whose entries take `entry_bytes` in all.
pub fn set_bound_bytes(entry_bytes: usize) -> usize {
    entry_bytes.saturating_add(RECORD_OVERHEAD_BYTES)
}

/// A request's bytes, borrowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Body<'a>(pub &'a [u8]);

impl Serialize for Body<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Body<'a> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&'a [u8]>::deserialize(deserializer).map(Body)
    }
}

/// [`ReplyBounds`] in their journalled form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bounds {
    sessions: u64,
    replies_per_session: u64,
    bytes: u64,
}

impl From<ReplyBounds> for Bounds {
    fn from(bounds: ReplyBounds) -> Self {
        Self {
            sessions: bounds.sessions as u64,
            replies_per_session: bounds.replies_per_session as u64,
            bytes: bounds.bytes as u64,
        }
    }
}

impl From<Bounds> for ReplyBounds {
    fn from(bounds: Bounds) -> Self {
        let at_least_one = |value| usize::try_from(value).unwrap_or(usize::MAX).max(1);
        Self {
            sessions: at_least_one(bounds.sessions),
            replies_per_session: at_least_one(bounds.replies_per_session),
            bytes: at_least_one(bounds.bytes),
        }
    }
}

/// Encodes a set.
pub fn encode(record: &Record<'_>) -> Vec<u8> {
    encode_as(VERSION, record)
}

/// As [`encode`], for a record with requests that earlier builds do not know.
pub fn encode_new(record: &Record<'_>) -> Vec<u8> {
    encode_as(VERSION_WITH_NEW_REQUESTS, record)
}

/// As [`encode`], for a record whose requests need this [version](crate::Service::journal_version).
pub(crate) fn encode_as(version: u8, record: &Record<'_>) -> Vec<u8> {
    let version = match version {
        ..=VERSION_OF_LEVEL_2 => version.max(VERSION),
        RECORD_VERSION_OF_LEVEL_4.. => RECORD_VERSION_OF_LEVEL_4,
        _ => VERSION_OF_LEVEL_3,
    };
    postcard::to_extend(record, vec![version]).expect("encoding into memory does not fail")
}

/// Whether the set has requests that the first build does not know.
pub fn is_new(set: &[u8]) -> bool {
    matches!(
        set,
        [
            VERSION_WITH_NEW_REQUESTS | VERSION_OF_LEVEL_2 | VERSION_OF_LEVEL_3 | RECORD_VERSION_OF_LEVEL_4,
            ..
        ]
    )
}

/// Decodes a set.
///
/// # Errors
/// [`BatchError`] if the bytes are not exactly one record of this version.
pub fn decode(set: &[u8]) -> Result<Record<'_>, BatchError> {
    let (&version, rest) = set.split_first().ok_or(BatchError::Empty)?;
    if !matches!(
        version,
        VERSION..=VERSION_OF_LEVEL_2 | VERSION_OF_LEVEL_3 | RECORD_VERSION_OF_LEVEL_4
    ) {
        return Err(BatchError::Version(version));
    }
    decode_whole(rest)
}

/// Decodes what follows a set's version.
pub(crate) fn decode_whole<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, BatchError> {
    let (record, rest) = postcard::take_from_bytes(bytes).map_err(BatchError::Malformed)?;
    if !rest.is_empty() {
        return Err(BatchError::Trailing(rest.len()));
    }
    Ok(record)
}

/// The bytes are not a set that a pair wrote.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BatchError {
    /// It has no bytes.
    #[error("an empty set")]
    Empty,
    /// This program does not know the version.
    #[error(
        "data that no pair has stored, or that was written by a newer release (version {0}): upgrade this program, or give the pair another name"
    )]
    Version(u8),
    /// It does not decode.
    #[error("a set that is not a batch")]
    Malformed(#[source] postcard::Error),
    /// Bytes follow after the record.
    #[error("a set with {0} bytes left over")]
    Trailing(usize),
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn requests<'a>(bodies: &'a [Vec<u8>], number: u64) -> Record<'a> {
        let entries = bodies
            .iter()
            .enumerate()
            .map(|(i, body)| match i % 3 {
                0 => Entry::Plain(Body(body)),
                1 => Entry::Numbered {
                    session: SessionId(u128::MAX),
                    number,
                    body: Body(body),
                },
                _ => Entry::Open(SessionId(u128::from(number))),
            })
            .collect();
        Record::Requests {
            at_ms: number,
            entries,
        }
    }

    proptest! {
        #[test]
        fn a_batch_survives_its_encoding_within_its_bound(
            bodies in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..200), 0..20),
            number in any::<u64>(),
        ) {
            let record = requests(&bodies, number);
            let set = encode(&record);
            prop_assert_eq!(decode(&set).expect("decodes"), record.clone());
            let Record::Requests { entries, .. } = &record else { unreachable!() };
            prop_assert!(set.len() <= set_bound_bytes(entries.iter().map(Entry::bound_bytes).sum()));
            if let Some(cut) = set.len().checked_sub(1) {
                prop_assert!(decode(&set[..cut]).is_err());
            }
        }

        #[test]
        fn hostile_bytes_are_refused_and_nothing_panics(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = decode(&bytes);
            let mut set = vec![VERSION];
            set.extend_from_slice(&bytes);
            let _ = decode(&set);
        }
    }

    #[test]
    fn requests_that_earlier_builds_do_not_know_are_in_sets_that_they_refuse() {
        let bodies = [b"new".to_vec()];
        let record = requests(&bodies, 7);
        let set = encode_new(&record);
        assert_eq!(set[0], 2, "builds that know version 1 alone refuse it");
        assert_eq!(decode(&set).expect("this build reads it"), record);
    }

    #[test]
    fn a_set_has_the_version_of_its_requests_and_is_never_taken_for_a_check() {
        let record = requests(&[], 7);
        for (asked, version) in [(0, 1), (2, 2), (3, 3), (4, 5), (5, 5), (7, 7)] {
            let set = encode_as(asked, &record);
            assert_eq!(set[0], version);
            assert_eq!(decode(&set).expect("this build reads it"), record);
        }
        assert!(matches!(decode(&[6, 2, 0]), Err(BatchError::Version(6))));
    }

    #[test]
    fn other_versions_and_left_over_bytes_are_named() {
        let mut set = encode(&Record::Ended { at_ms: 5 });
        set.push(0);
        assert!(matches!(decode(&set), Err(BatchError::Trailing(1))));
        set[0] = 4;
        assert!(matches!(decode(&set), Err(BatchError::Version(4))));
        assert!(matches!(decode(&[]), Err(BatchError::Empty)));
    }
}
