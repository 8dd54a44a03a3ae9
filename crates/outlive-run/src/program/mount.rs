//! Namespaces and mounts of the program.

use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;

use nix::sched::{CloneFlags, unshare};
use outlive_directory::{MOUNT_TYPE, is_our_mount};
use rustix::fs::{AtFlags, Mode, OFlags, StatxFlags, open, statfs, statx};
use rustix::io::Errno;
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_change, unmount};
use rustix::process::{getegid, geteuid};
use rustix::thread::{CapabilitySet, capabilities};

use super::channel::{Failure, Step};

pub(crate) const FUSE_DEVICE: &str = "/dev/fuse";

/// Enters a mount namespace of its own. Without the right to mount it enters a user namespace
/// first, which gives it that right over its own mounts.
pub(super) fn enter_own_namespace() -> Result<(), Failure> {
    if !may_mount() {
        enter_user_namespace().map_err(Step::UserNamespace.failed())?;
    }
    detach_mounts().map_err(Step::Namespaces.failed())
}

/// Whether this process may mount where other programs see it.
#[must_use]
pub fn may_mount() -> bool {
    capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::SYS_ADMIN))
}

/// Enters a copy of the present mount namespace. The host's later mounts still appear in it, and a
/// disk that the host unmounts is not kept busy; nothing that is mounted here appears on the host.
pub(super) fn detach_mounts() -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount_change(
        "/",
        MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC,
    )?;
    Ok(())
}

/// Keeps what the host mounts later over or inside the directory from this namespace: the program
/// would write there, and nothing of it would be kept.
pub(super) fn shield(directory: &Path) {
    // It fails if the mount has been removed already. The supervisor warns of such mounts anyway.
    let _ = mount_change(directory, MountPropagationFlags::PRIVATE);
}

/// The user keeps its number, because some programs (PostgreSQL) refuse to run as root.
fn enter_user_namespace() -> io::Result<()> {
    let (uid, gid) = (geteuid().as_raw(), getegid().as_raw());
    unshare(CloneFlags::CLONE_NEWUSER)?;
    // An ordinary user may map its group only after it has given up the right to change groups.
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/uid_map", format!("{uid} {uid} 1"))?;
    fs::write("/proc/self/gid_map", format!("{gid} {gid} 1"))
}

/// A FUSE file system that this process mounted.
pub(crate) struct FuseMount {
    /// Its root. The path may lead to a later mount by the time that this one is removed.
    root: OwnedFd,
}

impl FuseMount {
    /// Mounts over the directory, and returns the device over which the kernel sends its requests.
    pub(super) fn new(directory: &Path) -> Result<(Self, OwnedFd), Failure> {
        Self::with(directory, MountFlags::empty())
    }

    /// The same for a file system that cannot be changed.
    pub(crate) fn read_only(directory: &Path) -> io::Result<(Self, OwnedFd)> {
        Self::with(directory, MountFlags::RDONLY)
            .map_err(|failure| io::Error::from_raw_os_error(failure.errno))
    }

    fn with(directory: &Path, flags: MountFlags) -> Result<(Self, OwnedFd), Failure> {
        // Opened here, since the kernel wants the device to be of the mount's user namespace.
        let device = File::options().read(true).write(true).open(FUSE_DEVICE);
        let device: OwnedFd = device.map_err(Step::OpenDevice.failed())?.into();
        let options =
            CString::new(crate::mount::mount_options(device.as_fd())).map_err(Step::Mount.failed())?;
        let flags = flags | MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOATIME;
        mount("outlive", directory, MOUNT_TYPE, flags, options.as_c_str()).map_err(Step::Mount.failed())?;
        Ok((Self::at(directory).map_err(Step::Mount.failed())?, device))
    }

    /// Asks the kernel only: the server may not answer.
    fn at(directory: &Path) -> io::Result<Self> {
        let root = open(directory, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Self { root })
    }

    /// Unmounts it, and ends its connection. Each request that a process waits for fails, so that
    /// it can be killed, and no process of the host goes on using the directory.
    pub(crate) fn remove(&self) {
        // Older kernels allow the first only to the host's root, and not every system has the
        // second.
        let _ = self.unmount(UnmountFlags::FORCE);
        if let Some(connection) = self.connection() {
            let _ = fs::write(format!("/sys/fs/fuse/connections/{connection}/abort"), "1");
        }
    }

    fn unmount(&self, flags: UnmountFlags) -> io::Result<()> {
        let root = format!("/proc/self/fd/{}", self.root.as_raw_fd());
        Ok(unmount(root, flags | UnmountFlags::DETACH)?)
    }

    /// The number of its connection below `/sys/fs/fuse/connections`, and of its device.
    fn connection(&self) -> Option<u32> {
        let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
        Some(
            statx(&self.root, "", flags, StatxFlags::empty())
                .ok()?
                .stx_dev_minor,
        )
    }
}

/// Removes a mount whose server is dead, as one with `shared_mount` is after the death of all its
/// processes. Every access fails with "transport endpoint is not connected" until then.
///
/// # Errors
/// If it cannot be unmounted.
pub fn remove_dead_mount(directory: &Path) -> io::Result<bool> {
    // The kernel would answer `stat` from its cache.
    if !matches!(statfs(directory), Err(Errno::NOTCONN | Errno::CONNABORTED)) {
        return Ok(false);
    }
    let mount = FuseMount::at(directory)?;
    match is_our_mount(&mount.root)?.then(|| mount.unmount(UnmountFlags::empty())) {
        Some(Err(error)) if is_our_mount(&mount.root)? => Err(error),
        removed => Ok(removed.is_some()),
    }
}

/// Mounts a `/proc` that shows the processes of this namespace.
pub(super) fn mount_proc() {
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    // Containers hide parts of `/proc`, and the kernel then refuses a whole one to an ordinary
    // user. The old one stays: it has the host's numbers, but `/proc/self` is right.
    let _ = mount("proc", "/proc", "proc", flags, None);
}
