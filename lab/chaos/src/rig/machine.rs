//! One host of a rig: its commands, its link, its disk and its death.

use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::fs::{Advice, fadvise, syncfs};
use rustix::process::{Pid, Signal, kill_process};

use super::control::Order;
use super::{Rig, Speed, launch, path};
use crate::disk::loop_device::detach_when_unused;
use crate::lab::Host;
use crate::tool::succeed;

/// Gives a command the name and the boot id of its host, and the machine's cgroups, which the
/// output gate of `outlive run` needs.
const IDENTIFY: &str = r#"echo "$0" > /proc/sys/kernel/hostname
mount --rbind /run/cgroup /sys/fs/cgroup
mount --bind "$1" /proc/sys/kernel/random/boot_id; shift; exec "$@""#;
/// A killed process first waits for its requests to the disk.
const DIES_WITHIN: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// A host with its own address, name, boot id and folder.
#[derive(Clone, Copy, Debug)]
pub struct Machine<'a> {
    rig: &'a Rig,
    index: usize,
}

impl<'a> Machine<'a> {
    pub(super) fn new(rig: &'a Rig, index: usize) -> Self {
        Self { rig, index }
    }

    /// Its place in the [counters](super::Counters), from 0.
    pub fn index(self) -> usize {
        self.index
    }

    /// Such as `host1`.
    pub fn name(self) -> String {
        format!("host{}", self.index + 1)
    }

    /// Its network namespace.
    pub fn host(self) -> &'a Host {
        &self.rig.hosts[self.index]
    }

    /// Its IP address.
    pub fn address(self) -> IpAddr {
        self.host().address().parse().expect("a host has an IP address")
    }

    /// The folder at which its disk is mounted.
    pub fn folder(self) -> PathBuf {
        path(&self.name())
    }

    /// The context file of its `outlive` commands.
    pub fn context(self) -> PathBuf {
        self.folder().join("context.json")
    }

    /// The same command on this host. The child's process id is the program's.
    pub fn command(self, command: &Command) -> Command {
        let mut moved = self.host().command(Path::new("unshare"));
        moved
            .args(["--uts", "sh", "-ec", IDENTIFY, &self.name()])
            .arg(self.boot_id());
        moved.arg(command.get_program()).args(command.get_args());
        moved.env("OUTLIVE_CONTEXT", self.context());
        // These name things outside of the rig.
        for variable in [
            "XDG_RUNTIME_DIR",
            "http_proxy",
            "HTTP_PROXY",
            "https_proxy",
            "HTTPS_PROXY",
        ] {
            moved.env_remove(variable);
        }
        moved.env_remove(launch::ROLE);
        if self.index < self.rig.conditions.servers {
            moved.env("HOME", self.folder());
        }
        moved.envs(
            command
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        );
        if let Some(folder) = command.get_current_dir() {
            moved.current_dir(folder);
        }
        moved
    }

    /// Silently drops all packets from and to this host, or ends that.
    pub fn set_cut(self, is_cut: bool) -> io::Result<()> {
        let host = self.index;
        Order::Cut { host, is_cut }.send().map(drop)
    }

    /// Cuts the host off for this time, and returns when it is connected again.
    pub fn blip(self, time: Duration) -> io::Result<()> {
        self.set_cut(true)?;
        std::thread::sleep(time);
        self.set_cut(false)
    }

    /// Limits what the host can send in all.
    pub fn set_link_rate(self, mbit: NonZeroU32) -> io::Result<()> {
        let limit = format!("qdisc replace dev eth0 root tbf rate {mbit}mbit burst 128k latency 20ms");
        let limited = succeed(self.host().command(Path::new("tc")).args(limit.split(' ')));
        let explain = |why| io::Error::other(format!("a link rate needs the kernel module sch_tbf: {why}"));
        limited.map(drop).map_err(explain)
    }

    /// Changes the limits of its disk.
    ///
    /// # Errors
    /// If it has no disk.
    pub fn set_disk_speed(self, speed: Speed) -> io::Result<()> {
        let host = self.index;
        if host >= self.rig.devices.len() {
            let why = format!("{} has no disk: only servers have one, with --zones", self.name());
            return Err(io::Error::other(why));
        }
        Order::Disk { host, speed }.send().map(drop)
    }

    /// Cuts the host off, kills its processes, empties its page cache and gives it a new boot id.
    /// It stays [cut off](Self::set_cut). Unlike a power cut, this keeps unflushed writes.
    pub fn kill(self) -> io::Result<()> {
        self.set_cut(true)?;
        self.kill_processes()?;
        self.evict(&self.folder())?;
        self.renew_boot_id()
    }

    /// Kills its processes, deletes its files, and connects it again.
    pub fn reset(self) -> io::Result<()> {
        self.set_cut(false)?;
        self.kill_processes()?;
        succeed(
            Command::new("find")
                .arg(self.folder())
                .args(["-mindepth", "1", "-delete"]),
        )?;
        self.flush()
    }

    /// Writes its page cache to its disk.
    pub fn flush(self) -> io::Result<()> {
        Ok(syncfs(File::open(self.folder())?)?)
    }

    /// Drops a file or a folder from the page cache, except for pages that a process has mapped.
    pub fn evict(self, path: &Path) -> io::Result<()> {
        self.flush()?;
        let mut left = vec![path.to_owned()];
        while let Some(path) = left.pop() {
            let kind = path.symlink_metadata()?.file_type();
            if kind.is_file() {
                fadvise(File::open(path)?, 0, None, Advice::DontNeed)?;
            } else if kind.is_dir() {
                for entry in fs::read_dir(path)? {
                    left.push(entry?.path());
                }
            }
        }
        Ok(())
    }

    /// Mounts its disk, and limits its link.
    pub(super) fn install(self) -> io::Result<()> {
        fs::create_dir(self.folder())?;
        if let Some(device) = self.rig.devices.get(self.index) {
            // The option keeps ext4 from writing its inode tables during a measurement.
            let options = ["-t", "ext4", "-o", "noinit_itable"];
            succeed(Command::new("mount").args(options).arg(device).arg(self.folder()))?;
            detach_when_unused(device)?;
        }
        if let Some(mbit) = self.rig.conditions.link_mbit {
            self.set_link_rate(mbit)?;
        }
        self.renew_boot_id()
    }

    fn kill_processes(self) -> io::Result<()> {
        let began = Instant::now();
        while began.elapsed() < DIES_WITHIN {
            let ids = succeed(Command::new("ip").args(["netns", "pids", self.host().namespace()]))?;
            if ids.is_empty() {
                return Ok(());
            }
            for id in ids.lines().filter_map(|id| Pid::from_raw(id.parse().ok()?)) {
                // An error means that it has just ended.
                let _ = kill_process(id, Signal::KILL);
            }
            std::thread::sleep(LOOK_EVERY);
        }
        Err(io::Error::other(format!(
            "the processes of {} do not end",
            self.name()
        )))
    }

    fn boot_id(self) -> PathBuf {
        self.folder().with_extension("boot")
    }

    fn renew_boot_id(self) -> io::Result<()> {
        fs::write(self.boot_id(), fs::read("/proc/sys/kernel/random/uuid")?)
    }
}
