//! What a folder needs beyond the calls of an object store.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use crate::format::Id;

/// A file that holds room for the heads which an expiry commits before it may delete anything.
const RESERVE: &str = "reserve";
const RESERVE_BYTES: usize = 256 << 10;

/// Creates the folders of a backup durably, for their owner alone: objects may be unencrypted.
pub(crate) fn create(folder: &Path) -> io::Result<()> {
    for inner in ["heads", "data"].map(|name| folder.join(name)) {
        let missing = inner.ancestors().take_while(|path| !path.exists()).count();
        DirBuilder::new().recursive(true).mode(0o700).create(&inner)?;
        // A writer whose folder was removed has created it again, with the usual mode. Some file
        // systems have no modes.
        drop(fs::set_permissions(&inner, PermissionsExt::from_mode(0o700)));
        for parent in inner.ancestors().skip(1).take(missing) {
            File::open(parent)?.sync_all()?;
        }
    }
    Ok(())
}

/// Gives a file to the owner of its folder, so that a service can read what root has written there.
pub(super) fn inherit_owner(file: &Path) {
    if let Some(Ok(folder)) = file.parent().map(fs::metadata) {
        // Only root may, and some file systems have no owners.
        drop(std::os::unix::fs::lchown(
            file,
            Some(folder.uid()),
            Some(folder.gid()),
        ));
    }
}

/// Creates the reserve, unless it is whole.
pub(crate) fn reserve(folder: &Path) -> io::Result<()> {
    let path = folder.join(RESERVE);
    if fs::metadata(&path).is_ok_and(|found| found.len() == RESERVE_BYTES as u64) {
        return Ok(());
    }
    // Zeros take no room on a file system that compresses.
    let mut noise = vec![0; RESERVE_BYTES];
    fastrand::fill(&mut noise);
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path)?.write_all(&noise)
}

pub(crate) fn release_reserve(folder: &Path) {
    // There may be none.
    drop(fs::remove_file(folder.join(RESERVE)));
}

/// Removes what listings do not show: empty folders and half-written files of the writers before
/// `epoch`.
pub(crate) fn tidy(folder: &Path, epoch: u64) -> io::Result<()> {
    let remove_unfinished = |inner: &Path| {
        for file in fs::read_dir(inner)? {
            let path = file?.path();
            let name = path.strip_prefix(folder).ok().and_then(Path::to_str);
            let id = name.and_then(|name| Id::parse(name.split_once('#')?.0));
            if id.is_some_and(|id| id.epoch > 0 || id.number < epoch) {
                fs::remove_file(path)?;
            }
        }
        io::Result::Ok(())
    };
    remove_unfinished(&folder.join("heads"))?;
    for writer in fs::read_dir(folder.join("data"))? {
        let writer = writer?;
        if writer
            .file_name()
            .to_string_lossy()
            .parse()
            .is_ok_and(|other: u64| other < epoch)
        {
            for inner in fs::read_dir(writer.path())? {
                let inner = inner?.path();
                remove_unfinished(&inner)?;
                // Both calls fail for a folder that still has objects.
                drop(fs::remove_dir(inner));
            }
            drop(fs::remove_dir(writer.path()));
        }
    }
    Ok(())
}

/// Whether the folder is in a service's `PrivateTmp=`.
pub(crate) fn is_private_tmp(folder: &Path) -> bool {
    outlive_procfs::mounts("self").is_ok_and(|mounts| is_private_in(&mounts, folder))
}

fn is_private_in(mounts: &[outlive_procfs::MountInfo], folder: &Path) -> bool {
    let above = mounts
        .iter()
        .filter(|mount| folder.starts_with(&mount.mount_point));
    // Of several mounts at one point, the last one is on top.
    let nearest = above.max_by_key(|mount| &mount.mount_point);
    nearest.is_some_and(|mount| mount.root.contains("/systemd-private-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_services_own_temporary_folder_is_recognised() {
        let mounts = "1 0 8:1 / / ro - ext4 /dev/sda1 rw\n\
            2 1 8:2 / /var/tmp rw - ext4 /dev/sda2 rw\n\
            3 2 8:2 /systemd-private-1-outlive-backup.service-a/tmp /var/tmp rw - ext4 /dev/sda2 rw\n\
            4 3 8:3 / /var/tmp/bound rw - ext4 /dev/sda3 rw\n";
        let mounts = Vec::from_iter(mounts.lines().flat_map(outlive_procfs::MountInfo::from_line));
        let folders = ["/var/tmp/site", "/var/tmp/bound/site", "/var/tmp2", "/tmp/site"];
        assert_eq!(
            folders.map(|it| is_private_in(&mounts, it.as_ref())),
            [true, false, false, false]
        );
    }
}
