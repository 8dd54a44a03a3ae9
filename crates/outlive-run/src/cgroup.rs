//! The kernel's control groups, version 2.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};

/// Where the hierarchy is mounted. A host that also has version 1 uses the longer path.
static ROOT: LazyLock<&Path> = LazyLock::new(|| {
    let beside_version_1 = Path::new("/sys/fs/cgroup/unified");
    match beside_version_1.exists() {
        true => beside_version_1,
        false => Path::new("/sys/fs/cgroup"),
    }
});

/// The cgroup of all guards. It is outside that of the supervisor, whose processes a service
/// manager kills together.
pub(crate) const GUARDS: &str = "outlive-guards";

/// Moves a process into the cgroup of the guards.
pub(crate) fn move_to_guards(process: u32) -> io::Result<()> {
    let guards = Cgroup::root().below(GUARDS);
    guards.create().and_then(|()| guards.add(process))
}

/// A cgroup, with all below it. Its manager may remove it at any time, and it then has no process.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cgroup(PathBuf);

impl Cgroup {
    /// The whole hierarchy.
    pub(crate) fn root() -> Self {
        Self::default()
    }

    pub(crate) fn of_thread(thread: u32) -> Option<Self> {
        let lines = fs::read_to_string(format!("/proc/{thread}/cgroup")).ok()?;
        let path = lines.lines().find_map(|line| line.strip_prefix("0::/"))?;
        Some(Self(path.into()))
    }

    /// `path` begins at this cgroup.
    pub(crate) fn below(&self, path: impl AsRef<Path>) -> Self {
        Self(self.0.join(path))
    }

    /// Its path from the root of the hierarchy.
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// The number by which sockets refer to it. A later cgroup at the same path has another one.
    pub(crate) fn id(&self) -> Option<u64> {
        Some(self.folder().metadata().ok()?.ino())
    }

    /// Succeeds if it exists already.
    pub(crate) fn create(&self) -> io::Result<()> {
        fs::create_dir_all(self.folder())
    }

    /// Fails while it has a process. Succeeds if it is gone already.
    pub(crate) fn remove(&self) -> io::Result<()> {
        let mut deepest_first = self.tree().into_iter().rev();
        deepest_first.try_for_each(|it| match fs::remove_dir(it.folder()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        })
    }

    /// Moves a process into it. Zero is the caller.
    pub(crate) fn add(&self, process: u32) -> io::Result<()> {
        fs::write(self.file("cgroup.procs"), process.to_string())
    }

    pub(crate) fn is_populated(&self) -> bool {
        fs::read_to_string(self.file("cgroup.events")).is_ok_and(|events| events.contains("populated 1"))
    }

    pub(crate) fn freeze(&self, is_frozen: bool) -> io::Result<()> {
        self.write("cgroup.freeze", if is_frozen { "1" } else { "0" })
    }

    /// Also thaws it, since its manager may start other processes there. If the kernel refuses to
    /// kill it as a whole, each process that it has now gets the signal.
    pub(crate) fn kill(&self) -> io::Result<()> {
        let killed = self.write("cgroup.kill", "1");
        if killed.is_err() {
            let processes = self.processes().into_iter();
            for process in processes.filter_map(|id| Pid::from_raw(id.cast_signed())) {
                // An error means that it has ended.
                let _ = kill_process(process, Signal::KILL);
            }
        }
        killed.and(self.freeze(false))
    }

    pub(crate) fn processes(&self) -> Vec<u32> {
        self.tree().iter().flat_map(Self::own_processes).collect()
    }

    /// Its processes, without those of the cgroups below it.
    pub(crate) fn own_processes(&self) -> Vec<u32> {
        let list = fs::read_to_string(self.file("cgroup.procs")).unwrap_or_default();
        list.lines().filter_map(|id| id.parse().ok()).collect()
    }

    /// This cgroup and all below it, each before its children.
    pub(crate) fn tree(&self) -> Vec<Self> {
        let (mut all, mut next) = (Vec::new(), vec![self.clone()]);
        while let Some(cgroup) = next.pop() {
            let entries = fs::read_dir(cgroup.folder()).into_iter().flatten().flatten();
            let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
            next.extend(folders.map(|folder| cgroup.below(folder.file_name())));
            all.push(cgroup);
        }
        all
    }

    /// The path of one of its control files.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.folder().join(name)
    }

    fn folder(&self) -> PathBuf {
        ROOT.join(&self.0)
    }

    fn write(&self, name: &str, value: &str) -> io::Result<()> {
        match fs::write(self.file(name), value) {
            // It has no process if it is gone.
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::NODEV)) => Ok(()),
            written => written,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cgroup_that_is_gone_may_fail_to_freeze_or_to_die() {
        let folder = tempfile::tempdir().unwrap();
        let gone = Cgroup(folder.path().join("gone"));
        assert!(gone.freeze(true).is_ok() && gone.kill().is_ok());
        let refusing = Cgroup(folder.path().to_owned());
        for name in ["cgroup.freeze", "cgroup.kill"] {
            std::os::unix::fs::symlink("/dev/full", refusing.file(name)).unwrap();
        }
        let mut process = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
        refusing.add(process.id()).unwrap();
        assert!(refusing.freeze(true).is_err() && refusing.kill().is_err());
        assert!(!process.wait().unwrap().success());
    }
}
