//! Files in which supervisors say where their programs run.

use std::ffi::OsString;
use std::fs;
use std::io::{self};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use outlive::status::RegionId;
use outlive_identity::durable;
use rustix::process::Uid;
use serde::{Deserialize, Serialize};

use super::EnterError;
use crate::launch::real_hostname;
use crate::program::Program;

/// Stands in a file's name between that of the program and the number of its init.
const NUMBER: &str = "%-";

/// A process, named so that no later one with the same number is taken for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Process {
    pub(super) pid: u32,
    /// When it started, in clock ticks since the host did.
    pub(super) started: u64,
}

impl Process {
    pub(super) fn new(pid: u32) -> io::Result<Self> {
        let started = outlive_procfs::read::<outlive_procfs::Stat>(pid, "stat")?.starttime;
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
    /// The id of its region. Programs of several units may have one name.
    pub(super) region: Option<String>,
    /// The folder in which it has started.
    pub(super) workdir: Option<PathBuf>,
}

/// Lets [`enter`](super::enter) find a program. Dropping it ends that. A file that a killed
/// supervisor left behind is ignored.
#[derive(Debug)]
pub struct Registration {
    file: PathBuf,
}

impl Registration {
    /// Registers the program under this name, usually that of its region.
    ///
    /// # Errors
    /// If no file can be written. The program runs without it, but cannot be entered by name.
    pub fn new(name: &str, program: &Program) -> Result<Self, EnterError> {
        Self::of_region(name, program, None, None)
    }

    pub(crate) fn of_region(
        name: &str,
        program: &Program,
        region: Option<RegionId>,
        workdir: Option<PathBuf>,
    ) -> Result<Self, EnterError> {
        let registered = Registered {
            process: Process::new(program.init())
                .map_err(EnterError::failed("read when the program started"))?,
            directory: program.directory().to_str().map(PathBuf::from),
            region: region.map(|id| id.to_string()),
            workdir: workdir.filter(|path| path.to_str().is_some()),
        };
        Self::in_folder(&folders()?[0], name, &registered)
    }

    fn in_folder(folder: &Path, name: &str, registered: &Registered) -> Result<Self, EnterError> {
        for (left, _) in all_in(folder).filter(|(_, found)| !found.process.runs()) {
            // Another supervisor may have removed it.
            let _ = fs::remove_file(left);
        }
        let file = folder.join(format!(
            "{}{NUMBER}{}.json",
            escaped(name),
            registered.process.pid
        ));
        write(&file, registered).map_err(EnterError::failed("register the program"))?;
        Ok(Self { file })
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.file);
    }
}

/// The programs with this name that run here.
pub(super) fn find(name: &str) -> Result<Vec<Registered>, EnterError> {
    Ok(folders()?
        .iter()
        .flat_map(|folder| find_in(folder, name))
        .collect())
}

/// Whether this user runs a program with this name on this machine.
pub(crate) fn runs_here(name: &str) -> bool {
    find(name).is_ok_and(|found| !found.is_empty())
}

fn find_in(folder: &Path, name: &str) -> Vec<Registered> {
    let has_name = |file: &Path| {
        let stem = file.file_stem().and_then(|stem| stem.to_str());
        stem.and_then(|stem| stem.split(NUMBER).next()) == Some(&escaped(name))
    };
    let found = all_in(folder).filter(|(file, found)| has_name(file) && found.process.runs());
    found.map(|(_, found)| found).collect()
}

fn all_in(folder: &Path) -> impl Iterator<Item = (PathBuf, Registered)> {
    let files = fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let files = files.filter(|file| file.extension().is_some_and(|extension| extension == "json"));
    files.filter_map(|file| read(&file).map(|found| (file, found)))
}

/// Where programs are looked for; they are registered in the first. The environment differs between
/// a login, a service and cron, so root's folder does not depend on it, and others have several.
fn folders() -> Result<Vec<PathBuf>, EnterError> {
    folders_of(rustix::process::geteuid(), |name| std::env::var_os(name))
}

fn folders_of(user: Uid, variable: impl Fn(&str) -> Option<OsString>) -> Result<Vec<PathBuf>, EnterError> {
    if user.is_root() {
        return Ok(vec!["/run/outlive/programs".into()]);
    }
    let variable = |name| {
        variable(name)
            .filter(|folder| !folder.is_empty())
            .map(PathBuf::from)
    };
    let of_logins =
        Some(PathBuf::from(format!("/run/user/{}", user.as_raw()))).filter(|folder| folder.is_dir());
    let runtime = [variable("XDG_RUNTIME_DIR"), of_logins].into_iter().flatten();
    let mut folders: Vec<_> = runtime.map(|folder| folder.join("outlive/programs")).collect();
    // Hosts may share a home.
    let host = real_hostname();
    folders.extend(variable("HOME").map(|home| home.join(".outlive/programs").join(escaped(&host))));
    folders.dedup();
    match folders.is_empty() {
        true => Err(EnterError::NoFolder),
        false => Ok(folders),
    }
}

/// Names of regions contain slashes, but no `%`.
fn escaped(name: &str) -> String {
    name.replace('%', "%25").replace('/', "%2F")
}

fn read(file: &Path) -> Option<Registered> {
    serde_json::from_slice(&fs::read(file).ok()?).ok()
}

fn write(file: &Path, registered: &Registered) -> io::Result<()> {
    if let Some(folder) = file.parent() {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    }
    durable::replace(
        file,
        &serde_json::to_vec(registered)?,
        durable::Mode::Exactly(0o600),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn register(folder: &Path, name: &str, pid: u32) -> Registration {
        let registered = Registered {
            process: Process::new(pid).unwrap(),
            directory: None,
            region: None,
            workdir: None,
        };
        Registration::in_folder(folder, name, &registered).unwrap()
    }

    #[test]
    fn a_registered_program_is_found_until_it_ends() {
        let folder = tempfile::tempdir().unwrap();
        let registration = register(folder.path(), "shop/data", std::process::id());
        let found = |name| find_in(folder.path(), name).len();
        assert_eq!((found("shop/data"), found("shop")), (1, 0));
        drop(registration);
        assert_eq!(found("shop/data"), 0);
        let earlier = serde_json::to_vec(&Process::new(1).unwrap()).unwrap();
        fs::write(folder.path().join("shop.json"), earlier).unwrap();
        assert_eq!(found("shop"), 1);
    }

    #[test]
    fn a_login_finds_the_program_that_cron_has_started() {
        let with = |names: &[&str]| {
            let variable = |name: &str| names.contains(&name).then(|| format!("/{name}").into());
            folders_of(Uid::from_raw(54_321), variable)
        };
        let (of_cron, of_login) = (
            with(&["HOME"]).unwrap(),
            with(&["HOME", "XDG_RUNTIME_DIR"]).unwrap(),
        );
        assert!(of_login.contains(&of_cron[0]));
        assert!(with(&[]).is_err());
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
        let earlier = register(folder.path(), "shop", std::process::id());
        let _later = register(folder.path(), "shop", 1);
        drop(earlier);
        assert_eq!(find_in(folder.path(), "shop")[0].process.pid, 1);
    }
}
