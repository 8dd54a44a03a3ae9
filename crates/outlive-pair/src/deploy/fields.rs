//! Finds what a snapshot has lost when other code has loaded it and written it again.
//!
//! In JSON and MessagePack, it counts how often each name of a field occurs. So fields may be
//! added, reordered or moved. A renamed field cannot be told from a lost one. A name that has
//! become rarer is reported for those places in which it has.
//!
//! Both formats write a record like a map, whose keys may be users' data that no warning must
//! show. So a lost key is named only among keys that the service's initial state has too.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::structure::Format;

/// Bounds on the names in a warning, which has to fit into a member's report.
pub(super) const NAMES: usize = 5;
const NAME_BYTES: usize = 40;

/// A snapshot is neither JSON nor MessagePack.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Opaque;

/// The keys in the snapshot of the initial state. They come from the code, and not from requests.
#[derive(Debug, Default)]
pub(crate) struct Declared(HashSet<Key>);

/// The checksum of a key.
type Key = u32;
/// The nearest declared field around a key, if there is one.
type Place = Option<Key>;

impl Declared {
    pub(crate) fn by(initial: &[u8]) -> Self {
        let none = Self::default();
        let mut census = Census::new(&none);
        match census.walk(initial) {
            Ok(_) => Self(census.keys.into_keys().map(|(_, key)| key).collect()),
            Err(Opaque) => Self::default(),
        }
    }

    pub(crate) fn checksum(&self) -> u32 {
        self.0.iter().fold(0, |sum, key| sum.wrapping_add(*key))
    }
}

/// Describes what `loaded` has and `rewritten` lacks.
pub(crate) fn lost(loaded: &[u8], rewritten: &[u8], declared: &Declared) -> Result<Option<String>, Opaque> {
    let (mut before, mut after) = (Census::new(declared), Census::new(declared));
    after.walk(rewritten)?;
    before.walk(loaded)?;
    let rarer = after.rarer_than(&before);
    if rarer.is_empty() {
        return Ok((before.values > after.values).then(|| "values without names".to_owned()));
    }
    after.rarer = Some(rarer);
    if after.walk(loaded)? {
        after.report("entries".to_owned());
    }
    Ok(listed(after.lost))
}

/// Whether `rewritten` lacks both a name and a value that `loaded` has. An alias keeps the values.
/// Those that `skip_serializing_if` usually leaves out do not count: nil, false, zero and `""`.
pub(crate) fn loses_values(loaded: &[u8], rewritten: &[u8]) -> bool {
    let declared = Declared::default();
    let [before, after] = [loaded, rewritten].map(|bytes| {
        let mut census = Census::new(&declared);
        census.occurrences = Some(HashMap::new());
        census.walk(bytes).map(|_| census)
    });
    let (Ok(before), Ok(after)) = (before, after) else {
        return false;
    };
    let left = |value| after.occurrences.as_ref().and_then(|it| it.get(value));
    let mut values = before.occurrences.iter().flatten();
    !after.rarer_than(&before).is_empty() && values.any(|(value, count)| left(value) < Some(count))
}

/// Names the first few losses in a sentence.
pub(super) fn listed(lost: BTreeSet<String>) -> Option<String> {
    let mut parts = Vec::from_iter(lost.into_iter().take(NAMES + 1));
    if parts.len() > NAMES {
        parts[NAMES] = "more".to_owned();
    }
    match &parts[..] {
        [] => None,
        [only] => Some(only.clone()),
        [first @ .., last] => Some(format!("{} and {last}", first.join(", "))),
    }
}

struct Census<'a> {
    declared: &'a Declared,
    /// The occurrences of each key in each place.
    keys: HashMap<(Place, Key), u32>,
    /// Numbers, strings and the like, without the keys of maps.
    values: u64,
    /// How often each of those occurs, by its checksum, if that is wanted.
    occurrences: Option<HashMap<u32, u32>>,
    /// Set for the walk that names the losses, in which each of these keys uses up an occurrence.
    rarer: Option<HashSet<Key>>,
    lost: BTreeSet<String>,
    /// The last key that was a text, cut to [`NAME_BYTES`].
    key: String,
    /// That key, if it is declared.
    field: Place,
}

impl<'a> Census<'a> {
    fn new(declared: &'a Declared) -> Self {
        Self {
            declared,
            keys: HashMap::new(),
            values: 0,
            occurrences: None,
            rarer: None,
            lost: BTreeSet::new(),
            key: String::new(),
            field: None,
        }
    }

    /// Returns whether something is lost that has no name.
    fn walk(&mut self, bytes: &[u8]) -> Result<bool, Opaque> {
        let format = match serde_json::from_slice(bytes) {
            Ok(IgnoredAny) => Format::Json,
            Err(_) => Format::MessagePack,
        };
        format.walk(bytes, Walk::value(self, None)).ok_or(Opaque)
    }

    fn rarer_than(&self, before: &Self) -> HashSet<Key> {
        let mut changes = HashMap::<Key, i64>::new();
        for (census, sign) in [(before, -1), (self, 1)] {
            for ((_, key), count) in &census.keys {
                *changes.entry(*key).or_default() += sign * i64::from(*count);
            }
        }
        changes.retain(|_, change| *change < 0);
        changes.into_keys().collect()
    }

    /// Returns whether the key is lost.
    fn count(&mut self, place: Place, text: &str) -> bool {
        let key = crc32c::crc32c(text.as_bytes());
        text[..text.floor_char_boundary(NAME_BYTES)].clone_into(&mut self.key);
        self.field = self.declared.0.get(&key).copied();
        let change = match &self.rarer {
            None => 1,
            Some(rarer) if rarer.contains(&key) => -1,
            Some(_) => return false,
        };
        let count = self.keys.entry((place, key)).or_default();
        let left = count.checked_add_signed(change);
        *count = left.unwrap_or(0);
        left.is_none()
    }

    fn report(&mut self, loss: String) {
        if self.lost.len() <= NAMES {
            self.lost.insert(loss);
        }
    }
}

/// Visits a key or a value. Yields whether that key is lost, or whether that value has lost
/// something that is not reported yet.
struct Walk<'a, 'b> {
    census: &'a mut Census<'b>,
    place: Place,
    is_key: bool,
}

impl<'a, 'b> Walk<'a, 'b> {
    fn key(census: &'a mut Census<'b>, place: Place) -> Self {
        census.field = None;
        Self {
            census,
            place,
            is_key: true,
        }
    }

    fn value(census: &'a mut Census<'b>, place: Place) -> Self {
        Self {
            census,
            place,
            is_key: false,
        }
    }

    fn leaf<E>(self, bytes: &[u8]) -> Result<bool, E> {
        self.census.values += u64::from(!self.is_key);
        if let Some(occurrences) = &mut self.census.occurrences
            && bytes.iter().any(|byte| *byte != 0)
        {
            *occurrences.entry(crc32c::crc32c(bytes)).or_default() += 1;
        }
        Ok(false)
    }
}

impl<'de> DeserializeSeed<'de> for Walk<'_, '_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<bool, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Walk<'_, '_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<bool, A::Error> {
        let Self { census, place, .. } = self;
        let (mut lost_keys, mut is_record, mut has_unnamed_loss) = (Vec::new(), None, false);
        while let Some(is_lost) = map.next_key_seed(Walk::key(census, place))? {
            if is_lost {
                lost_keys.extend((lost_keys.len() <= NAMES).then(|| census.key.clone()));
                map.next_value::<IgnoredAny>()?;
                continue;
            }
            *is_record.get_or_insert(true) &= census.field.is_some();
            let (field, inner) = (census.field.map(|_| census.key.clone()), census.field.or(place));
            match (map.next_value_seed(Walk::value(census, inner))?, field) {
                (true, Some(field)) => census.report(format!("a part of the field {field:?}")),
                (has_loss, _) => has_unnamed_loss |= has_loss,
            }
        }
        if is_record == Some(true) {
            for key in lost_keys.drain(..) {
                census.report(format!("the field {key:?}"));
            }
        }
        Ok(has_unnamed_loss || !lost_keys.is_empty())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<bool, A::Error> {
        let mut has_unnamed_loss = false;
        while let Some(has_loss) = elements.next_element_seed(Walk::value(self.census, self.place))? {
            has_unnamed_loss |= has_loss;
        }
        Ok(has_unnamed_loss)
    }

    fn visit_str<E>(self, text: &str) -> Result<bool, E> {
        if self.is_key {
            Ok(self.census.count(self.place, text))
        } else {
            self.leaf(text.as_bytes())
        }
    }

    fn visit_unit<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<bool, E> {
        self.leaf(&[flag.into()])
    }

    fn visit_i64<E>(self, number: i64) -> Result<bool, E> {
        self.leaf(&number.to_le_bytes())
    }

    fn visit_u64<E>(self, number: u64) -> Result<bool, E> {
        self.leaf(&number.to_le_bytes())
    }

    fn visit_f64<E>(self, number: f64) -> Result<bool, E> {
        self.leaf(&number.to_le_bytes())
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<bool, E> {
        self.leaf(bytes)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_what_is_missing_counts() {
        let loaded = json!({"note": "", "orders": [{"n": 1, "note": "x"}], "fees": {"ann": [1, 2.5]}});
        let initial = json!({"note": "", "orders": [], "fees": {}});
        let with = |key: &str, value| {
            let mut changed = loaded.clone();
            changed[key] = value;
            changed
        };
        let encodings: [fn(&Value) -> Vec<u8>; 2] = [
            |value| value.to_string().into_bytes(),
            |value| rmp_serde::to_vec(value).expect("any value"),
        ];
        for (rewritten, expected) in [
            (with("added", json!(null)), None),
            (json!({"version": 2, "state": loaded}), None),
            (
                with("orders", json!([{"n": 1}])),
                Some(r#"a part of the field "orders""#),
            ),
            (with("fees", json!({})), Some(r#"a part of the field "fees""#)),
            (json!({}), Some("entries")),
            (with("fees", json!({"ann": [1]})), Some("values without names")),
            (
                json!({"note": ""}),
                Some(r#"the field "fees" and the field "orders""#),
            ),
        ] {
            for encode in encodings {
                assert_eq!(
                    lost(
                        &encode(&loaded),
                        &encode(&rewritten),
                        &Declared::by(&encode(&initial))
                    ),
                    Ok(expected.map(str::to_owned))
                );
            }
        }
    }

    #[test]
    fn a_loss_is_named_in_the_field_that_has_it() {
        let declared = Declared::by(br#"{"orders":[],"refunds":[]}"#);
        let state = |orders: &str, refunds: &str| format!(r#"{{"orders":[{orders}],"refunds":[{refunds}]}}"#);
        let (whole, short) = (r#"{"n":1,"note":""}"#, r#"{"n":1}"#);
        for (rewritten, expected) in [
            (state(short, whole), Some(r#"a part of the field "orders""#)),
            (state(whole, short), Some(r#"a part of the field "refunds""#)),
            (state("", &format!("{whole},{whole}")), None),
        ] {
            let found = lost(state(whole, whole).as_bytes(), rewritten.as_bytes(), &declared);
            assert_eq!(found, Ok(expected.map(str::to_owned)));
        }
    }

    #[test]
    fn the_keys_of_a_users_map_are_not_named() {
        let (loaded, rewritten) = (
            br#"{"bank":0,"a@x":{"b@x":1},"c@x":2}"#,
            br#"{"bank":0,"a@x":{}}"#,
        );
        for initial in ["{}", r#"{"bank":0}"#] {
            let found = lost(loaded, rewritten, &Declared::by(initial.as_bytes()));
            assert_eq!(found, Ok(Some("entries".to_owned())));
        }
    }

    #[test]
    fn other_bytes_are_opaque() {
        for bytes in [
            &b""[..],
            b"10 2",
            b"{} x",
            b"\x80\x04K\x01.",
            b"\xdb\xff\xff\xff\xff",
            &[b'['; 9999],
            &[0x91; 9999],
        ] {
            assert_eq!(lost(bytes, b"{}", &Declared::default()), Err(Opaque));
        }
    }
}
