//! Finds what a snapshot has lost when other code has loaded it and written it again.
//!
//! In JSON and MessagePack, it counts how often each name of a field occurs. So fields may be
//! added, reordered or moved. A renamed field cannot be told from a lost one.

use std::collections::{BTreeSet, HashMap};
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

/// Bounds on the names in a warning, which has to fit into a member's report.
const NAMES: usize = 5;
const NAME_BYTES: usize = 40;
/// Bounds the stack, as `serde_json` does.
const DEPTH: usize = 128;

/// A snapshot is neither JSON nor MessagePack.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Opaque;

/// Describes what `loaded` has and `rewritten` lacks.
pub(crate) fn lost(loaded: &[u8], rewritten: &[u8]) -> Result<Option<String>, Opaque> {
    let mut census = Census::default();
    census.walk(rewritten)?;
    let kept_values = std::mem::take(&mut census.values);
    census.is_comparing = true;
    census.walk(loaded)?;
    let names = Vec::from_iter(census.lost);
    Ok(match &names[..] {
        [] => (census.values > kept_values).then(|| "values without names".to_owned()),
        [name] => Some(format!("the field {name}")),
        _ if names.len() < NAMES => Some(format!("the fields {}", names.join(", "))),
        _ => Some(format!("fields such as {}", names.join(", "))),
    })
}

#[derive(Default)]
struct Census {
    /// The occurrences of each name, by its checksum.
    names: HashMap<u32, u32>,
    /// Numbers, strings and the like, without the keys of maps.
    values: u64,
    /// Each name now uses up an occurrence.
    is_comparing: bool,
    lost: BTreeSet<String>,
}

impl Census {
    fn walk(&mut self, mut bytes: &[u8]) -> Result<(), Opaque> {
        let is_whole = if let [b'{' | b'[', ..] = bytes {
            let mut json = serde_json::Deserializer::from_slice(bytes);
            Walk::value(self).deserialize(&mut json).is_ok() && json.end().is_ok()
        } else {
            let mut packed = rmp_serde::Deserializer::new(&mut bytes);
            packed.set_max_depth(DEPTH);
            Walk::value(self).deserialize(&mut packed).is_ok() && packed.get_ref().is_empty()
        };
        is_whole.then_some(()).ok_or(Opaque)
    }

    /// Returns whether the field is lost.
    fn count(&mut self, name: &str) -> bool {
        let count = self.names.entry(crc32c::crc32c(name.as_bytes())).or_default();
        let left = count.checked_add_signed(if self.is_comparing { -1 } else { 1 });
        *count = left.unwrap_or(0);
        if left.is_none() && self.lost.len() < NAMES {
            self.lost
                .insert(format!("{:?}", &name[..name.floor_char_boundary(NAME_BYTES)]));
        }
        left.is_none()
    }
}

/// Visits a key or a value. Yields whether it is the name of a lost field.
struct Walk<'a> {
    census: &'a mut Census,
    is_key: bool,
}

impl<'a> Walk<'a> {
    fn key(census: &'a mut Census) -> Self {
        Self { census, is_key: true }
    }

    fn value(census: &'a mut Census) -> Self {
        Self {
            census,
            is_key: false,
        }
    }

    fn leaf<E>(self) -> Result<bool, E> {
        self.census.values += u64::from(!self.is_key);
        Ok(false)
    }
}

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<bool, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Walk<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<bool, A::Error> {
        while let Some(is_lost) = map.next_key_seed(Walk::key(self.census))? {
            if is_lost {
                // The keys inside it may be users' data, which no warning should show.
                map.next_value::<IgnoredAny>()?;
            } else {
                map.next_value_seed(Walk::value(self.census))?;
            }
        }
        Ok(false)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<bool, A::Error> {
        while elements.next_element_seed(Walk::value(self.census))?.is_some() {}
        Ok(false)
    }

    fn visit_str<E>(self, text: &str) -> Result<bool, E> {
        if self.is_key {
            Ok(self.census.count(text))
        } else {
            self.leaf()
        }
    }

    fn visit_unit<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_bool<E>(self, _: bool) -> Result<bool, E> {
        self.leaf()
    }

    fn visit_i64<E>(self, _: i64) -> Result<bool, E> {
        self.leaf()
    }

    fn visit_u64<E>(self, _: u64) -> Result<bool, E> {
        self.leaf()
    }

    fn visit_f64<E>(self, _: f64) -> Result<bool, E> {
        self.leaf()
    }

    fn visit_bytes<E>(self, _: &[u8]) -> Result<bool, E> {
        self.leaf()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_what_is_missing_counts() {
        let loaded = json!({"note": "", "orders": [{"n": 1, "note": "x"}], "fees": {"ann": [1, 2.5]}});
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
            (with("orders", json!([{"n": 1}])), Some(r#"the field "note""#)),
            (with("fees", json!({"ann": [1]})), Some("values without names")),
            (json!({"note": ""}), Some(r#"the fields "fees", "orders""#)),
        ] {
            for encode in encodings {
                assert_eq!(
                    lost(&encode(&loaded), &encode(&rewritten)),
                    Ok(expected.map(str::to_owned))
                );
            }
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
            assert_eq!(lost(bytes, b"{}"), Err(Opaque));
        }
    }
}
