//! Makes the changes of one update in a follower's directory.

use std::io;
use std::path::PathBuf;

use outlive::{Error, Set};

use crate::admission::history_in;
use crate::change::{Change, FileId, changes};
use crate::error::{RunError, broken, naming};
use crate::history::History;
use crate::replica::{Replica, Source};

pub(super) fn apply(
    replica: &Replica,
    history: &mut History,
    set: &Set,
    source: Source<'_>,
) -> Result<(), RunError> {
    for change in changes(&set.bytes).map_err(|reason| broken(set, reason))? {
        let change = change.map_err(|reason| broken(set, reason))?;
        follow_history(history, &change)?;
        make(replica, &change, source).map_err(|error| {
            let path = path_of(replica, &change);
            match error.downcast::<Error>() {
                Ok(error) => RunError::Differs {
                    what: format!("a part of {} could not be fetched: {error}", path.display()),
                },
                Err(error) => RunError::Change {
                    dir: replica.dir().to_owned(),
                    sequence: set.sequence,
                    source: naming(&path, error),
                },
            }
        })?;
    }
    Ok(())
}

pub(super) fn follow_history(history: &mut History, change: &Change<'_>) -> Result<(), RunError> {
    if let Some(next) = history_in(change) {
        if !next.follows(history) {
            return Err(replaced());
        }
        *history = next;
    }
    Ok(())
}

/// The next follower compares all files, or sets them aside.
pub(super) fn replaced() -> RunError {
    let what = "other files have replaced those that the region held".to_owned();
    RunError::Differs { what }
}

pub(super) fn make(replica: &Replica, change: &Change<'_>, source: Source<'_>) -> io::Result<()> {
    let lost = replica.exclusively(change, || {
        replica.admit(change)?;
        let edges = replica.read_edges(change, source)?;
        replica.follow(change)?;
        let lost = replica.note(change)?;
        replica.note_edges(edges, change);
        io::Result::Ok(lost)
    })?;
    if let Some(file) = lost {
        replica.forget(file);
    }
    Ok(())
}

/// The path below the directory of the file that a change is about.
fn path_of(replica: &Replica, change: &Change<'_>) -> PathBuf {
    match *change {
        Change::Create { at, .. }
        | Change::Link { at, .. }
        | Change::Remove { at, .. }
        | Change::Rename { from: at, .. } => replica.inside(at.folder, at.name),
        _ => replica.inside(change.file().unwrap_or(FileId::ROOT), b""),
    }
}
