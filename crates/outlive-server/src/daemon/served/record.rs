//! The format of a record of served media. Pure: no file, no clock.

use serde::{Deserialize, Serialize};

/// The version that this program writes. A record of a later version is ignored.
const VERSION: u32 = 1;
/// Most media in one record. Beyond that, the medium that was served longest ago is removed. Only a
/// few servers share a folder.
const MAX_MEDIA: usize = 64;

/// The served media, newest last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    version: u32,
    media: Vec<Served>,
}

/// A medium that was served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Served {
    /// An absolute path.
    pub(super) path: String,
    /// The unit's id in hexadecimal.
    pub(super) unit: String,
    /// The last recorded time at which a server served it.
    pub(super) last_unix_ms: u64,
    /// Whether that server was a host of a site.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) in_site: bool,
}

impl Served {
    /// Whether both are the same medium at the same path, in the same role.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.path == other.path && self.unit == other.unit && self.in_site == other.in_site
    }
}

impl Record {
    /// `None` if the text is no record of this version.
    pub(super) fn decode(text: &[u8]) -> Option<Self> {
        let record: Self = serde_json::from_slice(text).ok()?;
        (record.version == VERSION).then_some(record)
    }

    /// Adds `served` as the newest entry. It replaces older entries with the same path or the same
    /// unit, since a medium may have moved, and one path holds one medium.
    pub(super) fn note(&mut self, served: Served) {
        self.media
            .retain(|known| known.path != served.path && known.unit != served.unit);
        self.media.push(served);
        let excess = self.media.len().saturating_sub(MAX_MEDIA);
        self.media.drain(..excess);
    }

    /// The medium that was served last, at any path.
    pub(super) fn last(&self) -> Option<&Served> {
        self.media.last()
    }

    /// The medium that was served at `path`.
    pub(super) fn at(&self, path: &str) -> Option<&Served> {
        self.media.iter().find(|known| known.path == path)
    }
}

impl Default for Record {
    fn default() -> Self {
        Self {
            version: VERSION,
            media: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn served(path: &str, unit: &str) -> Served {
        Served {
            in_site: false,
            path: path.to_owned(),
            unit: unit.to_owned(),
            last_unix_ms: 7,
        }
    }

    #[test]
    fn a_medium_that_moved_leaves_its_old_place() {
        let mut record = Record::default();
        record.note(served("/a", "1"));
        record.note(served("/b", "2"));
        record.note(served("/c", "1"));
        assert_eq!(record.at("/a"), None);
        assert_eq!(record.at("/b"), Some(&served("/b", "2")));
        assert_eq!(record.last(), Some(&served("/c", "1")));
    }

    #[test]
    fn the_newest_media_are_kept() {
        let mut record = Record::default();
        for number in 0..=MAX_MEDIA {
            record.note(served(&format!("/{number}"), &number.to_string()));
        }
        assert_eq!(record.at("/0"), None);
        assert!(record.at("/1").is_some());
    }

    #[test]
    fn what_is_no_record_of_this_version_is_none() {
        let mut record = Record::default();
        record.note(served("/a", "1"));
        let text = serde_json::to_string(&record).unwrap();
        assert_eq!(Record::decode(text.as_bytes()), Some(record));
        let later = text.replace("\"version\":1", "\"version\":2");
        for text in [&later, "", "[]", "{\"version\":1}"] {
            assert_eq!(Record::decode(text.as_bytes()), None, "{text}");
        }
    }
}
