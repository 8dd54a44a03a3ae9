//! Recognises a recreated container before its engine has named it.
//!
//! It has the directory mounted where its predecessor had. The place matters, because a monitor
//! that mounts the host's root has the directory too, and does not belong to the service.

use std::path::PathBuf;

use outlive_directory::MOUNT_TYPE;
use outlive_procfs::MountInfo;
use rustix::fs::{major, minor};
use serde::{Deserialize, Serialize};

/// The directory, or a part of it, at a path in a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeptMount {
    pub(super) device: u64,
    pub(super) destination: PathBuf,
}

impl KeptMount {
    fn is(&self, mount: &MountInfo) -> bool {
        let device = format!("{}:{}", major(self.device), minor(self.device));
        mount.majmin == device && mount.mount_point == self.destination && mount.fs_type == MOUNT_TYPE
    }
}

pub(super) fn has_any(process: u32, kept: &[KeptMount]) -> bool {
    let mounts = outlive_procfs::mounts(process).unwrap_or_default();
    mounts.iter().any(|mount| kept.iter().any(|it| it.is(mount)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_directory_at_the_same_place_counts() {
        let mount = KeptMount {
            device: rustix::fs::makedev(0, 61),
            destination: "/data".into(),
        };
        let has = |device, at, kind| {
            mount.is(&MountInfo::from_line(&format!("9 8 {device} /db {at} rw - {kind} outlive rw")).unwrap())
        };
        assert!(has("0:61", "/data", MOUNT_TYPE));
        assert!(!has("0:62", "/data", MOUNT_TYPE));
        assert!(!has("0:61", "/rootfs/srv/wiki", MOUNT_TYPE));
        assert!(!has("0:61", "/data", "ext4"));
    }
}
