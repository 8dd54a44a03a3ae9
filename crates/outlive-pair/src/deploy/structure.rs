//! Walks a snapshot that is one whole value of JSON or MessagePack.

use serde::de::{Deserializer, Visitor};

/// Bounds the stack, as `serde_json` does.
const DEPTH: usize = 128;

/// The formats whose structure is known.
#[derive(Clone, Copy)]
pub(super) enum Format {
    Json,
    MessagePack,
}

impl Format {
    pub(super) const ALL: [Self; 2] = [Self::Json, Self::MessagePack];

    /// `None` unless `bytes` are exactly one value of this format.
    pub(super) fn walk<T>(
        self,
        mut bytes: &[u8],
        visitor: impl for<'de> Visitor<'de, Value = T>,
    ) -> Option<T> {
        match self {
            Self::Json => {
                let mut json = serde_json::Deserializer::from_slice(bytes);
                json.deserialize_any(visitor).ok().filter(|_| json.end().is_ok())
            }
            Self::MessagePack => {
                let mut packed = rmp_serde::Deserializer::new(&mut bytes);
                packed.set_max_depth(DEPTH);
                packed
                    .deserialize_any(visitor)
                    .ok()
                    .filter(|_| packed.get_ref().is_empty())
            }
        }
    }
}
