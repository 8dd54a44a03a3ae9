//! Reads the limits on this process's memory: the host's, those of its cgroups, and its own.

use std::fs::read_to_string;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

/// The names of a cgroup's files and counters in one version of the interface.
struct Controller {
    /// How `/proc/self/cgroup` lists it.
    name: &'static str,
    mount: &'static str,
    limit: &'static str,
    usage: &'static str,
    /// The page cache, which the kernel drops before it kills a process.
    cache: [&'static str; 2],
}

const CONTROLLERS: [Controller; 2] = [
    Controller {
        name: "",
        mount: "sys/fs/cgroup",
        limit: "memory.max",
        usage: "memory.current",
        cache: ["active_file", "inactive_file"],
    },
    Controller {
        name: "memory",
        mount: "sys/fs/cgroup/memory",
        limit: "memory.limit_in_bytes",
        usage: "memory.usage_in_bytes",
        cache: ["total_active_file", "total_inactive_file"],
    },
];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Limit {
    /// What an operator calls it.
    pub name: &'static str,
    pub bytes: u64,
    pub free_bytes: u64,
}

/// The memory of this process at one moment.
pub(super) struct Usage {
    /// Never empty.
    pub limits: Vec<Limit>,
    /// What it has written to, without files and shared memory.
    pub anonymous_bytes: u64,
}

impl Limit {
    fn new(name: &'static str, bytes: u64, used_bytes: u64) -> Self {
        Self {
            name,
            bytes,
            free_bytes: bytes.saturating_sub(used_bytes),
        }
    }
}

/// Reads the files below `root`, which is `/` outside of tests. A missing one sets no limit.
pub(super) fn read(root: &Path) -> Usage {
    let text = |path| read_to_string(root.join(path)).unwrap_or_default();
    let (status, host) = (text("proc/self/status"), text("proc/meminfo"));
    let anonymous_bytes = sum(&status, &["RssAnon:", "VmSwap:"]) << 10;
    let system = rustix::system::sysinfo();
    let host_bytes = (system.totalram + system.totalswap) as u64 * u64::from(system.mem_unit);
    let mut limits = vec![Limit::new("the host's memory", host_bytes, anonymous_bytes)];
    if !host.is_empty() {
        limits[0].free_bytes = sum(&host, &["MemAvailable:", "SwapFree:"]) << 10;
    }
    for (name, resource, counter) in [
        ("its limit on data (`ulimit -d`)", Resource::Data, "VmData:"),
        ("its limit on addresses (`ulimit -v`)", Resource::As, "VmSize:"),
    ] {
        let limit = |bytes| Limit::new(name, bytes, sum(&status, &[counter]) << 10);
        limits.extend(getrlimit(resource).current.map(limit));
    }
    let cgroups = text("proc/self/cgroup");
    for controller in &CONTROLLERS {
        // In a container, the path may name folders that are not mounted. Their parent is then the
        // container's own cgroup.
        let folders = controller.path(&cgroups).into_iter().flat_map(Path::ancestors);
        let folders = folders.map(|folder| root.join(controller.mount).join(folder));
        limits.extend(folders.filter_map(|folder| controller.limit(&folder, host_bytes)));
    }
    Usage {
        limits,
        anonymous_bytes,
    }
}

impl Controller {
    /// The process's cgroup, relative to the mount.
    fn path<'a>(&self, cgroups: &'a str) -> Option<&'a Path> {
        cgroups.lines().find_map(|line| {
            let (names, path) = line.split_once(':')?.1.split_once(":/")?;
            names
                .split(',')
                .any(|name| name == self.name)
                .then(|| Path::new(path))
        })
    }

    fn limit(&self, folder: &Path, host_bytes: u64) -> Option<Limit> {
        let number = |file| read_to_string(folder.join(file)).ok()?.trim().parse::<u64>().ok();
        let bytes = number(self.limit).filter(|bytes| *bytes < host_bytes)?;
        let cache_bytes = sum(&read_to_string(folder.join("memory.stat")).ok()?, &self.cache);
        let used_bytes = number(self.usage)?.saturating_sub(cache_bytes);
        Some(Limit::new("the memory of its cgroup", bytes, used_bytes))
    }
}

/// Adds the numbers of the lines that begin with these words.
fn sum(text: &str, names: &[&str]) -> u64 {
    let number = |line: &str| {
        let mut words = line.split_whitespace();
        words.next().filter(|name| names.contains(name))?;
        words.next()?.parse::<u64>().ok()
    };
    text.lines().filter_map(number).sum()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// The limit and the free bytes of each cgroup, with these files.
    fn cgroups(files: &[(&str, &str)]) -> Vec<(u64, u64)> {
        let root = tempfile::tempdir().expect("a folder");
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().expect("a folder")).expect("it is writable");
            fs::write(path, text).expect("it is writable");
        }
        let limits = read(root.path()).limits.into_iter();
        let of_cgroups = limits.filter(|limit| limit.name.contains("cgroup"));
        of_cgroups.map(|limit| (limit.bytes, limit.free_bytes)).collect()
    }

    #[test]
    fn each_cgroup_above_the_process_counts_without_its_page_cache() {
        let stat = "anon 500\nfile 350\nshmem 50\ninactive_file 200\nactive_file 100\n";
        let files = [
            ("proc/self/cgroup", "0::/a.slice/b.slice/kv.service\n"),
            ("sys/fs/cgroup/a.slice/b.slice/kv.service/memory.max", "1000\n"),
            ("sys/fs/cgroup/a.slice/b.slice/kv.service/memory.current", "900\n"),
            ("sys/fs/cgroup/a.slice/b.slice/kv.service/memory.stat", stat),
            ("sys/fs/cgroup/a.slice/b.slice/memory.max", "max\n"),
            ("sys/fs/cgroup/a.slice/memory.max", "4000\n"),
            ("sys/fs/cgroup/a.slice/memory.current", "4000\n"),
            ("sys/fs/cgroup/a.slice/memory.stat", stat),
        ];
        assert_eq!(cgroups(&files), [(1000, 400), (4000, 300)]);
    }

    #[test]
    fn a_container_of_version_1_has_its_cgroup_at_the_mount() {
        let files = |limit| {
            [
                ("proc/self/cgroup", "5:cpu:/other\n4:memory:/docker/1f\n0::/\n"),
                ("sys/fs/cgroup/memory/memory.limit_in_bytes", limit),
                ("sys/fs/cgroup/memory/memory.usage_in_bytes", "900\n"),
                (
                    "sys/fs/cgroup/memory/memory.stat",
                    "active_file 1\ntotal_active_file 70\n",
                ),
            ]
        };
        assert_eq!(cgroups(&files("1000\n")), [(1000, 170)]);
        assert_eq!(cgroups(&files("9223372036854771712\n")), []);
    }
}
