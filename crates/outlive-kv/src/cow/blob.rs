//! Immutable bytes.

use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Deserializer};

use super::{Inline, Item, shared};
use crate::items::from_bytes;

/// Immutable bytes that are cheap to clone. Serialized as one byte string, not element by element.
#[derive(Clone, Debug)]
pub(crate) enum Blob {
    Inline(Inline),
    Shared(Arc<[u8]>),
}

impl Blob {
    pub(crate) fn item(&self) -> Item<'_> {
        Item::Borrowed(self)
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Inline(_) => 0,
            Self::Shared(bytes) => shared(bytes.len()),
        }
    }
}

impl Deref for Blob {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Inline(inline) => inline.bytes(),
            Self::Shared(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for Blob {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl From<&[u8]> for Blob {
    fn from(bytes: &[u8]) -> Self {
        Inline::new(bytes).map_or_else(|| Self::Shared(bytes.into()), Self::Inline)
    }
}

impl From<Item<'_>> for Blob {
    fn from(item: Item<'_>) -> Self {
        Self::from(&*item)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        from_bytes(deserializer)
    }
}
