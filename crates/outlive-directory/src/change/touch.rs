//! Records that set only one of a file's times.
//!
//! Such a record removes an attribute that no file has, and whose name holds the time. So it needs
//! no new format: an earlier release accepts it, and stores nothing for it.

use super::{Change, FileId, Time};

const BORN: &str = "outlive.born=";
const ACCESSED: &str = "outlive.accessed=";
const CHANGED: &str = "outlive.changed=";

/// A new time of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Touch {
    /// For the root, which no record creates.
    Born(Time),
    Accessed(Time),
    Changed(Time),
}

impl Touch {
    /// The name of the attribute in its [record](Self::record).
    pub(crate) fn name(self) -> String {
        let (prefix, time) = match self {
            Self::Born(time) => (BORN, time),
            Self::Accessed(time) => (ACCESSED, time),
            Self::Changed(time) => (CHANGED, time),
        };
        format!("{prefix}{},{}", time.seconds, time.nanoseconds)
    }

    pub(crate) fn record(file: FileId, name: &str) -> Change<'_> {
        Change::Attribute {
            file,
            name: name.as_bytes(),
            value: None,
        }
    }

    /// `None` for every other change.
    pub(crate) fn of(change: &Change<'_>) -> Option<Self> {
        let Change::Attribute {
            name, value: None, ..
        } = change
        else {
            return None;
        };
        let time_after = |prefix| {
            let (seconds, nanoseconds) = str::from_utf8(name).ok()?.strip_prefix(prefix)?.split_once(',')?;
            let time = Time {
                seconds: seconds.parse().ok()?,
                nanoseconds: nanoseconds.parse().ok()?,
            };
            time.check().ok().map(|()| time)
        };
        time_after(CHANGED)
            .map(Self::Changed)
            .or_else(|| time_after(ACCESSED).map(Self::Accessed))
            .or_else(|| time_after(BORN).map(Self::Born))
    }
}
