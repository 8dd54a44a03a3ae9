//! A small disk for a single test. Only root can mount it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use outlive_media::{MediaSpec, Volume};
use rustix::fs::{FallocateFlags, fallocate};

/// A small disk in a file, unmounted on drop.
pub(crate) struct Disk {
    pub(crate) at: PathBuf,
    _folder: tempfile::TempDir,
}

impl Disk {
    /// Returns `None` and prints a message if this machine lacks the tools or the permission.
    pub(crate) fn mount(format: &[&str], len: u64) -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let (image, at) = (folder.path().join("image"), folder.path().join("disk"));
        File::create(&image).unwrap().set_len(len).unwrap();
        fs::create_dir(&at).unwrap();
        let succeeds = |program: &str, arguments: &[&Path]| {
            let run = Command::new(program)
                .args(arguments)
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .status();
            run.is_ok_and(|status| status.success())
        };
        let mut arguments: Vec<&Path> = format[1..].iter().map(Path::new).collect();
        arguments.push(&image);
        let is_mounted = rustix::process::geteuid().is_root()
            && succeeds(format[0], &arguments)
            && succeeds("mount", &[Path::new("-o"), Path::new("loop"), &image, &at]);
        if !is_mounted {
            println!(
                "SKIPPED: no {} here, or no right to mount what it makes",
                format[0]
            );
        }
        is_mounted.then_some(Self { at, _folder: folder })
    }

    pub(crate) fn open(&self, size: Option<u64>) -> Volume {
        let path = self.at.join("unit.media");
        MediaSpec::File { path, size }.open_volume().unwrap()
    }

    /// Takes all free space.
    pub(crate) fn fill(&self) {
        let file = File::create(self.at.join("others")).unwrap();
        let (mut at, mut piece) = (0, 64 << 20);
        while piece >= 4096 {
            match fallocate(&file, FallocateFlags::empty(), at, piece) {
                Ok(()) => at += piece,
                Err(_) => piece /= 2,
            }
        }
        file.sync_all().unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.at).status();
    }
}
