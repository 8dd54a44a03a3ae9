//! The names of regions that other units hold. With them a manager knows that a name is free
//! although it has not reached every unit.

use std::collections::BTreeSet;

use super::{CatalogError, Directory, MAX_NAME_BYTES, valid_name};
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::view::UnitId;

/// Length of the shortest entry, in bytes.
const LEAST_ENTRY: usize = 16 + 2;

/// Names that other units may hold. A superfluous entry only delays a creation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NameList {
    names: BTreeSet<(UnitId, String)>,
    /// The sum of [`entry_bytes`](Self::entry_bytes).
    bytes: u64,
    complete_at: u64,
}

impl NameList {
    /// Each name with the unit that may hold it.
    pub fn names(&self) -> &BTreeSet<(UnitId, String)> {
        &self.names
    }

    /// The revision of the [`Directory`] for whose units the list was made complete; 0 if it was
    /// not. Names that came later are in the lists of most units.
    pub fn complete_at(&self) -> u64 {
        self.complete_at
    }

    /// Bytes that the entries take in a snapshot.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Bytes that one entry takes in a snapshot.
    pub fn entry_bytes(name: &str) -> u64 {
        (LEAST_ENTRY + name.len()) as u64
    }

    pub(super) fn change(&mut self, unit: UnitId, name: &str, listed: bool) -> Result<(), CatalogError> {
        let entry = (unit, name.to_owned());
        if !valid_name(name) {
            return Err(CatalogError::Name { name: entry.1 });
        }
        match listed {
            true if self.names.insert(entry.clone()) => self.bytes += Self::entry_bytes(name),
            false if self.names.remove(&entry) => self.bytes -= Self::entry_bytes(name),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn set_complete_at(&mut self, revision: u64) {
        self.complete_at = revision;
    }

    /// The list stays complete over the very next revision, if that has the same units. Majorities
    /// of a different set of units need not overlap with the earlier ones.
    pub(super) fn follow(&mut self, before: &Directory, after: &Directory) {
        let units = |of: &Directory| of.units.iter().map(|unit| unit.unit).collect::<BTreeSet<_>>();
        let is_next = before.revision == self.complete_at && after.revision - 1 == before.revision;
        if is_next && units(before) == units(after) {
            self.complete_at = after.revision;
        }
    }

    pub(super) fn encode(&self, to: &mut Encoder) {
        to.u64(self.complete_at).count(self.names.len());
        for (unit, name) in &self.names {
            to.bytes(unit).text(name);
        }
    }

    pub(super) fn decode(from: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        let mut list = Self::default();
        list.set_complete_at(from.u64("revision")?);
        for _ in 0..from.count(LEAST_ENTRY, "listed names")? {
            let (unit, name) = (from.array("unit")?, from.text(MAX_NAME_BYTES, "name")?);
            let listed = list.change(unit, &name, true);
            listed.map_err(|_| DecodeError::Invalid("listed name"))?;
        }
        Ok(list)
    }
}
