//! The cgroups of a service, which the kernel freezes and kills without its manager.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::kept_mount::{self, KeptMount};
use crate::cgroup::{Cgroup, GUARDS};
use crate::service::ServiceError;

/// Hexadecimal digits of a container's id.
pub(crate) const ID_DIGITS: usize = 64;

/// A unit or container of a service, which has a cgroup while it runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Scope {
    /// The unit with this full name.
    Unit(String),
    /// The container with this id.
    Container(String),
}

impl Scope {
    /// `path` begins at the root of the hierarchy.
    pub(crate) fn has_cgroup(&self, path: &Path) -> bool {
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
pub(crate) fn container_in(path: &Path) -> Option<&str> {
    let name = path.file_name()?.to_str()?.trim_end_matches(".scope");
    let id = name.trim_start_matches("docker-").trim_start_matches("libpod-");
    (id.len() == ID_DIGITS).then_some(id)
}

/// The cgroup of the container that this thread is in, unless the supervisor is in it too.
pub(crate) fn container_of(thread: u32) -> Option<Cgroup> {
    let (theirs, own) = (Cgroup::of_thread(thread)?, Cgroup::of_thread(std::process::id())?);
    let container = theirs.path().ancestors().find(|it| container_in(it).is_some())?;
    (!own.path().starts_with(container)).then(|| Cgroup::root().below(container))
}

/// The cgroups that these scopes have now.
pub(crate) fn of(scopes: &[Scope]) -> Vec<Cgroup> {
    let mut all = Cgroup::root().tree();
    all.retain(|it| scopes.iter().any(|scope| scope.has_cgroup(it.path())));
    all
}

/// The cgroups of the containers that have one of these mounts. Their engine is not asked.
pub(super) fn with_any(mounts: &[KeptMount]) -> impl Iterator<Item = Cgroup> {
    let all = mounts.first().map(|_| Cgroup::root().tree()).unwrap_or_default();
    all.into_iter().filter(|it| {
        // Only the engine's own processes enter it from outside, and they are younger.
        let eldest = container_in(it.path()).and_then(|_| it.processes().first().copied());
        eldest.is_some_and(|process| kept_mount::has_any(process, mounts))
    })
}

/// The cgroups with processes of these scopes and of any container. While the result stays the
/// same, the manager has nothing new to say.
pub(crate) fn populated(scopes: &[Scope]) -> Vec<Cgroup> {
    let is_part = |path: &Path| scopes.iter().any(|scope| scope.has_cgroup(path));
    let mut all = Cgroup::root().tree();
    all.retain(|it| (is_part(it.path()) || container_in(it.path()).is_some()) && it.is_populated());
    all
}

/// Whether the [`populated`] cgroups have that of this scope.
pub(crate) fn has(populated: &[Cgroup], scope: &Scope) -> bool {
    populated.iter().any(|it| scope.has_cgroup(it.path()))
}

/// Says what this host lacks to freeze and kill the processes of another manager.
pub(crate) fn require() -> Result<(), ServiceError> {
    let needs = |what: &str| {
        Err(ServiceError::Refused(format!(
            "--unit, --container and --compose need {what}"
        )))
    };
    if !rustix::process::geteuid().is_root() {
        return needs("root, because `run` freezes and kills the service's processes");
    }
    if !Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        return needs("cgroup v2 at /sys/fs/cgroup: boot with systemd.unified_cgroup_hierarchy=1");
    }
    let guards = Cgroup::root().below(GUARDS);
    if let Err(error) = guards.create() {
        return needs(&format!(
            "to create /sys/fs/cgroup/{GUARDS} ({error}): start `run` on the host, outside any sandbox"
        ));
    }
    match guards.file("cgroup.kill").exists() {
        true => Ok(()),
        false => needs("Linux 5.14 or newer, which can kill a cgroup"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_only_that_of_the_hosts_manager() {
        let has = |path: &str| Scope::Unit("db@1.service".to_owned()).has_cgroup(path.as_ref());
        assert!(has("system.slice/system-db.slice/db@1.service"));
        assert!(!has("system.slice/other-db@1.service"));
        assert!(!has("machine.slice/guest.scope/system.slice/db@1.service"));
        assert!(!has(""));
    }

    #[test]
    fn a_container_is_found_with_either_engine_and_driver_but_not_its_monitor() {
        let id = "a".repeat(ID_DIGITS);
        let has = |path: &str| Scope::Container(id.clone()).has_cgroup(path.replace("ID", &id).as_ref());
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
