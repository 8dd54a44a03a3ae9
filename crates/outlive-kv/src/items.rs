//! Serializes collections item by item, so that no second copy of the whole is made.
//!
//! In postcard, a map is a sequence of pairs, and `()` takes no bytes.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Serializes a sequence whose iterator does not know its length.
pub(crate) fn collect_seq<S: Serializer, T: Serialize>(
    serializer: S,
    len: usize,
    items: impl Iterator<Item = T>,
) -> Result<S::Ok, S::Error> {
    let mut seq = serializer.serialize_seq(Some(len))?;
    for item in items {
        serde::ser::SerializeSeq::serialize_element(&mut seq, &item)?;
    }
    serde::ser::SerializeSeq::end(seq)
}

/// Passes the entries of a map to `take` one by one, without a second copy of the whole map.
pub(crate) fn each_entry<'de, D, K, V>(deserializer: D, take: impl FnMut(K, V)) -> Result<(), D::Error>
where
    D: Deserializer<'de>,
    K: Deserialize<'de>,
    V: Deserialize<'de>,
{
    struct Entries<K, V, F>(F, std::marker::PhantomData<(K, V)>);
    impl<'de, K, V, F> serde::de::Visitor<'de> for Entries<K, V, F>
    where
        K: Deserialize<'de>,
        V: Deserialize<'de>,
        F: FnMut(K, V),
    {
        type Value = ();

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a map")
        }

        fn visit_map<A: serde::de::MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
            while let Some((key, value)) = map.next_entry()? {
                (self.0)(key, value);
            }
            Ok(())
        }
    }
    deserializer.deserialize_map(Entries(take, std::marker::PhantomData))
}
