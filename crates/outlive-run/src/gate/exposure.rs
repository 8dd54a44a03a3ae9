//! Notices stores into mapped files while the service has an [exit](super::exits). A store cannot
//! wait as a write does, so the service can confirm it before its commit.

use std::sync::Mutex;
use std::time::Instant;

use outlive_directory::lock;

use super::coverage::REPORTED_FOR;
use super::hooks::Words;

/// The ends of the names of mapped files that are known to hold no data. SQLite and LMDB build them
/// again when they open a database.
const WITHOUT_DATA: [&str; 3] = ["-shm", "lock.mdb", "-lock"];

#[derive(Default)]
pub(super) struct Exposure(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    named_exits: u64,
    /// The last file with such a store, and when that was.
    file: Option<(String, Instant)>,
}

impl Exposure {
    /// Call it when dirty pages are written back. `paths` names their files.
    pub(super) fn note(&self, words: &Words, paths: impl FnOnce() -> Vec<String>) {
        let (mut seen, exits) = (lock(&self.0), words.named_exits.get());
        if std::mem::replace(&mut seen.named_exits, exits) != exits {
            let may_hold_data = |path: &String| !WITHOUT_DATA.iter().any(|end| path.ends_with(end));
            let found = paths().into_iter().find(may_hold_data);
            seen.file = found.map(|it| (it, Instant::now())).or(seen.file.take());
        }
    }

    pub(super) fn warning(&self) -> Option<String> {
        let (file, _) = lock(&self.0)
            .file
            .clone()
            .filter(|(_, at)| at.elapsed() < REPORTED_FOR)?;
        Some(format!(
            "the service stores into the mapped file {file:?}, and has a socket or device whose replies cannot be held, so a takeover can lose the last stores that it has confirmed there: let its clients connect by TCP, or have the program sync and add --trust-syncs"
        ))
    }
}
