//! Units on several hosts, and their manager.

use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::path::PathBuf;
use std::process::{ChildStdin, Command};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::{Process, World};

/// Time limit for everything that is awaited here.
const PATIENCE: Duration = Duration::from_secs(60);

/// Below the ports that Linux hands out by itself.
const NAMED_PORTS: std::ops::Range<u16> = 10_000..30_000;
/// What owners and managers log. It is shown where a test fails.
const LOG: &str = "outlive=debug,outlive_manager=info,outlive_manager::tending=debug";

/// Hosts with a unit each.
pub(crate) struct Site {
    pub(crate) world: World,
    /// The address of each host's unit for its manager.
    pub(crate) hosts: Vec<SocketAddrV4>,
    /// What each unit is started with, beside its addresses, medium and trust.
    pub(crate) unit_arguments: Vec<&'static str>,
    /// The size of each unit's medium.
    pub(crate) size: &'static str,
}

impl Site {
    pub(crate) fn new(hosts: u8) -> Self {
        Self {
            world: World::new(),
            hosts: (1..=hosts).map(vacant).collect(),
            unit_arguments: Vec::new(),
            size: "64MiB",
        }
    }

    pub(crate) fn address(&self, host: usize) -> String {
        self.hosts[host].to_string()
    }

    /// Starts the manager for the units on the first three hosts.
    pub(crate) fn manager(&self) -> Process {
        let mut command = self.manager_command();
        command.arg("--json").env("RUST_LOG", LOG);
        Process::start(command)
    }

    pub(crate) fn manager_command(&self) -> Command {
        let trust = self.world.path("trust");
        let mut command = self.world.command(["manager", "--control", "127.0.0.1:0"]);
        command.arg("--trust").arg(trust);
        for host in &self.hosts[..3] {
            command.args(["--unit", &host.to_string()]);
        }
        command
    }

    /// The trust folder that the manager makes for a host, once it is there.
    pub(crate) fn trust_of(&self, host: usize) -> PathBuf {
        let units = self.world.path("trust").join("units");
        let folder = units.join(self.hosts[host].ip().to_string());
        eventually(|| folder.exists());
        folder
    }

    pub(crate) fn unit(&self, host: usize) -> Process {
        self.unit_trusting(host, &self.trust_of(host))
    }

    pub(crate) fn unit_trusting(&self, host: usize, trust: &std::path::Path) -> Process {
        let unit = Process::start(self.unit_command(host, trust));
        assert_eq!(unit.json_line()["event"], "ready");
        unit
    }

    pub(crate) fn unit_command(&self, host: usize, trust: &std::path::Path) -> Command {
        let medium = self.world.path(&format!("{host}.media"));
        let data = SocketAddrV4::new(*self.hosts[host].ip(), 0).to_string();
        let mut command = self.world.command(["unit", "--json", "--data", &data]);
        command.args([
            "--media",
            &format!("file:{},size={}", medium.display(), self.size),
        ]);
        command.args(["--admin", &self.address(host)]);
        command.args(&self.unit_arguments);
        command.arg("--trust").arg(trust);
        command
    }

    /// Starts a host's unit again, on a disk whose speed the returned file sets.
    pub(crate) fn slow_down(&self, units: &mut Vec<Process>, host: usize) -> PathBuf {
        let disk = self.world.path("disk.txt");
        std::fs::write(&disk, "flush=0ms").unwrap();
        units.remove(host).kill();
        let mut command = self.unit_command(host, &self.trust_of(host));
        command.arg("--rehearse-disk").arg(&disk);
        units.insert(host, Process::start(command));
        assert_eq!(units[host].json_line()["event"], "ready");
        disk
    }

    /// Three units, and their manager.
    pub(crate) fn start(&self) -> (Vec<Process>, Process) {
        let manager = self.manager();
        let units = (0..3).map(|host| self.unit(host)).collect();
        assert_eq!(manager.json_line()["event"], "ready");
        (units, manager)
    }

    pub(crate) fn members(&self, region: &str) -> Vec<Value> {
        let region = self.world.json(&["region", "show", region]).remove(0);
        region["members"].as_array().unwrap().clone()
    }

    /// The host of a region's member: a copy, or the witness.
    pub(crate) fn host_of(&self, region: &str, witness: bool) -> usize {
        self.hosts_of(region, witness)[0]
    }

    /// The hosts of a region's copies, or of its witness.
    pub(crate) fn hosts_of(&self, region: &str, witness: bool) -> Vec<usize> {
        let place = |member: &Value| {
            let mut hosts = self.hosts.iter();
            hosts.position(|host| member["host"] == host.ip().to_string())
        };
        let members = self.members(region);
        let members = members.iter().filter(|member| member["witness"] == witness);
        members.map(|member| place(member).unwrap()).collect()
    }

    /// Whether the region's owner has told the manager that both copies have everything.
    pub(crate) fn is_whole(&self, region: &str) -> bool {
        shows_whole(&self.world.run(&["region", "show", region]).text())
    }

    /// Waits until a region [is whole](Self::is_whole).
    pub(crate) fn await_whole(&self, region: &str) {
        let show = || self.world.run(&["region", "show", region]).text();
        assert!(in_time(|| shows_whole(&show())), "{}{}", show(), self.status());
    }

    /// Appends each line that it is given to the region `orders`, and prints a receipt.
    pub(crate) fn writer(&self) -> (Process, ChildStdin) {
        let append = ["append", "orders", "--lines", "--receipts", "--json"];
        let mut command = self.world.command(append);
        command.env("RUST_LOG", LOG);
        Process::start_fed(command)
    }

    pub(crate) fn status(&self) -> String {
        self.world.run(&["status"]).text()
    }
}

fn shows_whole(region: &str) -> bool {
    region.matches("in sync").count() == 2 && region.contains("2 copies")
}

/// Waits until something holds.
#[track_caller]
pub(crate) fn eventually(holds: impl FnMut() -> bool) {
    assert!(in_time(holds), "not in time");
}

/// Like [`eventually`], for a caller that has more to say about a failure.
pub(crate) fn in_time(mut holds: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    while !holds() {
        if began.elapsed() >= PATIENCE {
            return false;
        }
        std::thread::yield_now();
    }
    true
}

/// A free port on an address that stands for a host. It stays free until something listens there:
/// the address is unusual, and the port is none that a listener on port 0 can get.
pub(crate) fn vacant(host: u8) -> SocketAddrV4 {
    let process = u8::try_from(std::process::id() % 250 + 1).unwrap();
    let ip = Ipv4Addr::new(127, process, 254, host);
    let addresses = std::iter::repeat_with(|| SocketAddrV4::new(ip, fastrand::u16(NAMED_PORTS)));
    let is_free = |address: &SocketAddrV4| TcpListener::bind(address).is_ok();
    addresses
        .take(NAMED_PORTS.len())
        .find(is_free)
        .expect("a free port")
}
