//! Notices that the program keeps data outside its directory, as with a wrong path in its
//! configuration. Everything works then, until another host starts it without that data.
//!
//! Only files that stay open are found. Logs and the like are told from data by their paths.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use outlive_directory::{NOT_KEPT, is_expendable, lock, processes};

use crate::program::Program;
use crate::supervisor::SupervisorError;
use crate::supervisor::threads::spawn;

/// Folders whose files do not even survive a reboot, or are made again.
const TRANSIENT: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/var/cache"];
/// Words in the name of a file that holds no data.
const NO_DATA: [&str; 6] = ["err", "lock", "log", "out", "pid", "tmp"];
/// Extensions of data, whatever the folder.
const DATA: [&str; 6] = ["aof", "db", "rdb", "sqlite", "sqlite3", "wal"];
/// Standard input, output and error.
const STANDARD_STREAMS: u32 = 3;

/// Looks until it is dropped, on a thread of its own: reading about a process that hangs may hang.
pub(in crate::supervisor) struct Outside(Arc<Mutex<Option<String>>>);

impl Outside {
    /// `inspect` gets the program's processes at each look.
    pub(in crate::supervisor) fn watch(
        program: &Program,
        mut inspect: impl FnMut(&[u32]) + Send + 'static,
    ) -> Result<Self, SupervisorError> {
        let outside = Self(Arc::default());
        let shown = Arc::downgrade(&outside.0);
        let (init, directory) = (program.init(), program.directory().to_owned());
        spawn("run-outside", move || {
            let (mut before, mut rest) = (BTreeSet::new(), Duration::ZERO);
            while let Some(shown) = shown.upgrade() {
                let (now, took) = processes::timed(|| {
                    let family = processes::family(init);
                    inspect(&family);
                    data_files(init, family.into_iter(), &directory)
                });
                *lock(&shown) = now.intersection(&before).next().map(|it| warning(it, &directory));
                rest = processes::rest_after(took, now.is_empty().then_some(rest));
                before = now;
                thread::sleep(rest);
            }
        })?;
        Ok(outside)
    }

    pub(in crate::supervisor) fn warning(&self) -> Option<String> {
        lock(&self.0).clone()
    }
}

fn warning(file: &Path, directory: &Path) -> String {
    format!(
        "the program writes {}, which is outside {} and does not survive this host: configure it to use the directory, or accept that with `touch {}`",
        file.display(),
        directory.display(),
        file.with_file_name(NOT_KEPT).display()
    )
}

/// What the program's processes have open for writing outside the directory.
fn data_files(init: u32, family: impl Iterator<Item = u32>, directory: &Path) -> BTreeSet<PathBuf> {
    let open = family.flat_map(|id| processes::written_files(id).map(move |file| (id, file)));
    // What the init has was inherited from whoever started this host.
    let (given, own): (Vec<_>, Vec<_>) =
        open.partition(|(id, file)| *id == init || file.descriptor < STANDARD_STREAMS);
    let given: BTreeSet<_> = given.into_iter().map(|(_, file)| file.path).collect();
    own.into_iter()
        .filter_map(|(_, file)| (!file.is_deleted).then_some(file.path))
        .filter(|path| !path.starts_with(directory) && !given.contains(path))
        .filter(|path| may_be_data(path) && !is_expendable(path))
        .collect()
}

fn may_be_data(file: &Path) -> bool {
    let name = file
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase();
    // Every Java program has a file of counters in the last of these.
    let is_for_diagnosis = |folder: &OsStr| {
        folder == "log" || folder == "logs" || folder.as_encoded_bytes().starts_with(b"hsperfdata_")
    };
    // Kafka, LevelDB and RocksDB keep data in numbered files such as `000003.log`.
    let stem = name.strip_suffix(".log").unwrap_or_default();
    let is_numbered = stem.starts_with("00") && stem.bytes().all(|it| it.is_ascii_digit());
    let has_extension = name.rsplit_once('.').is_some_and(|(_, it)| DATA.contains(&it));
    let is_named_otherwise =
        file.iter().any(is_for_diagnosis) || name.split(['.', '-', '_']).any(|word| NO_DATA.contains(&word));
    !TRANSIENT.iter().any(|folder| file.starts_with(folder))
        && (is_numbered || has_extension || !is_named_otherwise)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_and_locks_are_no_data() {
        for data in [
            "/var/lib/redis/appendonly.aof",
            "/fast/ib_logfile0",
            "/tmp/catalog.db",
            "/srv/log/wal/0-0.wal",
            "/opt/kafka/logs/orders-0/00000000000000000000.log",
        ] {
            assert!(may_be_data(data.as_ref()), "{data}");
        }
        for other in [
            "/var/log/app/today",
            "/opt/access_log",
            "/opt/app.log.1",
            "/opt/LOCK",
            "/dev/shm/a",
        ] {
            assert!(!may_be_data(other.as_ref()), "{other}");
        }
    }
}
