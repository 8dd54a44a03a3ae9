//! What a member remembers of its region across restarts: a small, readable file.
//!
//! Without this file, a member that starts would use any region that the unit has, or create one,
//! even if the unit lost its medium or another unit answers. The file holds no state of the pair.
//! A member does not start beside one that it cannot read, because that may name another region.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use outlive::status::RegionId;
use outlive_identity::durable::{self, Mode};
use serde::{Deserialize, Serialize};

use super::StartError;

/// Version of the file format.
const VERSION: u32 = 1;

/// Size limit when the file is read. It normally has some hundred bytes.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// A region that this member, or an earlier one with the same file, belonged to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Belonging {
    version: u32,
    pair: String,
    /// The region's id, in hexadecimal digits.
    region: String,
    /// The unit's id, if it was known.
    #[serde(default)]
    pub(super) unit: String,
    /// The highest generation of the region that was seen.
    pub(super) generation: u64,
    /// The region's medium does not outlive its unit.
    pub(super) volatile: bool,
}

impl Belonging {
    pub(super) fn new(pair: &str, region: RegionId, unit: &str, generation: u64, volatile: bool) -> Self {
        Self {
            version: VERSION,
            pair: pair.to_owned(),
            region: region.to_string(),
            unit: unit.to_owned(),
            generation,
            volatile,
        }
    }

    /// The region's id; `None` if the file has no valid one.
    pub(super) fn region(&self) -> Option<RegionId> {
        let digits = self.region.as_bytes();
        let mut id = [0; 16];
        if digits.len() != 2 * id.len() || !self.region.is_ascii() {
            return None;
        }
        for (byte, at) in id.iter_mut().zip((0..).step_by(2)) {
            *byte = u8::from_str_radix(&self.region[at..at + 2], 16).ok()?;
        }
        Some(RegionId(id))
    }
}

/// The file and its content.
#[derive(Debug, Default)]
pub(super) struct Memory {
    path: Option<PathBuf>,
    known: Option<Belonging>,
    /// Whether a failed write was already reported.
    warned: bool,
}

impl Memory {
    /// Reads the file that an earlier member left at `path`. With `discards`, it may be damaged.
    pub(super) fn load(path: Option<PathBuf>, pair: &str, discards: bool) -> Result<Self, StartError> {
        use io::ErrorKind::{NotADirectory, NotFound};
        let known = match path.as_deref().map(|path| (path, read(path, pair))) {
            Some((path, Err(source))) if !discards && !matches!(source.kind(), NotFound | NotADirectory) => {
                let path = path.to_owned();
                return Err(StartError::Record { path, source });
            }
            found => found.and_then(|(_, known)| known.ok()),
        };
        Ok(Self {
            path,
            known,
            warned: false,
        })
    }

    pub(super) fn known(&self) -> Option<&Belonging> {
        self.known.as_ref()
    }

    /// Remembers `now`, and writes it to the file if possible.
    pub(super) fn remember(&mut self, now: Belonging) {
        if self.known.as_ref() == Some(&now) {
            return;
        }
        self.known = Some(now);
        let (Some(path), Some(known)) = (&self.path, &self.known) else {
            return;
        };
        match write(path, known) {
            Ok(()) => self.warned = false,
            Err(error) if !std::mem::replace(&mut self.warned, true) => tracing::error!(
                path = %path.display(), %error,
                "cannot write down which region the pair belongs to: after a restart this member would take another one for it; name a file that it can write"
            ),
            Err(_) => {}
        }
    }
}

fn read(path: &Path, pair: &str) -> io::Result<Belonging> {
    if fs::metadata(path)?.len() > MAX_FILE_BYTES {
        return Err(io::Error::other("it is too long"));
    }
    let known: Belonging = serde_json::from_slice(&fs::read(path)?).map_err(io::Error::other)?;
    match known.version == VERSION && known.region().is_some() {
        true if known.pair == pair => Ok(known),
        true => Err(io::Error::other(format!("it is that of the pair {}", known.pair))),
        false => Err(io::Error::other("it is damaged, or of a newer release")),
    }
}

fn write(path: &Path, known: &Belonging) -> io::Result<()> {
    let mut text = serde_json::to_vec_pretty(known).map_err(io::Error::other)?;
    text.push(b'\n');
    durable::create_folder(durable::folder_of(path), 0o777)?;
    durable::replace(path, &text, Mode::Usual)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn belonging(generation: u64) -> Belonging {
        Belonging::new("cache", RegionId([0xa5; 16]), "12ab", generation, false)
    }

    #[test]
    fn the_next_member_knows_the_region() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("missing/cache.json");
        let mut memory = Memory::load(Some(path.clone()), "cache", false).unwrap();
        assert_eq!(memory.known(), None);
        memory.remember(belonging(7));
        let next = Memory::load(Some(path.clone()), "cache", false).unwrap();
        assert_eq!(next.known(), Some(&belonging(7)));
        assert_eq!(next.known().unwrap().region(), Some(RegionId([0xa5; 16])));
        assert_eq!(
            fs::read_dir(path.parent().unwrap()).unwrap().count(),
            1,
            "nothing beside it"
        );
        assert!(Memory::load(Some(path), "another", false).is_err());
    }

    #[test]
    fn only_a_member_that_discards_its_state_starts_beside_a_damaged_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cache.json");
        for damaged in ["", "{", "{\"version\":2}", "[1]"] {
            fs::write(&path, damaged).unwrap();
            let load = |discards| Memory::load(Some(path.clone()), "cache", discards);
            assert!(matches!(load(false), Err(StartError::Record { .. })), "{damaged}");
            assert_eq!(load(true).unwrap().known(), None, "{damaged}");
        }
        // A file is in the place of the folder.
        let mut memory = Memory::load(Some(path.join("cache.json")), "cache", false).unwrap();
        memory.remember(belonging(7));
        assert_eq!(
            memory.known(),
            Some(&belonging(7)),
            "as long as this member lives"
        );
    }
}
