//! Lists the persistent memory of this host, to help set up a unit.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use outlive_procfs::MountInfo;

use super::platform::{Device, Domain};
use crate::{Authority, Persistence};

/// Persistent memory that a unit could use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DaxInfo {
    /// A device DAX, or the folder where a file system is mounted with DAX.
    pub path: PathBuf,
    /// Bytes of a device; `None` for a file system.
    pub len: Option<u64>,
    /// What the platform promises about it.
    pub persistence: Persistence,
}

/// The persistent memory of this host, as its kernel lists it.
pub fn persistent_memory() -> Vec<DaxInfo> {
    survey(
        Path::new("/sys"),
        Path::new("/dev"),
        outlive_procfs::mounts("self").unwrap_or_default(),
    )
}

fn survey(sysfs: &Path, devices: &Path, mounts: Vec<MountInfo>) -> Vec<DaxInfo> {
    let listed = fs::read_dir(sysfs.join("bus/dax/devices"))
        .into_iter()
        .flatten()
        .flatten();
    let mut found: Vec<DaxInfo> = listed
        .filter_map(|entry| {
            let device = Device::at(&entry.path()).ok()?;
            Some(DaxInfo {
                path: devices.join(entry.file_name()),
                len: device.len().ok(),
                persistence: promised(device.domain()),
            })
        })
        .collect();
    found.extend(mounts.into_iter().filter_map(|mount| {
        let is_dax = mount
            .super_options
            .get("dax")?
            .as_deref()
            .is_none_or(|when| when == "always");
        let folder = mount.mount_point;
        let number = is_dax
            .then(|| fs::metadata(&folder).map(|found| found.dev()))?
            .ok()?;
        let device = Device::find(sysfs, "block", number).ok()?;
        Some(DaxInfo {
            path: folder,
            len: None,
            persistence: promised(device.domain()),
        })
    }));
    found.sort_by(|one, other| one.path.cmp(&other.path));
    found
}

fn promised(domain: Option<Domain>) -> Persistence {
    match domain {
        None => Persistence::PlacedOnly,
        Some(Domain::Memory) => Persistence::AfterWriteBack(Authority::Platform),
        Some(Domain::Caches) => Persistence::WhenPlaced(Authority::Platform),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn devices_are_listed_with_what_the_platform_says_of_them() {
        let root = tempfile::tempdir().unwrap();
        for (region, domain) in [
            ("region0", "memory_controller"),
            ("region1", "cpu_cache"),
            ("region2", "unknown"),
        ] {
            let name = region.replace("region", "dax") + ".0";
            let device = root.path().join(format!("devices/{region}/{name}"));
            fs::create_dir_all(&device).unwrap();
            fs::create_dir_all(root.path().join("bus/dax/devices")).unwrap();
            fs::write(device.join("size"), "1048576\n").unwrap();
            fs::write(
                root.path().join(format!("devices/{region}/persistence_domain")),
                domain,
            )
            .unwrap();
            symlink(&device, root.path().join("bus/dax/devices").join(&name)).unwrap();
        }
        let found = survey(root.path(), Path::new("/dev"), Vec::new());
        let promised: Vec<_> = found.iter().map(|info| info.persistence).collect();
        assert_eq!(
            promised,
            [
                Persistence::AfterWriteBack(Authority::Platform),
                Persistence::WhenPlaced(Authority::Platform),
                Persistence::PlacedOnly,
            ]
        );
        assert_eq!(found[0].path, Path::new("/dev/dax0.0"));
        assert_eq!(found[0].len, Some(1 << 20));
    }

    #[test]
    fn a_host_without_any_has_none() {
        let root = tempfile::tempdir().unwrap();
        let mounts = vec![MountInfo::from_line("1 0 8:1 / / rw - ext4 /dev/vda rw").unwrap()];
        assert_eq!(survey(root.path(), Path::new("/dev"), mounts), []);
    }
}
