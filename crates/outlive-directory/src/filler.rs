//! Names the host whose program runs while it [fills](crate::recorder) an empty region.
//!
//! Only that host has the program's writes. So until the region has its first snapshot, it holds a
//! note that keeps every other host from filling it.

use outlive::{Backup, Error, Primary, Set};
use serde::{Deserialize, Serialize};

use crate::change::{note_in, note_set};
use crate::error::RunError;

/// A host, as that note names it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filler {
    /// Its name.
    pub host: String,
    /// Tells hosts of the same name, and their directories, apart.
    pub id: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Note {
    Filling(Filler),
}

impl Filler {
    /// The host that has begun to fill this region, and has not finished.
    pub fn of(region: &mut Backup) -> Result<Option<Self>, Error> {
        if !region.snapshots()?.is_empty() {
            return Ok(None);
        }
        Ok(region.read_all()?.updates.last().and_then(Self::named_in))
    }

    pub(crate) fn named_in(set: &Set) -> Option<Self> {
        let Note::Filling(filler) = serde_json::from_slice(note_in(&set.bytes)?).ok()?;
        Some(filler)
    }

    pub(crate) fn announce(&self, primary: &Primary) -> Result<(), Error> {
        let note = serde_json::to_vec(&Note::Filling(self.clone())).unwrap_or_default();
        primary.append(note_set(&note))?.wait().map(drop)
    }
}

impl From<Filler> for RunError {
    fn from(filler: Filler) -> Self {
        Self::Filling { host: filler.host }
    }
}
