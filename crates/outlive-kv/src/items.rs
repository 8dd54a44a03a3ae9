//! Serializes collections item by item, so that no second copy of the whole is made.
//!
//! In postcard, a map is a sequence of pairs, and `()` takes no bytes. A snapshot is read as a
//! stream, so nothing may borrow from its bytes.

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

/// Lets `build` take the items of a sequence while they are read. It takes all of them, unless it
/// refuses the sequence.
pub(crate) fn from_items<'de, D, I, T>(
    deserializer: D,
    build: fn(&mut dyn Iterator<Item = I>) -> T,
) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    I: Deserialize<'de>,
{
    struct Items<I, T>(fn(&mut dyn Iterator<Item = I>) -> T);
    impl<'de, I: Deserialize<'de>, T> serde::de::Visitor<'de> for Items<I, T> {
        type Value = T;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a sequence")
        }

        fn visit_seq<A: serde::de::SeqAccess<'de>>(self, mut seq: A) -> Result<T, A::Error> {
            let mut failure = None;
            let next = || seq.next_element().map_err(|error| failure = Some(error)).ok()?;
            let built = (self.0)(&mut std::iter::from_fn(next).fuse());
            failure.map_or(Ok(built), Err)
        }
    }
    deserializer.deserialize_seq(Items(build))
}

/// Reads a byte string into a type that copies it.
pub(crate) fn from_bytes<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: for<'a> From<&'a [u8]>,
{
    struct Copied<T>(std::marker::PhantomData<T>);
    impl<T: for<'a> From<&'a [u8]>> serde::de::Visitor<'_> for Copied<T> {
        type Value = T;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a byte string")
        }

        fn visit_bytes<E>(self, bytes: &[u8]) -> Result<T, E> {
            Ok(T::from(bytes))
        }
    }
    deserializer.deserialize_byte_buf(Copied(std::marker::PhantomData))
}
