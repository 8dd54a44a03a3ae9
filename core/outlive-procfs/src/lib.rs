//! Internal to Outlive: reads the files of `/proc` with the parsers of `procfs-core`.
//!
//! That crate's own readers fail on a whole file if one name in it is not UTF-8, and any user can
//! give a process or a mount such a name. Here, each such byte becomes U+FFFD instead.

use std::fmt::Display;
use std::path::PathBuf;
use std::{fs, io};

pub use procfs_core::net::InterfaceDeviceStatus;
use procfs_core::process::MountInfos;
pub use procfs_core::process::{Io, MMPermissions, MMapPath, MemoryMap, MemoryMaps, MountInfo, Stat, Status};
pub use procfs_core::{FromRead, Meminfo};

/// Parses a file of a process, which is named by its id or as `self`.
///
/// # Errors
/// If the process has ended, or may not be inspected.
pub fn read<T: FromRead>(process: impl Display, file: &str) -> io::Result<T> {
    parse(&fs::read(format!("/proc/{process}/{file}"))?)
}

/// The ids of all processes.
pub fn processes() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The mounts that a process sees. Only the kernel is asked, so no file system can make this wait.
///
/// # Errors
/// As for [`read`].
pub fn mounts(process: impl Display) -> io::Result<Vec<MountInfo>> {
    read(process, "mountinfo").map(unescaped)
}

fn parse<T: FromRead>(bytes: &[u8]) -> io::Result<T> {
    T::from_read(String::from_utf8_lossy(bytes).as_bytes()).map_err(io::Error::other)
}

/// The kernel writes four characters of a path in octal, and the parser leaves them so.
fn unescaped(MountInfos(mut mounts): MountInfos) -> Vec<MountInfo> {
    let escapes = [(r"\040", " "), (r"\011", "\t"), (r"\012", "\n"), (r"\134", r"\")];
    let plain = |text: &str| {
        escapes
            .iter()
            .fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
    };
    for mount in &mut mounts {
        mount.mount_point = PathBuf::from(plain(&mount.mount_point.to_string_lossy()));
        let options = mount.super_options.values_mut().flatten();
        options.for_each(|value| *value = plain(value));
    }
    mounts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_with_any_name_hides_no_other() {
        let table = b"1 0 8:1 / /caf\xe9 rw - ext4 /dev/sda1 rw\n\
            2 1 0:9 / /my\\040disk\\134040 rw - overlay overlay upperdir=/up\\040per\n";
        let mounts = unescaped(parse(table).unwrap());
        let points = Vec::from_iter(mounts.iter().map(|it| it.mount_point.to_str().unwrap()));
        assert_eq!(points, ["/caf\u{fffd}", r"/my disk\040"]);
        assert_eq!(mounts[1].super_options["upperdir"].as_deref(), Some("/up per"));
    }

    #[test]
    fn a_thread_with_any_name_is_read() {
        fs::write("/proc/thread-self/comm", b"a) \xff (b:").unwrap();
        let process = std::process::id().cast_signed();
        assert_eq!(read::<Status>("thread-self", "status").unwrap().tgid, process);
        assert_eq!(
            read::<Stat>("thread-self", "stat").unwrap().comm,
            "a) \u{fffd} (b:"
        );
    }
}
