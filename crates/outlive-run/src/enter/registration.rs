//! Files in which supervisors say where their programs run.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::EnterError;
use crate::program::Program;

/// A process, named so that no later one with the same number is taken for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Process {
    pub(super) pid: u32,
    /// When it started, in clock ticks since the host did.
    pub(super) started: u64,
}

impl Process {
    pub(super) fn new(pid: u32) -> io::Result<Self> {
        let status = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let started = start_time(&status).ok_or(io::ErrorKind::InvalidData)?;
        Ok(Self { pid, started })
    }

    /// Whether this very process still runs.
    pub(super) fn runs(self) -> bool {
        Self::new(self.pid).is_ok_and(|running| running == self)
    }
}

/// What a file says.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Registered {
    /// The program's init.
    #[serde(flatten)]
    pub(super) process: Process,
    /// Its directory, unless the path is no text.
    pub(super) directory: Option<PathBuf>,
}

/// Field 22 of `/proc/PID/stat`. The second is a name in parentheses that may contain anything.
fn start_time(status: &str) -> Option<u64> {
    let (_, after_name) = status.rsplit_once(')')?;
    after_name.split_whitespace().nth(19)?.parse().ok()
}

/// Lets [`enter`](super::enter) find a program. Dropping it ends that. A file that a killed
/// supervisor left behind is ignored.
#[derive(Debug)]
pub struct Registration {
    file: PathBuf,
    process: Process,
}

impl Registration {
    /// Registers the program under this name, usually that of its region.
    ///
    /// # Errors
    /// If no file can be written. The program runs without it, but cannot be entered by name.
    pub fn new(name: &str, program: &Program) -> Result<Self, EnterError> {
        let folder = folder().ok_or(EnterError::NoFolder)?;
        Self::in_folder(&folder, name, program.init(), program.directory())
    }

    fn in_folder(folder: &Path, name: &str, pid: u32, directory: &Path) -> Result<Self, EnterError> {
        let process = Process::new(pid).map_err(EnterError::failed("read when the program started"))?;
        let file = file_in(folder, name);
        let directory = directory.to_str().map(PathBuf::from);
        write(&file, &Registered { process, directory })
            .map_err(EnterError::failed("register the program"))?;
        Ok(Self { file, process })
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        // Another supervisor on this host may have registered its program since.
        if read(&self.file).is_some_and(|found| found.process == self.process) {
            let _ = fs::remove_file(&self.file);
        }
    }
}

/// The program with this name, if it runs here.
pub(super) fn find(name: &str) -> Result<Option<Registered>, EnterError> {
    let folder = folder().ok_or(EnterError::NoFolder)?;
    Ok(read(&file_in(&folder, name)).filter(|found| found.process.runs()))
}

/// Root's folder does not depend on the environment, which differs between a service and a login.
fn folder() -> Option<PathBuf> {
    if rustix::process::geteuid().is_root() {
        return Some("/run/outlive/programs".into());
    }
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").filter(|folder| !folder.is_empty())?;
    Some(PathBuf::from(runtime).join("outlive/programs"))
}

/// Names of regions contain slashes, but no `%`.
fn file_in(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{}.json", name.replace('%', "%25").replace('/', "%2F")))
}

fn read(file: &Path) -> Option<Registered> {
    serde_json::from_slice(&fs::read(file).ok()?).ok()
}

fn write(file: &Path, registered: &Registered) -> io::Result<()> {
    if let Some(folder) = file.parent() {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    }
    // Renamed into place, so that nobody reads half of it.
    let new = file.with_extension(format!("new-{}", registered.process.pid));
    let mut options = fs::File::options();
    let mut opened = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&new)?;
    opened.write_all(&serde_json::to_vec(registered)?)?;
    fs::rename(&new, file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registered_program_is_found_until_it_ends() {
        let folder = tempfile::tempdir().unwrap();
        let file = file_in(folder.path(), "shop/data");
        let registration =
            Registration::in_folder(folder.path(), "shop/data", std::process::id(), folder.path()).unwrap();
        assert!(read(&file).unwrap().process.runs());
        drop(registration);
        assert_eq!(read(&file), None);
    }

    #[test]
    fn a_number_that_another_process_got_names_nobody() {
        let running = Process::new(std::process::id()).unwrap();
        let earlier = Process {
            started: running.started - 1,
            ..running
        };
        assert!(running.runs());
        assert!(!earlier.runs());
    }

    #[test]
    fn a_later_registration_is_not_removed_by_an_earlier_one() {
        let folder = tempfile::tempdir().unwrap();
        let earlier =
            Registration::in_folder(folder.path(), "shop", std::process::id(), folder.path()).unwrap();
        let _later = Registration::in_folder(folder.path(), "shop", 1, folder.path()).unwrap();
        drop(earlier);
        assert_eq!(read(&file_in(folder.path(), "shop")).unwrap().process.pid, 1);
    }

    #[test]
    fn the_start_time_is_read_past_a_strange_name() {
        let status = "7 (a) b (c)) S 1 7 7 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 4711 9 9";
        assert_eq!(start_time(status), Some(4711));
        assert_eq!(start_time("7 (a) S 1"), None);
    }
}
