//! The parts of a virtual machine: QEMU, kernels and the guest's files. The scripts in
//! `lab/vm/` build them once, and each use checks them.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;

use super::Trouble;
use crate::step::{Failure, IMPOSSIBLE, root};

/// The environment variable for a cache folder other than `target/vm`.
const CACHE: &str = "OUTLIVE_VM_CACHE";

/// A kernel for the guest, and the Debian suite that contains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Kernel {
    pub(super) name: &'static str,
    suite: &'static str,
}

/// The first is the default. 6.1 does not support RDMA FLUSH.
pub(super) const KERNELS: &[Kernel] = &[
    Kernel {
        name: "6.12",
        suite: "trixie",
    },
    Kernel {
        name: "6.1",
        suite: "bookworm",
    },
];

/// The cache with everything that one kernel needs.
#[derive(Debug)]
pub(super) struct Bed {
    cache: PathBuf,
    linux: PathBuf,
}

impl Bed {
    /// Builds the missing parts, which needs a Debian mirror. After that no network is needed.
    pub(super) fn ready(kernel: Kernel) -> Result<Self, Trouble> {
        if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
            return Err(Trouble::Unavailable("it needs Linux on x86-64".to_owned()));
        }
        let (cache, _lock) = lock()?;
        let linux = cache.join(format!("linux-{}", kernel.name));
        SYSTEM.build(&cache.join("system"), &cache, &[])?;
        LINUX.build(&linux, &cache, &[kernel.name, kernel.suite])?;
        Ok(Self { cache, linux })
    }

    /// The module with software iWARP for this kernel. It is compiled at first use.
    pub(super) fn siw(&self, kernel: Kernel) -> Result<PathBuf, Trouble> {
        let (cache, _lock) = lock()?;
        let folder = cache.join(format!("siw-{}", kernel.name));
        SIW.build(&folder, &cache, &[kernel.name, kernel.suite])?;
        Ok(folder.join("siw.ko"))
    }

    /// The command for QEMU with its own libraries and firmware, and the guest's kernel and files.
    pub(super) fn qemu(&self) -> Vec<String> {
        let system = |path: &str| self.cache.join("system").join(path).display().to_string();
        let linux = |path: &str| self.linux.join(path).display().to_string();
        vec![
            system("lib64/ld-linux-x86-64.so.2"),
            "--library-path".to_owned(),
            system("usr/lib/x86_64-linux-gnu"),
            system("usr/bin/qemu-system-x86_64"),
            "-L".to_owned(),
            system("usr/share/qemu"),
            "-L".to_owned(),
            system("usr/share/seabios"),
            "-kernel".to_owned(),
            linux("vmlinuz"),
            "-initrd".to_owned(),
            linux("initramfs"),
        ]
    }

    /// A subfolder of the cache for the files of runs.
    pub(super) fn folder(&self, name: &str) -> io::Result<PathBuf> {
        let folder = self.cache.join(name);
        fs::create_dir_all(&folder)?;
        Ok(folder)
    }

    /// Creates a folder for one run. Folders of killed runs are removed first.
    pub(super) fn run_folder(&self) -> io::Result<RunFolder> {
        let runs = self.folder("runs")?;
        for old in fs::read_dir(&runs)? {
            let old = old?.path();
            let left_behind = File::open(old.join("lock")).is_ok_and(|lock| lock.try_lock().is_ok());
            if left_behind {
                fs::remove_dir_all(old)?;
            }
        }
        let folder = tempfile::Builder::new().prefix("run-").tempdir_in(runs)?;
        // The lock file gets its final name only after it is locked. Otherwise another process
        // could take this folder for an old one and remove it.
        let (unnamed, named) = (folder.path().join("new"), folder.path().join("lock"));
        let lock = File::create(&unnamed)?;
        lock.lock()?;
        fs::rename(unnamed, named)?;
        Ok(RunFolder { folder, _lock: lock })
    }
}

/// Returns the locked cache. A second process waits, and then uses what the first one has built.
fn lock() -> Result<(PathBuf, File), Failure> {
    let cache = std::env::var_os(CACHE).map_or_else(|| root().join("target/vm"), PathBuf::from);
    let unusable = |error| Failure::check(format!("cannot use the cache {}", cache.display()), error);
    fs::create_dir_all(&cache).map_err(unusable)?;
    let cache = cache.canonicalize().map_err(unusable)?;
    let lock = File::create(cache.join("lock")).map_err(unusable)?;
    lock.lock().map_err(unusable)?;
    Ok((cache, lock))
}

/// The folder of one run. Dropping this removes it.
#[derive(Debug)]
pub(super) struct RunFolder {
    folder: TempDir,
    /// Held for the whole run.
    _lock: File,
}

impl RunFolder {
    pub(super) fn path(&self) -> &Path {
        self.folder.path()
    }
}

/// A script that builds a folder of the cache.
struct Script {
    path: &'static str,
    /// The content on which the folder depends. A change causes a rebuild.
    recipe: &'static str,
}

const SYSTEM: Script = Script {
    path: "lab/vm/system.sh",
    recipe: concat!(
        include_str!("../../../lab/vm/packages.sh"),
        include_str!("../../../lab/vm/system.sh")
    ),
};

const LINUX: Script = Script {
    path: "lab/vm/linux.sh",
    recipe: concat!(
        include_str!("../../../lab/vm/packages.sh"),
        include_str!("../../../lab/vm/linux.sh"),
        include_str!("../../../lab/vm/init")
    ),
};

/// Software iWARP, which Debian's kernels do not include.
const SIW: Script = Script {
    path: "lab/vm/siw.sh",
    recipe: concat!(
        include_str!("../../../lab/vm/packages.sh"),
        include_str!("../../../lab/vm/siw.sh")
    ),
};

impl Script {
    /// Builds the folder, unless it is intact and the same script has built it.
    fn build(&self, folder: &Path, cache: &Path, arguments: &[&str]) -> Result<(), Trouble> {
        let recipe = folder.join("recipe");
        if fs::read(&recipe).is_ok_and(|known| known == self.recipe.as_bytes()) && whole(folder) {
            return Ok(());
        }
        eprintln!("building {} (once) ...", folder.display());
        let mut command = Command::new(root().join(self.path));
        command.arg(cache).args(arguments).stdin(Stdio::null());
        let output = command.output().map_err(|source| Failure::Start {
            command: self.path.to_owned(),
            source,
        })?;
        let said = String::from_utf8_lossy(&output.stderr);
        match output.status.code() {
            Some(0) => fs::write(&recipe, self.recipe)
                .map_err(|error| Failure::check(format!("cannot write {}", recipe.display()), error).into()),
            Some(code) if code == i32::from(IMPOSSIBLE) => {
                let why = said.trim().lines().last().unwrap_or_default();
                Err(Trouble::Unavailable(why.to_owned()))
            }
            _ => {
                Err(Failure::check(format!("{} ended with {}", self.path, output.status), said.trim()).into())
            }
        }
    }
}

/// Whether the folder still has the files that were built.
fn whole(folder: &Path) -> bool {
    let mut check = Command::new("sha256sum");
    check.args(["--check", "--status", "sums"]).current_dir(folder);
    check
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// Runs a command without output. If it fails, the error has its messages.
pub(super) fn quiet(command: &mut Command) -> Result<(), String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot run {name}: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!(
            "{name} ended with {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        )),
    }
}
