//! One entry of a stream, and its bytes in memory and in snapshots.
//!
//! Its names, and its values, are *packed*: each word is the varint `2n + 1` if it is the decimal
//! number `n`, and otherwise the varint of twice its length, followed by its bytes.

use serde::{Deserialize, Serialize, Serializer};

use super::Id;
use crate::cow::Item;
use crate::number::count;
use crate::reply::Reply;

/// Most digits of a number that is packed as one.
const MAX_DIGITS: usize = 19;

/// An entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record<'a> {
    pub id: Id,
    #[serde(serialize_with = "as_bytes")]
    pub(super) names: &'a [u8],
    #[serde(serialize_with = "as_bytes")]
    pub(super) values: &'a [u8],
}

impl<'a> Record<'a> {
    /// Bytes of the packed names and values.
    pub(crate) fn size(&self) -> usize {
        self.names.len() + self.values.len()
    }

    /// The lengths of the strings in its reply.
    pub(crate) fn lengths(mut self) -> impl Iterator<Item = usize> {
        let words =
            std::iter::from_fn(move || take_word(&mut self.names).or_else(|| take_word(&mut self.values)));
        words.map(|word| word.len()).chain([2 * MAX_DIGITS])
    }

    /// Leaves out what an earlier entry with this time and these names already says.
    pub(super) fn shorten(mut self, ms: u64, names: &[u8]) -> Self {
        self.id.ms -= ms;
        if self.names == names {
            self.names = &[];
        }
        self
    }

    /// Undoes [`shorten`](Self::shorten).
    pub(super) fn complete(mut self, ms: u64, names: &'a [u8]) -> Self {
        self.id.ms = self.id.ms.wrapping_add(ms);
        if self.names.is_empty() {
            self.names = names;
        }
        self
    }

    /// Whether it has at least one name, a value for each, and nothing else.
    pub(super) fn is_valid(mut self) -> bool {
        while take_word(&mut self.names)
            .and(take_word(&mut self.values))
            .is_some()
        {
            if self.size() == 0 {
                return true;
            }
        }
        false
    }
}

impl From<Record<'_>> for Reply {
    fn from(mut record: Record<'_>) -> Self {
        let mut fields = Vec::new();
        while let Some((name, value)) = take_word(&mut record.names).zip(take_word(&mut record.values)) {
            fields.extend([name, value].map(Self::bulk));
        }
        Self::Array(vec![record.id.into(), Self::Array(fields)])
    }
}

/// Appends a packed word.
pub(super) fn pack(word: &[u8], to: &mut Vec<u8>) {
    if word.len() <= MAX_DIGITS
        && let Ok(number) = count(word)
    {
        return append(&(number as u64 * 2 + 1), to);
    }
    append(&(word.len() * 2), to);
    to.extend_from_slice(word);
}

/// Appends a value in postcard's encoding.
pub(super) fn append(value: &impl Serialize, to: &mut Vec<u8>) {
    postcard::to_io(value, to).expect("a vector takes any number of bytes");
}

fn take_word<'a>(packed: &mut &'a [u8]) -> Option<Item<'a>> {
    let head: u64;
    (head, *packed) = postcard::take_from_bytes(packed).ok()?;
    match head % 2 {
        0 => packed
            .split_off(..usize::try_from(head / 2).ok()?)
            .map(Item::from),
        _ => Some(Item::digits(head / 2)),
    }
}

/// Serde would write a slice element by element.
fn as_bytes<S: Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}
