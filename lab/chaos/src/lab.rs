//! Hosts on one machine: network namespaces, joined by a switch in this process (`wire.rs`).
//!
//! Needs root, `/dev/net/tun`, and `ip` from iproute2, which is installed with `apt-get` if it is
//! missing. The names of the namespaces contain the process id. Dropping the lab removes them. The
//! next lab removes namespaces of processes that were killed.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde::{Deserialize, Serialize};
use tappers::{Interface, Tap};

pub use crate::wire::Link;
use crate::wire::{Wire, ethernet_address};

/// The prefix of all addresses in a lab. Namespaces are isolated: no packet leaves them.
const NETWORK: &str = "10.77.0";
/// Prefix of every namespace's name. The process id follows.
const PREFIX: &str = "olc";
/// Large, since each frame costs the switch two system calls.
const MTU: &str = "9000";

/// Numbers the labs of this process, so that concurrent labs have different names.
static LABS: AtomicU32 = AtomicU32::new(0);

/// Reasons why a lab cannot be created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LabError {
    /// Creating namespaces needs root.
    #[error("network namespaces need root: run it as root")]
    NotRoot,
    /// A program is missing.
    #[error("`{program}` is missing and {package} could not be installed: install {package}")]
    Missing {
        /// The missing program.
        program: &'static str,
        /// The package that contains it.
        package: &'static str,
    },
    /// The kernel does not provide TAP devices.
    #[error("no TAP device can be had; /dev/net/tun must be there (kernel option TUN)")]
    NoTap(#[source] io::Error),
    /// An `ip` command failed.
    #[error("ip {command}: {why}")]
    Ip {
        /// Its arguments.
        command: String,
        /// Its error message.
        why: String,
    },
}

/// Hosts and the switch that joins them.
pub struct Lab {
    names: Vec<String>,
    hosts: Vec<Host>,
    wire: Option<Wire>,
}

/// One host: a namespace with one interface.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Host {
    namespace: String,
    number: usize,
}

impl Lab {
    /// Creates this many hosts (at most 250), which all reach one another. `seed` decides which
    /// frames are affected once [links](Self::set_links) have faults.
    ///
    /// # Errors
    /// [`LabError`] if this machine cannot have a lab. Nothing is left behind.
    pub fn new(hosts: usize, seed: u64) -> Result<Self, LabError> {
        check_machine()?;
        remove_stale();
        let lab_number = LABS.fetch_add(1, Ordering::Relaxed);
        let own = format!("{PREFIX}{}n{lab_number}", std::process::id());
        let mut lab = Self {
            names: Vec::new(),
            hosts: Vec::new(),
            wire: None,
        };
        let mut ports = Vec::new();
        for number in 1..=hosts {
            let namespace = format!("{own}h{number}");
            ip(&["netns", "add", &namespace])?;
            lab.names.push(namespace.clone());
            let host = Host { namespace, number };
            ports.push(host.plug_in()?);
            lab.hosts.push(host);
        }
        lab.wire = Some(Wire::new(ports, seed).map_err(LabError::NoTap)?);
        Ok(lab)
    }

    /// All hosts.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Replaces the behaviour of every link: `of(from, to)` for each two hosts, by their index in
    /// [`hosts`](Self::hosts), from 0.
    pub fn set_links(&self, of: impl Fn(usize, usize) -> Link) {
        if let Some(wire) = &self.wire {
            wire.set(of);
        }
    }

    /// Silently drops every packet between `host` and the others. All other hosts still reach one
    /// another.
    pub fn set_silent(&self, host: &Host, silent: bool) {
        let number = host.number - 1;
        self.set_links(|from, to| Link {
            cut: silent && (from == number || to == number),
            ..Link::default()
        });
    }

    /// The bytes of IP packets from each host to each other one, including lost packets.
    pub(crate) fn sent_bytes(&self) -> Vec<Vec<u64>> {
        self.wire.as_ref().map(Wire::sent_bytes).unwrap_or_default()
    }

    /// Makes the hosts behave as if routers were between them: no failure of ARP reveals a silent
    /// host. They also use CUBIC, the usual congestion control, whatever this machine prefers.
    pub(crate) fn imitate_routed_network(&self) -> Result<(), LabError> {
        for host in &self.hosts {
            let inside = |words: &str| {
                let arguments = ["-n", &host.namespace].into_iter().chain(words.split(' '));
                ip(&arguments.collect::<Vec<_>>())
            };
            inside("link set eth0 txqueuelen 5000")?;
            inside(&format!("route replace {NETWORK}.0/24 dev eth0 congctl cubic"))?;
            for other in self.hosts.iter().filter(|other| other.number != host.number) {
                let (address, ethernet) = (other.address(), ethernet_address(other.number));
                inside(&format!("neighbour replace {address} lladdr {ethernet} dev eth0"))?;
            }
        }
        Ok(())
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        // Closing the switch's ends removes the devices, so no packet keeps a namespace alive.
        self.wire = None;
        for name in self.names.iter().rev() {
            if let Err(why) = ip(&["netns", "del", name]) {
                eprintln!("a network namespace was left behind: {why}");
            }
        }
    }
}

impl Host {
    /// Its address, which all of its services share.
    pub fn address(&self) -> String {
        format!("{NETWORK}.{}", self.number)
    }

    pub(crate) fn namespace(&self) -> &str {
        &self.namespace
    }

    /// A command that runs on this host. `ip netns exec` replaces itself with the program, so the
    /// child's process id is the program's.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &self.namespace])
            .arg(program)
            .stdin(Stdio::null());
        command
    }

    /// Moves the calling thread to this host permanently. Sockets that it opens and processes that
    /// it starts from now on belong to this host.
    ///
    /// # Errors
    /// An error of the operating system.
    pub fn enter(&self) -> io::Result<()> {
        let namespace = File::open(format!("/run/netns/{}", self.namespace))?;
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        Ok(())
    }

    /// Runs `work` on this host, on a new thread.
    ///
    /// # Panics
    /// If `work` panics, or the host no longer exists.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let running = scope.spawn(move || {
                self.enter().expect("root may enter a namespace that exists");
                work()
            });
            running.join().expect("the work on the host does not panic")
        })
    }

    /// Creates the host's device and returns the switch's end of it.
    fn plug_in(&self) -> Result<Tap, LabError> {
        let tap = self
            .run(|| Tap::new_named(Interface::new("eth0")?))
            .map_err(LabError::NoTap)?;
        let inside = self.namespace.as_str();
        let ethernet = ethernet_address(self.number);
        ip(&[
            "-n", inside, "link", "set", "eth0", "address", &ethernet, "mtu", MTU,
        ])?;
        let address = format!("{}/24", self.address());
        ip(&["-n", inside, "addr", "add", &address, "dev", "eth0"])?;
        ip(&["-n", inside, "link", "set", "lo", "up"])?;
        ip(&["-n", inside, "link", "set", "eth0", "up"])?;
        Ok(tap)
    }
}

/// Checks for root, and installs `ip` if it is missing.
pub(crate) fn check_machine() -> Result<(), LabError> {
    if !rustix::process::geteuid().is_root() {
        return Err(LabError::NotRoot);
    }
    install("ip", "-V", "iproute2")
}

/// Removes namespaces of processes of this program that were killed. They are found by their
/// prefix, and left alone while their process still exists.
fn remove_stale() {
    let Ok(entries) = std::fs::read_dir("/run/netns") else {
        return;
    };
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if maker(&name).is_some_and(|id| !Path::new(&format!("/proc/{id}")).exists()) {
            // Another process may have removed it already.
            let _ = ip(&["netns", "del", &name]);
        }
    }
}

/// The id of the process that created the namespace, if it is one of this program's.
fn maker(name: &str) -> Option<u32> {
    let (id, rest) = name.strip_prefix(PREFIX)?.split_once('n')?;
    let (lab, host) = rest.split_once('h')?;
    lab.parse::<u32>().ok()?;
    host.parse::<u32>().ok()?;
    id.parse().ok()
}

/// Installs `package` if `program` cannot be run.
fn install(program: &'static str, probe: &str, package: &'static str) -> Result<(), LabError> {
    let quiet = |command: &mut Command| {
        let status = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        status.status().is_ok_and(|status| status.success())
    };
    if quiet(Command::new(program).arg(probe)) {
        return Ok(());
    }
    let installed = quiet(Command::new("apt-get").args(["update", "-qq"]))
        && quiet(Command::new("apt-get").args(["install", "-y", "-qq", "--no-install-recommends", package]));
    if installed {
        Ok(())
    } else {
        Err(LabError::Missing { program, package })
    }
}

fn ip(arguments: &[&str]) -> Result<(), LabError> {
    let failed = |why: String| LabError::Ip {
        command: arguments.join(" "),
        why,
    };
    let output = Command::new("ip")
        .args(arguments)
        .output()
        .map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        return Ok(());
    }
    Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_namespaces_are_known_as_such() {
        assert_eq!(maker("olc123n0h7"), Some(123));
        for foreign in [
            "olc123",
            "olcn0h1",
            "mine",
            "olc12n0",
            "olc1n0hx",
            "xolc1n0h1",
            "olc1nxh1",
        ] {
            assert_eq!(maker(foreign), None, "{foreign}");
        }
    }
}
