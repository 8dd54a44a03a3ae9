//! The cgroups of a service, which the kernel freezes and kills without its manager.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::kept_mount::{self, KeptMount};

const ROOT: &str = "/sys/fs/cgroup";
/// The cgroup of all guards. It is outside that of the supervisor, whose processes a service
/// manager kills together.
const GUARDS: &str = "/sys/fs/cgroup/outlive-guards";
/// Hexadecimal digits of a container's id.
const ID_DIGITS: usize = 64;

/// A part of a service that has a cgroup while it runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Member {
    /// The unit with this full name.
    Unit(String),
    /// The container with this id.
    Container(String),
}

impl Member {
    /// `path` begins at the root of the hierarchy.
    pub(super) fn has_cgroup(&self, path: &Path) -> bool {
        match self {
            // A container or a user's manager may have a unit of the same name.
            Self::Unit(unit) => {
                let mut names = path.iter().rev().filter_map(|name| name.to_str());
                let is_named = |name: &str| name == unit || name.strip_prefix('_') == Some(unit);
                names.next().is_some_and(is_named) && names.all(|name| name.ends_with(".slice"))
            }
            Self::Container(id) => container_in(path) == Some(id),
        }
    }
}

/// The id in the name that Docker or Podman gives a container's cgroup, with either driver.
fn container_in(path: &Path) -> Option<&str> {
    let name = path.file_name()?.to_str()?.trim_end_matches(".scope");
    let id = name.trim_start_matches("docker-").trim_start_matches("libpod-");
    (id.len() == ID_DIGITS).then_some(id)
}

/// A cgroup, with all below it. Its manager may remove it at any time, and it then has no process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cgroup(PathBuf);

impl Cgroup {
    pub(super) fn is_populated(&self) -> bool {
        fs::read_to_string(self.file("cgroup.events")).is_ok_and(|events| events.contains("populated 1"))
    }

    pub(super) fn freeze(&self, is_frozen: bool) {
        self.write("cgroup.freeze", if is_frozen { "1" } else { "0" });
    }

    /// Also thaws it, since its manager may start other processes there.
    pub(super) fn kill(&self) {
        self.write("cgroup.kill", "1");
        self.freeze(false);
    }

    pub(super) fn processes(&self) -> Vec<u32> {
        let lists = tree(&self.0)
            .into_iter()
            .map(|it| fs::read_to_string(it.file("cgroup.procs")));
        let lists: String = lists.flatten().collect();
        lists.lines().filter_map(|id| id.parse().ok()).collect()
    }

    fn write(&self, name: &str, value: &str) {
        // It has no process if it is gone.
        drop(fs::write(self.file(name), value));
    }

    fn file(&self, name: &str) -> PathBuf {
        Path::new(ROOT).join(&self.0).join(name)
    }
}

/// The cgroups that these members have now.
pub(super) fn of(members: &[Member]) -> Vec<Cgroup> {
    let mut all = tree(Path::new(""));
    all.retain(|it| members.iter().any(|member| member.has_cgroup(&it.0)));
    all
}

/// The cgroups of the containers that have one of these mounts. Their engine is not asked.
pub(super) fn with_any(mounts: &[KeptMount]) -> impl Iterator<Item = Cgroup> {
    let all = mounts.first().map(|_| tree(Path::new(""))).unwrap_or_default();
    all.into_iter().filter(|it| {
        // Only the engine's own processes enter it from outside, and they are younger.
        let eldest = container_in(&it.0).and_then(|_| it.processes().first().copied());
        eldest.is_some_and(|process| kept_mount::has_any(process, mounts))
    })
}

/// The cgroups with processes of these members and of any container. While the result stays the
/// same, the manager has nothing new to say.
pub(super) fn census(members: &[Member]) -> Vec<Cgroup> {
    let is_member = |path: &Path| members.iter().any(|member| member.has_cgroup(path));
    let mut all = tree(Path::new(""));
    all.retain(|it| (is_member(&it.0) || container_in(&it.0).is_some()) && it.is_populated());
    all
}

/// Whether a [`census`] has the cgroup of this member.
pub(super) fn has(census: &[Cgroup], member: &Member) -> bool {
    census.iter().any(|it| member.has_cgroup(&it.0))
}

/// The path of a thread's cgroup, from the root of the hierarchy.
pub(super) fn of_thread(thread: u32) -> Option<PathBuf> {
    let lines = fs::read_to_string(format!("/proc/{thread}/cgroup")).ok()?;
    lines
        .lines()
        .find_map(|line| line.strip_prefix("0::/"))
        .map(PathBuf::from)
}

/// Moves a process into the cgroup of the guards.
pub(super) fn shelter(process: u32) -> io::Result<()> {
    fs::create_dir_all(GUARDS)?;
    fs::write(Path::new(GUARDS).join("cgroup.procs"), process.to_string())
}

/// Says what this host lacks to freeze and kill the processes of another manager.
pub(super) fn require() -> Result<(), String> {
    let needs = |what: &str| Err(format!("--unit, --container and --compose need {what}"));
    if !rustix::process::geteuid().is_root() {
        return needs("root, because `run` freezes and kills the service's processes");
    }
    if !Path::new(ROOT).join("cgroup.controllers").exists() {
        return needs("cgroup v2 at /sys/fs/cgroup: boot with systemd.unified_cgroup_hierarchy=1");
    }
    if let Err(error) = fs::create_dir_all(GUARDS) {
        return needs(&format!(
            "to create {GUARDS} ({error}): start `run` on the host, outside any sandbox"
        ));
    }
    match Path::new(GUARDS).join("cgroup.kill").exists() {
        true => Ok(()),
        false => needs("Linux 5.14 or newer, which can kill a cgroup"),
    }
}

/// This cgroup and all below it.
fn tree(top: &Path) -> Vec<Cgroup> {
    let (mut all, mut next) = (Vec::new(), vec![top.to_owned()]);
    while let Some(path) = next.pop() {
        let entries = fs::read_dir(Path::new(ROOT).join(&path))
            .into_iter()
            .flatten()
            .flatten();
        let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        next.extend(folders.map(|folder| path.join(folder.file_name())));
        all.push(Cgroup(path));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_only_that_of_the_hosts_manager() {
        let has = |path: &str| Member::Unit("db@1.service".to_owned()).has_cgroup(path.as_ref());
        assert!(has("system.slice/system-db.slice/db@1.service"));
        assert!(!has("system.slice/other-db@1.service"));
        assert!(!has("machine.slice/guest.scope/system.slice/db@1.service"));
        assert!(!has(""));
    }

    #[test]
    fn a_container_is_found_with_either_engine_and_driver_but_not_its_monitor() {
        let id = "a".repeat(ID_DIGITS);
        let has = |path: &str| Member::Container(id.clone()).has_cgroup(path.replace("ID", &id).as_ref());
        for path in [
            "system.slice/docker-ID.scope",
            "docker/ID",
            "machine.slice/libpod-ID.scope",
            "libpod_parent/libpod-ID",
        ] {
            assert!(has(path), "{path}");
        }
        assert!(!has("machine.slice/libpod-conmon-ID.scope"));
    }
}
