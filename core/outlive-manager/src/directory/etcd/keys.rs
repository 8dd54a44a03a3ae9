//! The keys below a site's prefix, and their values: JSON, so that `etcdctl` shows them.
//! `docs/internals/media-format.md` lists them.

use std::collections::BTreeSet;

use outlive_layout::catalog::{
    AccessList, Catalog as State, CatalogError, CertificateSpan, Directory, Extent, IdentityEntry, Record,
    UnitEntry,
};
use outlive_layout::{MemberRole, RegionId, UnitId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::cluster::{EtcdError, Values};
use crate::site::store::Listing;

/// The active manager.
pub(super) const SEAT: &str = "manager";
/// The version of all keys, the list of units, and the revision of list and identities.
pub(super) const UNITS: &str = "units";
/// The units whose regions all have a key.
pub(super) const LISTED: &str = "listed";
const IDENTITIES: &str = "identities/";
const REGIONS: &str = "regions/";
const FORMAT: u32 = 1;

/// A key with its new value; `None` deletes it.
pub(super) type Edit = (String, Option<Vec<u8>>);

#[derive(Deserialize, Serialize)]
struct Holder {
    name: String,
    /// Tells two starts of one manager apart.
    instance: Hex<UnitId>,
}

#[derive(Deserialize)]
struct Version {
    format: u32,
}

#[derive(Deserialize, Serialize)]
struct Units {
    format: u32,
    revision: u64,
    units: Vec<Unit>,
}

#[derive(Deserialize, Serialize)]
struct Unit {
    id: Hex<UnitId>,
    address: String,
    host: String,
    witness: bool,
    draining: bool,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    zone: String,
}

#[derive(Deserialize, Serialize)]
struct Identity {
    administrator: bool,
    revoked: bool,
    serials: Vec<Hex<Vec<u8>>>,
    issued_unix_ms: u64,
    expires_unix_ms: u64,
    /// Serial number, start and end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    spans: Vec<(Hex<Vec<u8>>, u64, u64)>,
}

#[derive(Deserialize, Serialize)]
struct Region {
    id: Hex<[u8; 16]>,
    copies: Vec<Hex<UnitId>>,
    witnesses: Vec<Hex<UnitId>>,
    owners: Vec<String>,
    readers: Vec<String>,
}

pub(super) fn holder(name: &str) -> Vec<u8> {
    let instance = Hex(uuid::Uuid::new_v4().into_bytes());
    let name = name.to_owned();
    encode(&Holder { name, instance })
}

pub(super) fn name_of_holder(value: &[u8]) -> String {
    decode(SEAT, value).map_or_else(|_| "its name is unknown".to_owned(), |holder: Holder| holder.name)
}

/// The value of [`UNITS`].
pub(super) fn directory(value: &[u8]) -> Result<Directory, EtcdError> {
    let Version { format } = decode(UNITS, value)?;
    if format != FORMAT {
        return Err(EtcdError::Invalid(format!(
            "the directory in etcd has format {format}, and this build reads format {FORMAT}: upgrade this manager"
        )));
    }
    let Units { revision, units, .. } = decode(UNITS, value)?;
    let entry = |unit: Unit| UnitEntry {
        unit: unit.id.0,
        address: unit.address,
        host: unit.host,
        witness: unit.witness,
        draining: unit.draining,
        zone: unit.zone,
        manager: String::new(),
    };
    let units = units.into_iter().map(entry).collect();
    Ok(Directory { revision, units })
}

/// The units and identities in `values`, checked by the rules of a catalog.
pub(super) fn roster(values: &Values) -> Result<State, EtcdError> {
    let mut records = Vec::new();
    if let Some(value) = values.get(UNITS) {
        let directory = directory(value)?;
        records.push(Record::DirectorySet { directory });
    }
    for (name, value) in below(values, IDENTITIES) {
        let stored: Identity = decode(&format!("{IDENTITIES}{name}"), value)?;
        let span = |(Hex(serial), from_ms, until_ms)| CertificateSpan {
            serial,
            from_ms,
            until_ms,
        };
        let identity = IdentityEntry {
            name: name.to_owned(),
            administrator: stored.administrator,
            revoked: stored.revoked,
            serials: stored.serials.into_iter().map(|serial| serial.0).collect(),
            issued_ms: stored.issued_unix_ms,
            expires_ms: stored.expires_unix_ms,
            spans: stored.spans.into_iter().map(span).collect(),
        };
        records.push(Record::IdentitySet { identity });
    }
    state_of(records).map_err(|error| damaged("a key", &error))
}

/// A catalog without space for regions.
pub(super) fn state_of(records: impl IntoIterator<Item = Record>) -> Result<State, CatalogError> {
    let mut state = State::new(Extent { start: 0, len: 0 });
    records.into_iter().try_for_each(|record| state.apply(&record))?;
    Ok(state)
}

/// The edits after which `values` has these units and identities. The revision comes last, so that
/// a part of them does not count as the newest copy.
pub(super) fn roster_edits(values: &Values, roster: &State) -> Vec<Edit> {
    let gone = below(values, IDENTITIES).filter(|(name, _)| roster.identity(name).is_none());
    let gone = gone.map(|(name, _)| (format!("{IDENTITIES}{name}"), None));
    let identity = |entry: &IdentityEntry| {
        let span = |it: &CertificateSpan| (Hex(it.serial.clone()), it.from_ms, it.until_ms);
        let stored = Identity {
            administrator: entry.administrator,
            revoked: entry.revoked,
            serials: entry.serials.iter().cloned().map(Hex).collect(),
            issued_unix_ms: entry.issued_ms,
            expires_unix_ms: entry.expires_ms,
            spans: entry.spans.iter().map(span).collect(),
        };
        (format!("{IDENTITIES}{}", entry.name), Some(encode(&stored)))
    };
    let unit = |entry: &UnitEntry| Unit {
        id: Hex(entry.unit),
        address: entry.address.clone(),
        host: entry.host.clone(),
        witness: entry.witness,
        draining: entry.draining,
        zone: entry.zone.clone(),
    };
    let units = roster.directory().map(|directory| Units {
        format: FORMAT,
        revision: directory.revision,
        units: directory.units.iter().map(unit).collect(),
    });
    let units = units.map(|units| (UNITS.to_owned(), Some(encode(&units))));
    gone.chain(roster.identities().map(identity))
        .chain(units)
        .collect()
}

/// Whether an edit changes the units or identities.
pub(super) fn is_of_roster((key, _): &Edit) -> bool {
    key == UNITS || key.starts_with(IDENTITIES)
}

/// The names of all listed regions.
pub(super) fn region_names(values: &Values) -> impl Iterator<Item = &str> {
    below(values, REGIONS).map(|(name, _)| name)
}

pub(super) fn listing(values: &Values, name: &str) -> Result<Option<Listing>, EtcdError> {
    let key = format!("{REGIONS}{name}");
    let Some(value) = values.get(&key) else {
        return Ok(None);
    };
    let stored: Region = decode(&key, value)?;
    let copies = stored.copies.iter().map(|unit| (unit.0, MemberRole::Mirror));
    let witnesses = stored.witnesses.iter().map(|unit| (unit.0, MemberRole::Witness));
    Ok(Some(Listing {
        region: RegionId(stored.id.0),
        units: copies.chain(witnesses).collect(),
        access: AccessList::new(stored.owners, stored.readers).map_err(|error| damaged(&key, &error))?,
    }))
}

pub(super) fn listing_edit(name: &str, listing: Option<&Listing>) -> Edit {
    let stored = listing.map(|listing| {
        let units = |wanted| {
            let units = listing.units.iter().filter(|(_, role)| **role == wanted);
            units.map(|(unit, _)| Hex(*unit)).collect()
        };
        encode(&Region {
            id: Hex(listing.region.0),
            copies: units(MemberRole::Mirror),
            witnesses: units(MemberRole::Witness),
            owners: listing.access.owners().map(str::to_owned).collect(),
            readers: listing.access.readers().map(str::to_owned).collect(),
        })
    });
    (format!("{REGIONS}{name}"), stored)
}

/// The value of [`LISTED`]. A damaged one names no unit, which is always safe.
pub(super) fn listed_units(values: &Values) -> BTreeSet<UnitId> {
    let stored = values.get(LISTED).and_then(|value| decode(LISTED, value).ok());
    let units: Vec<Hex<UnitId>> = stored.unwrap_or_default();
    units.into_iter().map(|unit| unit.0).collect()
}

pub(super) fn listed_units_edit(units: impl Iterator<Item = UnitId>) -> Edit {
    let units: Vec<_> = units.map(Hex).collect();
    (LISTED.to_owned(), Some(encode(&units)))
}

/// The keys that begin with `start`, without it.
fn below<'a>(values: &'a Values, start: &'static str) -> impl Iterator<Item = (&'a str, &'a [u8])> {
    let from = values.range(start.to_owned()..);
    from.map_while(move |(key, value)| Some((key.strip_prefix(start)?, &value[..])))
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("texts, numbers and lists")
}

fn decode<T: DeserializeOwned>(key: &str, value: &[u8]) -> Result<T, EtcdError> {
    serde_json::from_slice(value).map_err(|error| damaged(key, &error))
}

fn damaged(key: &str, error: &dyn std::error::Error) -> EtcdError {
    EtcdError::Invalid(format!(
        "{key} below this site's prefix in etcd is not Outlive's ({error}): choose another prefix, or delete its \
         keys, which the manager then writes again"
    ))
}

/// Bytes as hexadecimal digits.
struct Hex<T>(T);

impl<T: AsRef<[u8]>> Serialize for Hex<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&hex::encode(self.0.as_ref()))
    }
}

impl<'de, T: TryFrom<Vec<u8>>> Deserialize<'de> for Hex<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let value = hex::decode(&text).ok().and_then(|bytes| T::try_from(bytes).ok());
        value
            .map(Hex)
            .ok_or_else(|| serde::de::Error::custom("no hexadecimal id"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What format 1 looks like. Every later build must read it.
    fn stored() -> Values {
        let unit = "01".repeat(16);
        let values = [
            (
                UNITS,
                format!(
                    r#"{{"format":1,"revision":7,"units":[{{"id":"{unit}","address":"a:1","host":"h","witness":false,"draining":true}}]}}"#
                ),
            ),
            (
                "identities/team/alice",
                r#"{"administrator":true,"revoked":false,"serials":["0aff"],"issued_unix_ms":1,"expires_unix_ms":2}"#
                    .to_owned(),
            ),
            (
                "regions/r",
                format!(r#"{{"id":"{unit}","copies":["{unit}"],"witnesses":[],"owners":["o"],"readers":["r"]}}"#),
            ),
            (LISTED, format!(r#"["{unit}"]"#)),
        ];
        values
            .map(|(key, value)| (key.to_owned(), value.into_bytes()))
            .into()
    }

    #[test]
    fn format_1_is_read_and_written() {
        let values = stored();
        let roster = roster(&values).unwrap();
        assert_eq!(roster.identity("team/alice").unwrap().serials, [[0x0a, 0xff]]);
        assert_eq!(roster.directory().unwrap().revision, 7);
        let mut edits = roster_edits(&values, &roster);
        assert_eq!(edits.last().unwrap().0, UNITS);
        edits.push(listing_edit("r", listing(&values, "r").unwrap().as_ref()));
        edits.push(listed_units_edit(listed_units(&values).into_iter()));
        let written = edits.into_iter().map(|(key, value)| (key, value.unwrap()));
        assert_eq!(written.collect::<Values>(), values);
    }

    #[test]
    fn a_later_format_and_foreign_values_are_refused_by_name() {
        for (key, value, told) in [
            (UNITS, r#"{"format":2}"#, "has format 2"),
            (UNITS, "hello", "units below this site's prefix"),
            ("identities/x", r#"{"serials":["é"]}"#, "identities/x below"),
        ] {
            let mut values = stored();
            values.insert(key.to_owned(), value.into());
            let Err(EtcdError::Invalid(why)) = roster(&values) else {
                panic!("{value} is read");
            };
            assert!(why.contains(told), "{why}");
        }
    }
}
