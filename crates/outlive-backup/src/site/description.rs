//! The stored description of a site. It is JSON, so that a new fact needs no new version; the frame
//! around it has the magic, the version and the checksum.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::format::purpose::{Copies, Purpose};
use crate::{Catalog, Contents, Error, Result};

/// Nothing in it changes by itself, because each change is stored.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Description {
    pub(super) regions: BTreeMap<String, Settings>,
    pub(super) identities: Vec<Identity>,
    /// Only in an encrypted backup.
    pub(super) deputy: Option<Deputy>,
    pub(super) has_own_authority: bool,
    pub(super) max_backup_age_s: u64,
}

/// A region, apart from its data.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Settings {
    pub(super) id: [u8; 16],
    pub(super) is_raw: bool,
    pub(super) size: u64,
    pub(super) slots: u32,
    pub(super) layout: Layout,
    /// 0 for a single copy that nobody has asked for.
    pub(super) copies: u32,
    /// 0 if the backup does not record the copies.
    pub(super) min_copies: u32,
    pub(super) owners: Vec<String>,
    pub(super) readers: Vec<String>,
    pub(super) purpose: Purpose,
}

/// What only the region itself knows. It counts for one that is empty, and so has no stored state.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Layout {
    pub(super) max_snapshot: u64,
    pub(super) raw_bytes: u64,
    pub(super) keep_for_s: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) name: String,
    pub(super) administrator: bool,
    pub(super) revoked: bool,
    pub(super) serials: Vec<Vec<u8>>,
    pub(super) issued_ms: u64,
    pub(super) expires_ms: u64,
}

/// What [links](outlive_identity::Predecessors) a restored site to this one, in PEM.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Deputy {
    /// The site's predecessors and authorities.
    pub(super) inherited: String,
    pub(super) certificate: String,
    pub(super) key: String,
}

impl Description {
    /// The description at a time, or else the newest one. For a time that has none, the nearest.
    pub(super) fn at(contents: &Contents, at_ms: Option<u64>) -> Result<Self> {
        let Some(known) = contents.described() else {
            // The backup of one region has only its purpose and its copies.
            let Copies { copies, min_copies } = contents.copies().unwrap_or_default();
            let only = contents.catalogs().zip(contents.purpose());
            let only = only.map(|(catalog, purpose)| {
                (
                    catalog.name().to_owned(),
                    Settings {
                        copies,
                        min_copies,
                        purpose,
                        ..Settings::default()
                    },
                )
            });
            return Ok(Self {
                regions: only.collect(),
                ..Self::default()
            });
        };
        let bytes = contents.description(at_ms.map(|at_ms| at_ms.max(known.from_ms).min(known.until_ms)));
        let bytes = bytes.map_err(|error| match error {
Error::Damaged(what) => Error::Damaged(format!("{what}; it has only settings and identities, so the regions that `outlive backup verify` lists can be restored by name")),
error => error,
})?;
        Self::decode(&bytes)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self> {
        // The parser's message may quote the key.
        serde_json::from_slice(bytes)
            .map_err(|_| Error::Damaged("the site's description cannot be understood".to_owned()))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are texts")
    }
}

impl Contents {
    /// A region that held data at this time, and whose backup lacks that state. The site cannot be
    /// restored then, because its regions would be of different moments. One that was removed
    /// before the next look at the site counts with its last state.
    ///
    /// # Errors
    /// [`Error::Damaged`]; errors of the store.
    pub fn region_lacking(&self, at_ms: u64) -> Result<Option<String>> {
        let lacks = |catalog: Catalog| match catalog.span_at(at_ms) {
            Err(Error::NoSuchTime { after_ms, .. }) => after_ms.is_some() || catalog.removed_ms().is_none(),
            // The restore of that region reports any other failure.
            _ => false,
        };
        let mut names = Description::at(self, Some(at_ms))?.regions.into_keys();
        Ok(names.find(|name| !self.was_empty(name, Some(at_ms)) && self.region(name).is_ok_and(lacks)))
    }

    /// Checks that the site had no raw region when it was last described.
    ///
    /// # Errors
    /// [`Error::Raw`], [`Error::Damaged`]; errors of the store.
    pub fn verify_completeness(&self) -> Result<()> {
        let regions = self.last_regions()?.into_iter();
        Error::if_any_raw(regions.filter_map(|(name, is_raw)| is_raw.then_some(name)))
    }

    /// The names of the regions that the site had last, each with whether it is raw.
    ///
    /// # Errors
    /// [`Error::Damaged`]; errors of the store.
    pub fn last_regions(&self) -> Result<BTreeMap<String, bool>> {
        let regions = Description::at(self, None)?.regions.into_iter();
        Ok(regions.map(|(name, region)| (name, region.is_raw)).collect())
    }
}
