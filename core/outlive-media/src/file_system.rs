//! What the file system below a medium guarantees, and its pitfalls for an operator.
//!
//! A flush succeeds on every file system. On some it has no effect: in memory, or if the mount
//! options skip flushes. This module detects them through `/proc/self/mountinfo`.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use outlive_procfs::MountInfo;
use rustix::fs::{IFlags, Mode, OFlags, ioctl_getflags, open};

/// Most nested overlays that are examined.
const MOST_LAYERS: usize = 3;

/// The file system that holds a path.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileSystem {
    /// Its type, as `mount` names it: `ext4`, `btrfs`, `nfs4`.
    pub kind: String,
    /// Where it is mounted.
    pub mounted_at: PathBuf,
    /// Its pitfalls for a medium. Those that cost persistence come first.
    pub traps: Vec<Trap>,
}

/// A pitfall of a file system for a medium on it. Its text tells an operator what to do.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trap {
    /// Files are kept in memory.
    InMemory,
    /// Flushes do not reach the device.
    FlushesSkipped {
        /// The mount option, or another reason.
        option: String,
    },
    /// Each write goes to a new place. It needs free space on the disk even though the medium is
    /// allocated whole. On btrfs, an attribute of the file turns that off.
    CopyOnWrite,
    /// Blocks can be shared with a snapshot or a copy by reference. The next write to each shared
    /// block then needs free space.
    SharedBlocks,
    /// Files are stored on another machine.
    Network,
    /// Files belong to a container, and are deleted with it.
    Layer,
    /// A user-space program serves it (FUSE), and only that program knows what a flush does.
    Program,
    /// Like [`CopyOnWrite`](Self::CopyOnWrite), but `chattr +C` is no remedy, as on ZFS.
    NeedsFreeSpace,
}

/// Returns the file system of `path` and its pitfalls. If the file does not exist yet, uses the
/// nearest existing folder above it.
///
/// ```
/// let found = outlive_media::file_system(std::path::Path::new("/var/lib/outlive/unit.media"))?;
/// println!("{} on {}", found.kind, found.mounted_at.display());
/// if !found.keeps_flushed() {
///     println!("nothing here survives loss of power");
/// }
/// for trap in &found.traps {
///     println!("- {trap}");
/// }
/// # Ok::<(), std::io::Error>(())
/// ```
///
/// # Errors
/// The system's error if `/proc` is not mounted or the path cannot be reached.
pub fn file_system(path: &Path) -> io::Result<FileSystem> {
    let mount = Mount::of(path)?;
    let mut traps = mount.traps();
    let mut upper = mount.upper_folder();
    for _ in 0..MOST_LAYERS {
        // A process in a container cannot see below the container's own layer.
        let Some(below) = upper.and_then(|folder| Mount::of_existing(&folder).ok()) else {
            break;
        };
        traps.extend(below.traps());
        upper = below.upper_folder();
    }
    if mount.kind == "btrfs" && is_written_in_place(path) {
        traps.retain(|trap| *trap != Trap::CopyOnWrite);
        traps.push(Trap::SharedBlocks);
    }
    traps.sort_by_key(|trap| !trap.loses_flushed());
    traps.dedup();
    Ok(FileSystem {
        kind: mount.kind,
        mounted_at: mount.point,
        traps,
    })
}

impl FileSystem {
    /// Whether flushed bytes survive loss of power, as far as the file system says.
    pub fn keeps_flushed(&self) -> bool {
        !self.traps.iter().any(Trap::loses_flushed)
    }
}

impl Trap {
    /// Whether flushed bytes are lost with the power.
    pub fn loses_flushed(&self) -> bool {
        matches!(self, Self::InMemory | Self::FlushesSkipped { .. })
    }
}

impl fmt::Display for Trap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InMemory => f.write_str(
                "its files lie in memory and are gone after a restart of the machine: put the medium on a disk",
            ),
            Self::FlushesSkipped { option } => write!(
                f,
                "it does not flush to the device ({option}), so loss of power takes what was flushed: mount it without that"
            ),
            Self::CopyOnWrite => f.write_str(
                "it copies on write: writes fail when the disk is full, though the medium has its space; a medium that `outlive serve` makes \
                 is written in place, an older one is after `cp --reflink=never` into a folder with `chattr +C`",
            ),
            Self::NeedsFreeSpace => f.write_str(
                "it copies on write: writes fail when the disk is full, though the medium has its space; keep free space for it \
                 (ZFS: a `reservation` larger than the medium), or put the medium on ext4 or XFS",
            ),
            Self::SharedBlocks => f.write_str(
                "after a snapshot or `cp --reflink` of the medium its next writes need free space: keep some, or copy with `outlive copy`",
            ),
            Self::Network => f.write_str(
                "it lies on another machine: commits wait for the network, and survive loss of power only if the server flushes, too \
                 (NFS: exported with `sync`)",
            ),
            Self::Layer => {
                f.write_str("it belongs to a container and is deleted with it: put the medium on a volume")
            }
            Self::Program => f.write_str(
                "a program serves it (FUSE), which may ignore flushes: see its manual before you rely on persistence",
            ),
        }
    }
}

/// Whether btrfs writes this file in place. True for a file that does not exist yet, since a new
/// medium is created that way.
fn is_written_in_place(path: &Path) -> bool {
    match File::open(path) {
        Ok(file) => ioctl_getflags(&file).is_ok_and(|flags| flags.contains(IFlags::NOCOW)),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

/// A mount, as far as its pitfalls depend on it.
struct Mount {
    point: PathBuf,
    kind: String,
    source: String,
    /// Options of the mount and of the file system.
    options: Vec<String>,
}

impl From<MountInfo> for Mount {
    fn from(mount: MountInfo) -> Self {
        let options = mount.mount_options.into_iter().chain(mount.super_options);
        let whole =
            |(name, value): (String, Option<String>)| value.map_or(name.clone(), |it| format!("{name}={it}"));
        Self {
            point: mount.mount_point,
            kind: mount.fs_type,
            source: mount.mount_source.unwrap_or_default(),
            options: options.map(whole).collect(),
        }
    }
}

impl Mount {
    fn of(path: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        for existing in path.ancestors() {
            match Self::of_existing(existing) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                found => return found,
            }
        }
        Err(ErrorKind::NotFound.into())
    }

    /// The mount of an existing path. Found by its mount ID, since a later mount could cover the
    /// path.
    fn of_existing(path: &Path) -> io::Result<Self> {
        let file = open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        let of_file = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd()));
        let unknown = |_| io::Error::new(ErrorKind::Unsupported, "/proc is not mounted");
        let of_file = of_file.map_err(unknown)?;
        let mounts = outlive_procfs::mounts("self").map_err(unknown)?;
        let id = of_file.lines().find_map(|line| line.strip_prefix("mnt_id:"));
        let id = id.and_then(|id| id.trim().parse().ok());
        let unlisted = || {
            io::Error::new(
                ErrorKind::Unsupported,
                "the system does not say what is mounted there",
            )
        };
        mounts
            .into_iter()
            .find(|mount| Some(mount.mnt_id) == id)
            .map(Self::from)
            .ok_or_else(unlisted)
    }

    /// Where an overlay stores its changes.
    fn upper_folder(&self) -> Option<PathBuf> {
        let upper = |option: &String| option.strip_prefix("upperdir=").map(PathBuf::from);
        (self.kind == "overlay").then(|| self.options.iter().find_map(upper))?
    }

    fn traps(&self) -> Vec<Trap> {
        const IN_MEMORY: [&str; 5] = ["tmpfs", "ramfs", "devtmpfs", "hugetlbfs", "rootfs"];
        const NETWORK: [&str; 9] = [
            "nfs",
            "nfs4",
            "cifs",
            "smb3",
            "ceph",
            "9p",
            "afs",
            "glusterfs",
            "lustre",
        ];
        /// Options that keep a flush from the device, or from passing the device's cache.
        const SKIPPING: [&str; 8] = [
            "nobarrier",
            "barrier=0",
            "barrier=none",
            "fsync_mode=nobarrier",
            "volatile",
            "fsync=volatile",
            "nostrictsync",
            "sync=disabled",
        ];
        let kind = self.kind.as_str();
        let mut traps = Vec::new();
        let in_memory = ["/dev/ram", "/dev/zram"];
        if IN_MEMORY.contains(&kind) || in_memory.iter().any(|device| self.source.starts_with(device)) {
            traps.push(Trap::InMemory);
        }
        if kind == "vboxsf" {
            let option = "shared folders of VirtualBox know no flush".to_owned();
            traps.push(Trap::FlushesSkipped { option });
        }
        let skipping = self
            .options
            .iter()
            .find(|option| SKIPPING.contains(&option.as_str()));
        traps.extend(skipping.map(|option| Trap::FlushesSkipped {
            option: format!("mount option {option}"),
        }));
        match kind {
            "btrfs" => traps.push(Trap::CopyOnWrite),
            "zfs" | "bcachefs" | "nilfs2" => traps.push(Trap::NeedsFreeSpace),
            "xfs" | "ocfs2" => traps.push(Trap::SharedBlocks),
            "overlay" | "aufs" => traps.push(Trap::Layer),
            kind if NETWORK.contains(&kind) => traps.push(Trap::Network),
            kind if kind == "fuse" || kind.starts_with("fuse.") => traps.push(Trap::Program),
            _ => {}
        }
        traps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traps(line: &str) -> Vec<Trap> {
        Mount::from(MountInfo::from_line(line).unwrap()).traps()
    }

    fn skipped(option: &str) -> Trap {
        let option = format!("mount option {option}");
        Trap::FlushesSkipped { option }
    }

    #[test]
    fn what_loses_flushed_bytes_is_known() {
        assert_eq!(
            traps("24 1 0:22 / /dev/shm rw - tmpfs tmpfs rw"),
            [Trap::InMemory]
        );
        assert_eq!(traps("24 1 0:22 / /x rw - ramfs none rw"), [Trap::InMemory]);
        assert_eq!(traps("24 1 252:0 / /x rw - ext4 /dev/zram0 rw"), [Trap::InMemory]);
        for option in ["nobarrier", "barrier=0"] {
            let line = format!("24 1 8:1 / /x rw,noatime - ext4 /dev/sda1 rw,{option},data=ordered");
            assert_eq!(traps(&line), [skipped(option)]);
        }
        let line = "24 1 0:50 / / rw - overlay overlay rw,lowerdir=/l,upperdir=/u,workdir=/w,volatile";
        assert_eq!(traps(line), [skipped("volatile"), Trap::Layer]);
        assert_eq!(
            traps("24 1 0:50 / /x rw - cifs //server/x rw,nostrictsync"),
            [skipped("nostrictsync"), Trap::Network]
        );
        assert!(traps("24 1 0:50 / /x rw - vboxsf x rw")[0].loses_flushed());
    }

    #[test]
    fn what_only_surprises_takes_nothing_away() {
        let cases = [
            ("btrfs", Trap::CopyOnWrite),
            ("zfs", Trap::NeedsFreeSpace),
            ("xfs", Trap::SharedBlocks),
            ("nfs4", Trap::Network),
            ("fuse.sshfs", Trap::Program),
            ("overlay", Trap::Layer),
        ];
        for (kind, trap) in cases {
            let found = traps(&format!("24 1 0:50 / /x rw - {kind} source rw"));
            assert!(!trap.loses_flushed());
            assert_eq!(found, [trap]);
        }
        assert!(traps("24 1 0:50 / /x rw - ext4 /dev/sda1 rw,barrier=1").is_empty());
    }

    #[test]
    fn only_btrfs_gets_the_advice_for_btrfs() {
        let advice = |kind: &str| traps(&format!("24 1 0:50 / /x rw - {kind} source rw"))[0].to_string();
        assert!(advice("btrfs").contains("chattr +C"));
        assert!(advice("zfs").contains("reservation") && !advice("zfs").contains("chattr"));
    }

    #[test]
    fn the_file_system_of_a_path_that_does_not_exist_is_that_of_its_folder() {
        let folder = tempfile::tempdir().unwrap();
        let of_folder = file_system(folder.path()).unwrap();
        let missing = file_system(&folder.path().join("a/b")).unwrap();
        assert_eq!(
            (missing.kind, missing.mounted_at),
            (of_folder.kind, of_folder.mounted_at)
        );
        let proc = file_system(Path::new("/proc/self/status")).unwrap();
        assert_eq!(proc.kind, "proc");
    }
}
