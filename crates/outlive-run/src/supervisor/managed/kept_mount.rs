//! Recognises a recreated container before its engine has named it.
//!
//! It has the directory mounted where its predecessor had. The place matters, because a monitor
//! that mounts the host's root has the directory too, and does not belong to the service.

use std::fs;
use std::path::PathBuf;

use outlive_directory::MOUNT_TYPE;
use rustix::fs::{major, minor};
use serde::{Deserialize, Serialize};

use crate::supervisor::health::mounts::unescaped;

/// The directory, or a part of it, at a path in a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeptMount {
    pub(super) device: u64,
    pub(super) destination: PathBuf,
}

impl KeptMount {
    fn is_in(&self, table: &str) -> bool {
        let device = format!("{}:{}", major(self.device), minor(self.device));
        table.lines().any(|line| {
            let mut fields = line.split(' ');
            fields.nth(2) == Some(&device)
                && fields.nth(1).is_some_and(|at| unescaped(at) == self.destination)
                && line.contains(&format!(" - {MOUNT_TYPE} "))
        })
    }
}

pub(super) fn has_any(process: u32, mounts: &[KeptMount]) -> bool {
    let table = fs::read(format!("/proc/{process}/mountinfo")).unwrap_or_default();
    let table = String::from_utf8_lossy(&table);
    mounts.iter().any(|mount| mount.is_in(&table))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_directory_at_the_same_place_counts() {
        let mount = KeptMount {
            device: rustix::fs::makedev(0, 61),
            destination: "/my data".into(),
        };
        let has = |device, at, kind| mount.is_in(&format!("9 8 {device} /db {at} rw - {kind} outlive rw\n"));
        assert!(has("0:61", r"/my\040data", MOUNT_TYPE));
        assert!(!has("0:62", r"/my\040data", MOUNT_TYPE));
        assert!(!has("0:61", "/rootfs/srv/wiki", MOUNT_TYPE));
        assert!(!has("0:61", r"/my\040data", "ext4"));
    }
}
