//! What the kernel reports about persistent memory in sysfs.

use std::fs;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The unit of the kernel's bad block lists.
const SECTOR: u64 = 512;
/// Limit for volumes that consist of other volumes. More levels mean a cycle.
const MAX_DEPTH: usize = 8;

/// Where the platform's persistence domain begins. Bytes that have not reached it are lost with the
/// power.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Domain {
    /// Memory is inside, the processor's caches are not.
    Memory,
    /// The caches are inside, too: the platform saves them on power loss.
    Caches,
}

/// A device, by its folder in sysfs.
#[derive(Debug)]
pub(super) struct Device(PathBuf);

impl Device {
    /// Finds a device by its number. `kind` is `char` or `block`.
    pub(super) fn find(sysfs: &Path, kind: &str, number: u64) -> io::Result<Self> {
        let (major, minor) = (rustix::fs::major(number), rustix::fs::minor(number));
        fs::canonicalize(sysfs.join(format!("dev/{kind}/{major}:{minor}"))).map(Self)
    }

    /// The device of a sysfs folder, or of a link to one.
    pub(super) fn at(folder: &Path) -> io::Result<Self> {
        fs::canonicalize(folder).map(Self)
    }

    /// Whether it is a device DAX.
    pub(super) fn is_dax(&self) -> bool {
        let subsystem = fs::canonicalize(self.0.join("subsystem"));
        subsystem.is_ok_and(|subsystem| subsystem.ends_with("dax"))
    }

    /// Its length in bytes.
    pub(super) fn len(&self) -> io::Result<u64> {
        number(&self.0.join("size"))
    }

    /// The persistence domain that the platform reports, or `None` if it reports none. A volume on
    /// several devices has the weakest domain of them.
    pub(super) fn domain(&self) -> Option<Domain> {
        self.domain_within(MAX_DEPTH)
    }

    fn domain_within(&self, depth: usize) -> Option<Domain> {
        let said = self.0.ancestors().find_map(|folder| {
            let said = fs::read_to_string(folder.join("persistence_domain")).ok()?;
            Some(match said.trim() {
                "cpu_cache" => Some(Domain::Caches),
                "memory_controller" => Some(Domain::Memory),
                _ => None,
            })
        });
        if let Some(domain) = said {
            return domain;
        }
        let parts = fs::read_dir(self.0.join("slaves")).ok()?;
        let parts = parts.map(|part| {
            let part = fs::canonicalize(part.ok()?.path()).ok()?;
            Self(part).domain_within(depth.checked_sub(1)?)
        });
        // `None` is less than any domain, so one device without a promise decides.
        parts.min().flatten()
    }

    /// The unreadable ranges that the kernel knows, in bytes from the start of the device.
    pub(super) fn bad_blocks(&self) -> io::Result<Vec<Range<u64>>> {
        let is_region = |folder: &&Path| folder.join("persistence_domain").exists();
        let Some(region) = self.0.ancestors().find(is_region) else {
            return Ok(Vec::new());
        };
        let known = fs::read_to_string(region.join("badblocks"))?;
        if known.trim().is_empty() {
            return Ok(Vec::new());
        }
        let start = number(&self.0.join("resource"))?.saturating_sub(number(&region.join("resource"))?);
        let blocks = known.lines().filter_map(|line| {
            let (sector, count) = line.split_once(' ')?;
            let first = sector.parse::<u64>().ok()?.checked_mul(SECTOR)?;
            let end = first.checked_add(count.trim().parse::<u64>().ok()?.checked_mul(SECTOR)?)?;
            Some(first.saturating_sub(start)..end.saturating_sub(start))
        });
        Ok(blocks.filter(|block| !block.is_empty()).collect())
    }
}

/// Reads a number from sysfs: decimal, or hexadecimal with `0x`.
fn number(file: &Path) -> io::Result<u64> {
    let text = fs::read_to_string(file)?;
    let text = text.trim();
    let number = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    number.map_err(|error| io::Error::new(ErrorKind::InvalidData, format!("{}: {error}", file.display())))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// Laid out as on Linux: a region with a device DAX and a namespace's block device, and a
    /// volume on that block device.
    fn sysfs(domain: &str) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        let region = root.path().join("devices/ndbus0/region0");
        let (dax, disk) = (
            region.join("dax0.0/dax0.0"),
            region.join("namespace1.0/block/pmem1"),
        );
        let volume = root.path().join("devices/virtual/block/dm-0");
        let folders = [&dax, &disk, &volume.join("slaves"), &root.path().join("bus/dax")];
        for folder in folders
            .into_iter()
            .chain([&root.path().join("dev/char"), &root.path().join("dev/block")])
        {
            fs::create_dir_all(folder).unwrap();
        }
        for (file, content) in [
            (region.join("persistence_domain"), domain),
            (region.join("resource"), "0x100000000\n"),
            (region.join("badblocks"), ""),
            (dax.join("resource"), "0x100200000\n"),
            (dax.join("size"), "264241152\n"),
        ] {
            fs::write(file, content).unwrap();
        }
        for (link, to) in [
            (dax.join("subsystem"), root.path().join("bus/dax")),
            (root.path().join("dev/char/251:3"), dax),
            (root.path().join("dev/block/259:1"), disk.clone()),
            (root.path().join("dev/block/253:0"), volume.clone()),
            (volume.join("slaves/pmem1"), disk),
        ] {
            symlink(to, link).unwrap();
        }
        root
    }

    fn device(root: &tempfile::TempDir, kind: &str, major: u32, minor: u32) -> Device {
        Device::find(root.path(), kind, rustix::fs::makedev(major, minor)).unwrap()
    }

    #[test]
    fn what_the_platform_promises_is_found_above_every_device() {
        for (said, domain) in [
            ("cpu_cache\n", Some(Domain::Caches)),
            ("memory_controller\n", Some(Domain::Memory)),
            ("\n", None),
        ] {
            let root = sysfs(said);
            for (kind, major, minor) in [("char", 251, 3), ("block", 259, 1), ("block", 253, 0)] {
                assert_eq!(
                    device(&root, kind, major, minor).domain(),
                    domain,
                    "{kind} {major}"
                );
            }
        }
    }

    #[test]
    fn a_volume_promises_no_more_than_its_least_part() {
        let root = sysfs("cpu_cache\n");
        let disk = root.path().join("devices/virtual/block/sda");
        fs::create_dir_all(&disk).unwrap();
        symlink(disk, root.path().join("devices/virtual/block/dm-0/slaves/sda")).unwrap();
        assert_eq!(device(&root, "block", 253, 0).domain(), None);
    }

    #[test]
    fn a_device_is_described() {
        let root = sysfs("memory_controller\n");
        let dax = device(&root, "char", 251, 3);
        assert!(dax.is_dax());
        assert!(!device(&root, "block", 259, 1).is_dax());
        assert_eq!(dax.len().unwrap(), 252 << 20);
        assert_eq!(dax.bad_blocks().unwrap(), []);
    }

    #[test]
    fn bad_blocks_count_from_the_start_of_the_device() {
        let root = sysfs("memory_controller\n");
        let region = root.path().join("devices/ndbus0/region0");
        // One before the device, one across its start, one inside.
        fs::write(region.join("badblocks"), "0 8\n4095 2\n4112 1\n").unwrap();
        let bad = device(&root, "char", 251, 3).bad_blocks().unwrap();
        assert_eq!(bad, [0..512, 8192..8704]);
    }
}
