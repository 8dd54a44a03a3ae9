//! What a primary journals so that other members can [verify](super::replay) their replay.
//!
//! Each check is a set of its own: a version byte and a [`Check`] in postcard. In old journals,
//! it has [another form](crate::deploy::checks_in_times).

use serde::{Deserialize, Serialize};

use super::edition::Edition;
use super::state_hash::StateHash;
use crate::batch::{self, BatchError, Body};
use crate::deploy::checks_in_times;

const VERSION: u8 = 4;
/// The same encoding, with a [`StateHash::Structure`], which release 0.3.0 does not know.
const VERSION_WITH_UNORDERED_KEYS: u8 = batch::VERSION_OF_LEVEL_4;

/// A set of the journal that changes no state which is right.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Check<'a> {
    /// The [`Digest`] of the batch before it, in the same flush. The primary holds the replies
    /// until both are committed, so every acknowledged batch has its digest.
    Replies(Edition, u32),
    /// The state at this place of the journal.
    State(Edition, Fingerprint),
    /// A piece of a [parting snapshot](super::parting).
    Parting {
        is_first: bool,
        is_last: bool,
        #[serde(borrow)]
        bytes: Body<'a>,
    },
    /// How a primary that begins without a snapshot of its own writes the state before the first
    /// request. This shows whether snapshots depend on their process or host.
    Initial(StateHash),
}

/// What the journal says about the primary's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Fingerprint {
    /// The state is unchecked from here on. This precedes the first batch of a primary, and the
    /// first after a snapshot or after the hash of a large state.
    Blank,
    Hash(StateHash),
    /// See [`checks_in_times::count_bytes`].
    #[serde(skip)]
    ByteCounts(u64),
}

impl<'a> Check<'a> {
    /// The set for a journal whose time is `at_ms`. There is none before the first primary has
    /// begun, because a journal is recognised by that beginning.
    pub(crate) fn encode(self, at_ms: u64) -> Option<Vec<u8>> {
        let version = match self {
            _ if at_ms == 0 => return None,
            Self::State(_, Fingerprint::Hash(StateHash::Structure { .. })) | Self::Parting { .. } => {
                VERSION_WITH_UNORDERED_KEYS
            }
            _ => VERSION,
        };
        postcard::to_extend(&self, vec![version]).ok()
    }

    /// `None` for a set of another version.
    pub(crate) fn decode(set: &'a [u8]) -> Result<Option<Self>, BatchError> {
        match set {
            [VERSION | VERSION_WITH_UNORDERED_KEYS, check @ ..] => batch::decode_whole(check).map(Some),
            _ => Ok(None),
        }
    }
}

impl Fingerprint {
    /// The fingerprint in a set of any format level, and the edition that took it.
    pub(crate) fn in_set(set: &[u8]) -> Option<(Edition, Self)> {
        match Check::decode(set) {
            Ok(Some(Check::State(edition, fingerprint))) => Some((edition, fingerprint)),
            _ => checks_in_times::fingerprint_in(set),
        }
    }
}

/// CRC-32C of the compared replies, each behind its length. It detects accidents, not forgery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest(Option<u32>);

impl Digest {
    pub(crate) fn add(&mut self, reply: &[u8]) {
        let len = (reply.len() as u64).to_le_bytes();
        let with_len = crc32c::crc32c_append(self.0.unwrap_or(0), &len);
        self.0 = Some(crc32c::crc32c_append(with_len, reply));
    }

    /// Whether no reply was compared.
    pub(crate) fn is_empty(self) -> bool {
        self.0.is_none()
    }

    /// It is 0 without replies.
    pub(crate) fn checksum(self) -> u32 {
        self.0.unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(replies: &[&str]) -> Digest {
        let mut digest = Digest::default();
        replies.iter().for_each(|reply| digest.add(reply.as_bytes()));
        digest
    }

    #[test]
    fn order_and_boundaries_of_replies_count() {
        assert_ne!(of(&["a", "b"]), of(&["b", "a"]));
        assert_ne!(of(&["a", "b"]), of(&["ab", ""]));
        assert_ne!(of(&[]), of(&[""]));
    }

    #[test]
    fn the_stored_form_stays() {
        let state = |hash| Check::State(7, Fingerprint::Hash(hash));
        let (ordered, unordered) = (8, 9);
        let parting = Check::Parting {
            is_first: true,
            is_last: false,
            bytes: Body(b"a"),
        };
        for (check, set) in [
            (Check::Replies(7, 300), &[4, 0, 7, 0xac, 2][..]),
            (Check::State(7, Fingerprint::Blank), &[4, 1, 7, 0]),
            (state(StateHash::Bytes(8)), &[4, 1, 7, 1, 0, 8]),
            (
                state(StateHash::ExactKeys { ordered, unordered }),
                &[4, 1, 7, 1, 1, 8, 9],
            ),
            (
                state(StateHash::Structure { ordered, unordered }),
                &[6, 1, 7, 1, 3, 8, 9],
            ),
            (state(StateHash::Supplied(8)), &[4, 1, 7, 1, 2, 8]),
            (parting, &[6, 2, 1, 0, 1, b'a']),
            (Check::Initial(StateHash::Bytes(8)), &[4, 3, 0, 8]),
        ] {
            assert_eq!(check.encode(1).as_deref(), Some(set));
            assert_eq!(Check::decode(set).expect("a check"), Some(check));
            assert!(Check::decode(&set[..set.len() - 1]).is_err());
        }
        assert_eq!(
            Check::decode(&[4, 2, 1, 0, 1, b'a']).expect("a check"),
            Some(parting)
        );
    }
}
