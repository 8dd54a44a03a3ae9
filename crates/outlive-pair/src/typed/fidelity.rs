//! Finds out whether a value has come back from its encoding, in this code or in other code.

use std::collections::BTreeSet;

use postcard::ser_flavors::Flavor;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::watched::{self, Seen};
use crate::deploy::fields;

/// What is wrong with a value that has [changed](has_changed).
pub(crate) const CHANGED: &str = "would come back changed: avoid `Some(None)`, untagged variants of the same \
    shape, and skipped fields that differ from their defaults, unless `PartialEq` ignores them. Beside a NaN, \
    avoid `untagged`, `tag` and `flatten`, or give the NaN a type in which it equals itself";

/// Whether a value has changed on its way, or may have.
///
/// One with a NaN is not even equal to itself, so `==` cannot tell. It passes if it has come back
/// with the same calls of a serializer, and its types never pick a variant by the data's shape.
#[allow(clippy::eq_op, reason = "`PartialEq` need not be reflexive")]
pub(super) fn has_changed<T: PartialEq + Serialize + DeserializeOwned>(value: &T, read: &T) -> bool {
    let is_alike = || ByteCounts::of(value).is_some_and(|counts| ByteCounts::of(read) == Some(counts));
    let is_plain = || reread(value).is_some_and(|(_, seen)| !seen.has_buffered.get());
    value != read && (value == value || read == read || !is_alike() || !is_plain())
}

/// Describes what `value` lacks of the `stored` bytes, from which it was read as `seen` says.
pub(super) fn dropped<T: Serialize + DeserializeOwned>(
    stored: &[u8],
    value: &T,
    seen: Seen,
) -> BTreeSet<String> {
    let (mut ignored, has_buffered) = (seen.ignored.into_inner(), seen.has_buffered.get());
    if ignored.is_empty() && !has_buffered {
        return BTreeSet::new();
    }
    if let Some((rewritten, again)) = reread(value) {
        // A field with `skip_deserializing` is ignored by the code that writes it, too.
        ignored = &ignored - &again.ignored.borrow();
        if ignored.is_empty()
            && has_buffered
            && rewritten != stored
            && fields::loses_values(stored, &rewritten)
        {
            return BTreeSet::from(["a field of a flattened struct or a tagged enum".to_owned()]);
        }
    }
    ignored.iter().map(|name| format!("the field {name:?}")).collect()
}

fn reread<T: Serialize + DeserializeOwned>(value: &T) -> Option<(Vec<u8>, Seen)> {
    let bytes = rmp_serde::to_vec_named(value).ok()?;
    let (_, seen) = watched::read::<T>(&bytes).ok()?;
    Some((bytes, seen))
}

/// How often each byte occurs in a value's postcard. Unlike MessagePack, that marks each `Some`.
/// The counts do not depend on the order of a hash map.
#[derive(PartialEq)]
struct ByteCounts([u64; 256]);

impl ByteCounts {
    fn of(value: &impl Serialize) -> Option<Self> {
        postcard::serialize_with_flavor(value, Self([0; 256])).ok()
    }
}

impl Flavor for ByteCounts {
    type Output = Self;

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0[usize::from(byte)] += 1;
        Ok(())
    }

    fn finalize(self) -> postcard::Result<Self> {
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[derive(PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Entry {
        Credit { cents: u8 },
        Debit { cents: u8 },
    }

    fn changes_beside_nan<T: PartialEq + Serialize + DeserializeOwned>(value: T) -> bool {
        let value = (f64::NAN, value);
        let read = rmp_serde::from_slice(&rmp_serde::to_vec_named(&value).unwrap());
        has_changed(&value, &read.unwrap())
    }

    #[test]
    fn a_nan_hides_no_change_beside_it() {
        assert!(changes_beside_nan(Some(None::<u8>)));
        assert!(changes_beside_nan(Entry::Debit { cents: 1 }));
        assert!(!changes_beside_nan(Some(Some(1))));
        assert!(!changes_beside_nan(
            HashMap::<u8, Result<f32, String>>::from_iter((0..99).map(|it| (it, Ok(f32::NAN))))
        ));
    }

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Account {
        #[serde(alias = "cents")]
        balance: u64,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        is_closed: bool,
        #[serde(skip_deserializing)]
        computed: u64,
    }

    #[derive(Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        account: Account,
    }

    fn dropped_by<T: Serialize + DeserializeOwned>(stored: &serde_json::Value) -> Vec<String> {
        let stored = rmp_serde::to_vec(stored).unwrap();
        let (value, seen) = watched::read::<T>(&stored).unwrap();
        Vec::from_iter(dropped(&stored, &value, seen))
    }

    #[test]
    fn only_a_field_whose_values_are_lost_counts_as_dropped() {
        let kept = json!({"ann": {"cents": 5, "is_closed": false, "computed": 0}});
        assert_eq!(dropped_by::<HashMap<String, Account>>(&kept), [""; 0]);
        assert_eq!(dropped_by::<HashMap<String, Flat>>(&kept), [""; 0]);
        let computed = json!({"cents": 5, "computed": 7});
        assert_eq!(dropped_by::<Account>(&computed), [""; 0]);

        let renamed = json!({"ann": {"money": 5}});
        assert_eq!(
            dropped_by::<HashMap<String, Account>>(&renamed),
            [r#"the field "money""#]
        );
        assert_eq!(dropped_by::<HashMap<String, Flat>>(&renamed).len(), 1);
    }
}
