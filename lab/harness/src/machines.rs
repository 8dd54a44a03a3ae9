//! Hosts with a real systemd, Docker and Podman, whose power and network a test can cut.
//!
//! Each host is a Debian in namespaces of its own, with an ext4 disk on a loop device and Outlive
//! as a package. `machines/debian.sh` makes that Debian once, and `machines/hosts.sh` does the
//! rest. No network leads out of the rig.

use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::process::{ChildProcess, bound_to_this_thread};

const HOSTS: &str = include_str!("machines/hosts.sh");
/// A step that takes longer hangs.
const STEP_WITHIN: &str = "300s";
/// How long the rig's namespaces may take to appear, and its processes to end.
const SETTLES_WITHIN: Duration = Duration::from_secs(30);

/// The hosts `a`, `b` and `c`. They end with this value, or with the thread that has made it.
#[derive(Debug)]
pub struct Machines {
    /// Has the namespaces that contain the hosts and their switch.
    holder: ChildProcess,
    folder: PathBuf,
    cgroup: PathBuf,
    debian: PathBuf,
}

impl Machines {
    /// The names of the hosts. Host `a` is also `a.example`.
    pub const ALL: [char; 3] = ['a', 'b', 'c'];

    /// Boots the hosts, with their disks in `folder`, and installs the command `outlive` with the
    /// services in `packaging`. Needs root, loop devices and cgroup v2.
    ///
    /// # Errors
    /// What the step that has failed has printed.
    pub fn start(debian: &Path, outlive: &Path, packaging: &Path, folder: &Path) -> io::Result<Self> {
        let mut holder = Command::new("unshare");
        holder.args([
            "--net",
            "--mount",
            "--pid",
            "--fork",
            "--kill-child",
            "--mount-proc",
        ]);
        holder.args(["bash", "-c", "echo ready; while sleep 1000; do :; done"]);
        let holder = ChildProcess::start(&mut bound_to_this_thread(&holder), &folder.join("holder.log"))?;
        if !settles(|| holder.log().contains("ready")) {
            return Err(io::Error::other(holder.log()));
        }
        let machines = Self {
            cgroup: own_cgroup()?.join(format!("outlive-machines-{}", holder.id())),
            holder,
            folder: folder.to_owned(),
            debian: debian.to_owned(),
        };
        fs::create_dir(&machines.cgroup)?;
        machines.call(&[
            "make_hosts",
            &outlive.to_string_lossy(),
            &packaging.to_string_lossy(),
        ])?;
        Ok(machines)
    }

    /// The address of a host.
    #[must_use]
    pub fn address(host: char) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, host as u8 - b'a' + 1)
    }

    /// Runs a Bash script as root on a host, and returns all that it has printed.
    ///
    /// # Errors
    /// With that output, if a command fails.
    pub fn run(&self, host: char, script: &str) -> io::Result<String> {
        self.call(&["on", &host.to_string(), "bash", "-ec", script])
    }

    /// Does something to each of these hosts.
    ///
    /// # Errors
    /// What the step has printed.
    pub fn apply(&self, event: HostEvent, hosts: &[char]) -> io::Result<()> {
        let function = match event {
            HostEvent::Boot => "boot",
            HostEvent::ShutDown => "shut_down",
            HostEvent::CutPower => "cut_power",
            HostEvent::Silence => "silence",
            HostEvent::Resume => "resume",
            HostEvent::Isolate => "isolate",
            HostEvent::Reconnect => "reconnect",
        };
        let hosts: Vec<_> = hosts.iter().map(char::to_string).collect();
        let words = [function].into_iter().chain(hosts.iter().map(String::as_str));
        self.call(&Vec::from_iter(words)).map(drop)
    }

    /// Connects the calling thread to the hosts' switch, for good.
    ///
    /// # Errors
    /// If the rig has ended.
    pub fn plug_in(&self) -> io::Result<()> {
        let network = File::open(format!("/proc/{}/ns/net", self.holder.id()))?;
        Ok(move_into_link_name_space(
            network.as_fd(),
            Some(LinkNameSpaceType::Network),
        )?)
    }

    /// Calls a function of `hosts.sh`.
    fn call(&self, words: &[&str]) -> io::Result<String> {
        let namespace = |option, name| format!("--{option}=/proc/{}/ns/{name}", self.holder.id());
        let output = Command::new("timeout")
            .args(["--signal=KILL", STEP_WITHIN, "nsenter"])
            .args([
                namespace("net", "net"),
                namespace("mount", "mnt"),
                namespace("pid", "pid_for_children"),
            ])
            .args(["bash", "-c", HOSTS, "hosts.sh"])
            .args(words)
            .envs([
                ("FOLDER", &self.folder),
                ("CGROUP", &self.cgroup),
                ("DEBIAN", &self.debian),
            ])
            .stdin(Stdio::null())
            .output()?;
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        match output.status.success() {
            true => Ok(said),
            false => Err(io::Error::other(format!(
                "{words:?} ended with {}: {said}",
                output.status
            ))),
        }
    }
}

/// What can happen to a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostEvent {
    /// It starts. The step ends when its systemd answers, and its services may still be starting.
    Boot,
    /// It stops its services, and ends.
    ShutDown,
    /// Its link goes down, its disk loses what was not synced, and its processes die.
    CutPower,
    /// Its link goes down and its processes freeze. It closes no connection, and keeps its memory.
    Silence,
    /// Undoes [`Silence`](Self::Silence).
    Resume,
    /// It reaches no other host. Clients at the switch still reach it.
    Isolate,
    /// Undoes [`Isolate`](Self::Isolate).
    Reconnect,
}

impl Drop for Machines {
    fn drop(&mut self) {
        self.holder.kill();
        // A cgroup stays until its last process has ended.
        settles(|| remove_cgroup(&self.cgroup).is_ok() || !self.cgroup.exists());
    }
}

fn settles(is_done: impl Fn() -> bool) -> bool {
    let began = Instant::now();
    while !is_done() && began.elapsed() < SETTLES_WITHIN {
        thread::sleep(Duration::from_millis(50));
    }
    is_done()
}

/// This process's folder in the hierarchy of cgroup v2.
fn own_cgroup() -> io::Result<PathBuf> {
    let mut roots = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"]
        .map(Path::new)
        .into_iter();
    let root = roots.find(|root| root.join("cgroup.controllers").exists());
    let lines = fs::read_to_string("/proc/self/cgroup")?;
    let own = root.zip(lines.lines().find_map(|line| line.strip_prefix("0::/")));
    own.map(|(root, own)| root.join(own))
        .ok_or_else(|| io::Error::other("this machine has no cgroup v2"))
}

fn remove_cgroup(path: &Path) -> io::Result<()> {
    let mut inner = fs::read_dir(path)?
        .flatten()
        .map(|it| it.path())
        .filter(|it| it.is_dir());
    inner.try_for_each(|it| remove_cgroup(&it))?;
    fs::remove_dir(path)
}
