//! A loop device with the queue of a cloud volume.
//!
//! The settings of a queue outlast the use of its device. So the device is a new one, far above the
//! system's own, and is deleted afterwards.
//!
//! # Safety
//! Common versions of `losetup` cannot delete a device, so this module makes that one `ioctl`.

#![allow(unsafe_code)]

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::ioctl::{IntegerSetter, Opcode, ioctl};

use crate::tool::succeed;

pub(crate) const CONTROL: &str = "/dev/loop-control";
const LOOP_CTL_REMOVE: Opcode = 0x4C81;
const NUMBERS: Range<usize> = 7700..8700;
/// Another rig may take a number between the check and the attempt.
const ATTEMPTS: usize = 16;
/// How long the kernel may take to write back and release the device's file system.
const RELEASED_WITHIN: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// Without a write cache, a flush costs only the writes that it causes.
const QUEUE: [(&str, &str); 5] = [
    ("scheduler", "none"),
    ("max_sectors_kb", "256"),
    ("nr_requests", "64"),
    ("read_ahead_kb", "128"),
    ("write_cache", "write through"),
];

/// Dropping it deletes the device.
pub(super) struct LoopDevice {
    number: usize,
    image: PathBuf,
}

impl LoopDevice {
    /// No other process may use an image of the same name.
    pub(super) fn attach(image: &Path) -> io::Result<Self> {
        let mut failure = io::Error::other("no loop device is free");
        let free = NUMBERS.filter(|number| !attribute(*number, "loop").exists());
        for number in free.take(ATTEMPTS) {
            let mut losetup = Command::new("losetup");
            losetup.args(["--direct-io=on", "--sector-size=4096"]);
            if let Err(error) = succeed(losetup.arg(path(number)).arg(image)) {
                failure = error;
                continue;
            }
            let image = image.to_owned();
            let device = Self { number, image };
            for (name, value) in QUEUE {
                let setting = attribute(number, "queue").join(name);
                fs::write(&setting, value)
                    .map_err(|error| io::Error::other(format!("{}: {error}", setting.display())))?;
            }
            return Ok(device);
        }
        Err(failure)
    }

    pub(super) fn path(&self) -> PathBuf {
        path(self.number)
    }

    /// Whether it still has this image. `None` if it has no image at all.
    fn is_ours(&self) -> Option<bool> {
        let image = fs::read_to_string(attribute(self.number, "loop/backing_file")).ok()?;
        Some(Path::new(image.trim()) == self.image)
    }

    fn delete(&self) -> io::Result<()> {
        if self.is_ours() == Some(true) {
            // This fails if the device has just detached itself.
            let _ = detach_when_unused(&self.path());
        }
        let (control, began) = (File::open(CONTROL)?, Instant::now());
        while self.is_ours() != Some(false) {
            // SAFETY: By loop(4), this request takes the device's number as an integer. It accesses
            // no memory of the caller.
            match unsafe { ioctl(&control, IntegerSetter::<LOOP_CTL_REMOVE>::new_usize(self.number)) } {
                Ok(()) | Err(Errno::NODEV) => break,
                Err(Errno::BUSY) if began.elapsed() < RELEASED_WITHIN => std::thread::sleep(LOOK_EVERY),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        if let Err(error) = self.delete() {
            eprintln!("{} was left behind: {error}", self.path().display());
        }
    }
}

/// Lets the kernel detach the device from its image as soon as it is not mounted.
pub(crate) fn detach_when_unused(device: &Path) -> io::Result<()> {
    succeed(Command::new("losetup").arg("--detach").arg(device)).map(drop)
}

fn path(number: usize) -> PathBuf {
    format!("/dev/loop{number}").into()
}

fn attribute(number: usize, name: &str) -> PathBuf {
    format!("/sys/block/loop{number}/{name}").into()
}
