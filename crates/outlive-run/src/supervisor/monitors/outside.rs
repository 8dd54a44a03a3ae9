//! Notices that the program keeps data outside its directory, as with a wrong path in its
//! configuration. Everything works then, until another host starts it without that data.
//!
//! Only files that stay open are found. Logs and the like are told from data by their paths.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use outlive_directory::processes::{self, WrittenFile};
use outlive_directory::{NOT_KEPT, is_expendable, lock};

use crate::cgroup::Cgroup;
use crate::error::SupervisorError;
use crate::launch::is_transient;
use crate::mount::{Writers, device_of};
use crate::program::Program;
use crate::service::managed::container_of;
use crate::threads::spawn;

/// Where engines of containers keep their own files. A container sees its volumes at other paths.
const ENGINES: [&str; 3] = ["lib/containers", "lib/docker", "share/containers"];
/// Words in the name of a file that holds no data.
const NO_DATA: [&str; 6] = ["err", "lock", "log", "out", "pid", "tmp"];
/// Extensions of data, whatever the folder.
const DATA: [&str; 6] = ["aof", "db", "rdb", "sqlite", "sqlite3", "wal"];
/// Standard input, output and error.
const STANDARD_STREAMS: u32 = 3;

/// Looks until it is dropped, on a thread of its own: reading about a process that hangs may hang.
pub(crate) struct Outside(Arc<Mutex<Findings>>);

#[derive(Clone, Default)]
pub(crate) struct Findings {
    /// A warning of data outside the directory.
    pub(crate) not_kept: Option<String>,
    /// A warning that only processes outside the program write to the directory.
    pub(crate) other_writer: Option<String>,
    /// The container of such a process, and the process in words, if the program has not even read.
    pub(crate) sole_container: Option<(Cgroup, String)>,
}

impl Outside {
    /// `family` returns the processes whose files count. What they write below an `accepted` path
    /// is no reason to warn.
    pub(crate) fn watch(
        program: &Program,
        writers: Arc<Writers>,
        accepted: Vec<PathBuf>,
        mut family: impl FnMut() -> Vec<u32> + Send + 'static,
    ) -> Result<Self, SupervisorError> {
        let outside = Self(Arc::default());
        let shown = Arc::downgrade(&outside.0);
        let (init, directory) = (program.init(), program.directory().to_owned());
        spawn("run-outside", move || {
            let (mut before, mut rest) = (BTreeMap::new(), Duration::ZERO);
            let device = device_of(Path::new(&format!("/proc/{init}/root{}", directory.display())));
            let is_kept = |file: &WrittenFile| match device {
                // In a container, the directory has another path, and its own path other files.
                Some(device) => file.device == device,
                None => file.path.starts_with(&directory),
            };
            while let Some(shown) = shown.upgrade() {
                let ((now, other), took) = processes::timed(|| {
                    let mut now = data_files(init, family(), &is_kept);
                    now.retain(|path, _| !accepted.iter().any(|it| path.starts_with(it)));
                    (now, device.and_then(|device| writers.look(device)))
                });
                let lasting = now.iter().find(|(path, _)| before.contains_key(*path));
                let findings = Findings {
                    not_kept: lasting.map(|(_, file)| warning(file, &directory)),
                    other_writer: other
                        .as_ref()
                        .map(|(_, process)| other_writer(process, &directory)),
                    sole_container: other
                        .filter(|_| !writers.has_program_read())
                        .and_then(|(thread, process)| Some((container_of(thread)?, process))),
                };
                *lock(&shown) = findings;
                rest = processes::rest_after(took, now.is_empty().then_some(rest));
                before = now;
                thread::sleep(rest);
            }
        })?;
        Ok(outside)
    }

    pub(crate) fn findings(&self) -> Findings {
        lock(&self.0).clone()
    }
}

fn warning(file: &WrittenFile, directory: &Path) -> String {
    let acceptance = match device_of(&file.path) == Some(file.device) {
        true => format!("touch {}", file.path.with_file_name(NOT_KEPT).display()),
        // The host has no such path, as with a container's volume.
        false => format!(
            "--not-kept {}",
            file.path.parent().unwrap_or(&file.path).display()
        ),
    };
    format!(
        "the program writes {}, which is outside {} and does not survive this host: configure it to use the directory, or accept that with `{acceptance}`",
        file.path.display(),
        directory.display(),
    )
}

fn other_writer(process: &str, directory: &Path) -> String {
    format!(
        "only processes outside the program write to {}, such as {process}. `run` cannot stop them, so two hosts may answer after a takeover: make that process the program, or name its unit or container with --unit, --container or --compose",
        directory.display()
    )
}

/// What the program's processes have open for writing outside the directory.
fn data_files(
    init: u32,
    family: Vec<u32>,
    is_kept: &dyn Fn(&WrittenFile) -> bool,
) -> BTreeMap<PathBuf, WrittenFile> {
    let open = family
        .into_iter()
        .flat_map(|id| processes::written_files(id).map(move |file| (id, file)));
    // What the init has was inherited from whoever started this host.
    let (given, own): (Vec<_>, Vec<_>) =
        open.partition(|(id, file)| *id == init || file.descriptor < STANDARD_STREAMS);
    let given: BTreeSet<_> = given.into_iter().map(|(_, file)| file.path).collect();
    own.into_iter()
        .map(|(_, file)| file)
        .filter(|file| !file.is_deleted && !is_kept(file) && !given.contains(&file.path))
        .filter(|file| may_be_data(&file.path) && !is_expendable(&file.path))
        .map(|file| (file.path.clone(), file))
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
    let is_an_engines = file
        .ancestors()
        .any(|folder| ENGINES.iter().any(|it| folder.ends_with(it)));
    !is_transient(file) && !is_an_engines && (is_numbered || has_extension || !is_named_otherwise)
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
            "/var/lib/containers/storage/db.sql",
        ] {
            assert!(!may_be_data(other.as_ref()), "{other}");
        }
    }
}
