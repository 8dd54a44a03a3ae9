//! The disk of the unit and the manager: a small file system of its own that can be filled to the
//! last byte.
//!
//! It is ext4 on a loop device whose backing file is in memory. Commits on it count as persistent,
//! as on any disk, but no flush waits for real hardware. Without loop devices it is a tmpfs, on
//! which commits are only placed.
//!
//! The hosts of a rig have a [`volume`] instead, which is as slow as a cloud disk.

pub(crate) mod loop_device;
pub(crate) mod throttle;
pub(crate) mod volume;

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::tool::succeed;

/// Prefix of the name of a run's folder. The process id follows.
pub(crate) const FOLDER_PREFIX: &str = "outlive-chaos-";
/// Mount points in that folder: of the disk, and of the memory that holds its backing file.
const MOUNTED_AT: &str = "disk";
const MEMORY_AT: &str = "memory";
const IMAGE: &str = "image";
/// Space that ext4 needs for its metadata.
const METADATA_BYTES: u64 = 16 << 20;
const FILLER: &str = "filler";
/// The disk is filled in pieces of this size, then byte by byte.
const PIECE: usize = 64 << 10;

/// A mounted file system. Dropping it unmounts it.
#[derive(Debug)]
pub(crate) struct Disk {
    path: PathBuf,
    /// The tmpfs that holds the backing file; `None` if the disk is a tmpfs itself.
    memory: Option<PathBuf>,
}

impl Disk {
    /// The folder of a run's disk, whether or not a file system is mounted there.
    pub(crate) fn place(folder: &Path) -> PathBuf {
        folder.join(MOUNTED_AT)
    }

    /// Mounts a file system of this size in a run's folder.
    pub(crate) fn mount(folder: &Path, bytes: u64) -> io::Result<Self> {
        let (path, memory) = (Self::place(folder), folder.join(MEMORY_AT));
        mount_memory(&memory, bytes + 2 * METADATA_BYTES)?;
        // Built now, so that an error below unmounts what is already mounted.
        let disk = Self {
            path,
            memory: Some(memory),
        };
        match disk.mount_on_loop(bytes + METADATA_BYTES) {
            Ok(()) => Ok(disk),
            Err(error) => {
                eprintln!("SKIPPED: a disk on a loop device, so that commits are placed only: {error}");
                let path = disk.path.clone();
                drop(disk);
                mount_memory(&path, bytes)?;
                Ok(Self { path, memory: None })
            }
        }
    }

    fn mount_on_loop(&self, bytes: u64) -> io::Result<()> {
        let Some(memory) = &self.memory else { return Ok(()) };
        let image = memory.join(IMAGE);
        File::create(&image)?.set_len(bytes)?;
        std::fs::create_dir_all(&self.path)?;
        let format = ["-q", "-F", "-m", "0", "-N", "1024", "-J", "size=4"];
        succeed(Command::new("mkfs.ext4").args(format).arg(&image))?;
        succeed(
            Command::new("mount")
                .args(["-o", "loop"])
                .args([&image, &self.path]),
        )
        .map(drop)
    }

    /// Fills the disk to the last byte.
    pub(crate) fn fill(&self) -> io::Result<()> {
        let mut filler = File::create(self.path.join(FILLER))?;
        let zeros = vec![0; PIECE];
        let mut piece = PIECE;
        while piece > 0 {
            match filler.write(&zeros[..piece]) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::StorageFull => piece /= 2,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Frees the space that [`fill`](Self::fill) took.
    pub(crate) fn free(&self) {
        // The file is missing if the disk was not filled.
        let _ = std::fs::remove_file(self.path.join(FILLER));
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if is_mounted(&self.path) {
            unmount(&self.path);
        }
        if let Some(memory) = &self.memory {
            unmount(memory);
        }
    }
}

fn mount_memory(path: &Path, bytes: u64) -> io::Result<()> {
    std::fs::create_dir_all(path)?;
    let size = format!("size={bytes},mode=700");
    let mount = ["-t", "tmpfs", "-o", &size, "outlive-chaos"];
    succeed(Command::new("mount").args(mount).arg(path)).map(drop)
}

fn mounted() -> Vec<PathBuf> {
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let paths = mounts.lines().filter_map(|line| line.split(' ').nth(1));
    paths.map(PathBuf::from).collect()
}

fn is_mounted(path: &Path) -> bool {
    mounted().iter().any(|mounted| mounted == path)
}

/// Unmounts disks of runs that were killed. They are found by the folder's prefix, and left alone
/// while their process still exists. The folders stay, since they hold the logs.
pub(crate) fn unmount_stale() {
    // Newest first: a disk must be unmounted before the memory that backs it.
    for path in mounted().iter().rev() {
        if maker(path).is_some_and(|id| !Path::new(&format!("/proc/{id}")).exists()) {
            unmount(path);
        }
    }
}

/// The id of the process that mounted it, if it is a disk of this program.
fn maker(path: &Path) -> Option<u32> {
    let is_ours = path.ends_with(MOUNTED_AT) || path.ends_with(MEMORY_AT);
    let folder = path.parent().filter(|_| is_ours)?.file_name()?.to_str()?;
    folder
        .strip_prefix(FOLDER_PREFIX)?
        .split('-')
        .next()?
        .parse()
        .ok()
}

fn unmount(path: &Path) {
    // A loop device releases its backing file shortly after the unmount.
    let lazily = path.ends_with(MEMORY_AT).then_some("--lazy");
    let done = Command::new("umount").args(lazily).arg(path).status();
    if !done.is_ok_and(|status| status.success()) {
        eprintln!("a file system was left behind at {}", path.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_disks_are_known_as_such() {
        for ours in [
            "/tmp/outlive-chaos-12-a1b2/disk",
            "/tmp/outlive-chaos-12-a1b2/memory",
        ] {
            assert_eq!(maker(Path::new(ours)), Some(12), "{ours}");
        }
        for foreign in [
            "/tmp/outlive-chaos-12-a1b2",
            "/tmp/x/disk",
            "/tmp/outlive-chaos-x/disk",
            "/disk",
        ] {
            assert_eq!(maker(Path::new(foreign)), None, "{foreign}");
        }
    }
}
