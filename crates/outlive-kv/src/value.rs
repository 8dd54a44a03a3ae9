//! The types of value that a key can hold.
//!
//! The order of hashes and sets depends only on their history: new items come last, and the last
//! item takes the place of a removed one. It never depends on random hashing. Two members that
//! applied the same requests therefore hold, return and snapshot the same bytes.
//!
//! A value shares its parts with its copy in a snapshot ([`cow`](crate::cow)), so a request copies
//! at most a part of it.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(crate) use crate::cow::Text;
use crate::cow::{Blob, Strings, Table};
use crate::items::{collect_seq, from_items};
use crate::stream::Stream;
use crate::zset::ZSet;

/// A list.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct List(pub(crate) Strings);
/// A hash.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Hash(pub(crate) Table<Blob>);
/// A set.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Set(pub(crate) Table<()>);

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Value {
    /// `SET`, `INCR`, …
    Text(Text),
    /// `LPUSH`, …
    List(List),
    /// `HSET`, …
    Hash(Hash),
    /// `SADD`, …
    Set(Set),
    /// `ZADD`, …
    ZSet(ZSet),
    /// `XADD`, …
    Stream(Arc<Stream>),
}

impl Value {
    /// The type's name in the reply to `TYPE`.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::Text(_) => "string",
            Self::List(_) => "list",
            Self::Hash(_) => "hash",
            Self::Set(_) => "set",
            Self::ZSet(_) => "zset",
            Self::Stream(_) => "stream",
        }
    }

    /// The memory that it points to. Parts that it shares with another value count fully.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Text(text) => text.heap_bytes(),
            Self::List(list) => list.0.heap_bytes(),
            Self::Hash(hash) => hash.0.heap_bytes(),
            Self::Set(set) => set.0.heap_bytes(),
            Self::ZSet(zset) => zset.heap_bytes(),
            Self::Stream(stream) => stream.heap_bytes(),
        }
    }

    /// Drops it, in the background if it is a large collection. A string has few parts.
    pub(crate) fn discard(self) {
        if !matches!(self, Self::Text(_)) {
            let bytes = self.heap_bytes();
            crate::memory::discard(self, bytes);
        }
    }

    /// Whether it is an empty container. Redis does not keep those.
    pub(crate) fn is_empty_container(&self) -> bool {
        match self {
            Self::Text(_) | Self::Stream(_) => false,
            Self::List(list) => list.0.is_empty(),
            Self::Hash(hash) => hash.0.is_empty(),
            Self::Set(set) => set.0.is_empty(),
            Self::ZSet(zset) => zset.is_empty(),
        }
    }
}

/// One of the value types. It lets generic code return "the list at this key, or WRONGTYPE".
pub(crate) trait Kind: Default {
    /// The value, if it is of this type.
    fn of(value: &Value) -> Option<&Self>;
    /// The value for a change, if it is of this type.
    fn of_mut(value: &mut Value) -> Option<&mut Self>;
    /// Wraps it in a [`Value`].
    fn into_value(self) -> Value;
}

macro_rules! kind {
    ($kind:ident $(, $unshare:path)?) => {
        impl Kind for $kind {
            fn of(value: &Value) -> Option<&Self> {
                match value {
                    Value::$kind(inner) => Some(inner),
                    _ => None,
                }
            }
            fn of_mut(value: &mut Value) -> Option<&mut Self> {
                match value {
                    Value::$kind(inner) => Some(inner)$(.map($unshare))?,
                    _ => None,
                }
            }
            fn into_value(self) -> Value {
                Value::$kind(self.into())
            }
        }
    };
}
kind!(Text);
kind!(List);
kind!(Hash);
kind!(Set);
kind!(ZSet);
kind!(Stream, Arc::make_mut);

impl Serialize for List {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        collect_seq(serializer, self.0.len(), self.0.iter())
    }
}

impl<'de> Deserialize<'de> for List {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        from_items::<_, Blob, _>(deserializer, |items| Self(Strings::from_iter(items)))
    }
}

impl<'de> Deserialize<'de> for Hash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        /// Fields are added in batches of this size, because each change rewrites a small hash.
        const BATCH_BYTES: usize = 64 << 10;
        from_items::<_, (Blob, Blob), _>(deserializer, |fields| {
            let (mut fields, mut hash) = (fields.peekable(), Self::default());
            while fields.peek().is_some() {
                let (mut batch, mut bytes) = (Vec::new(), 0);
                while let Some(field) = fields.next_if(|_| bytes < BATCH_BYTES) {
                    bytes += size_of_val(&field) + field.0.len() + field.1.len();
                    batch.push(field);
                }
                hash.0
                    .extend(batch.iter().map(|(name, value)| (name, value.item())));
            }
            hash
        })
    }
}

impl<'de> Deserialize<'de> for Set {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        from_items::<_, (Blob, ()), _>(deserializer, |members| Self(Table::of(members)))
    }
}
