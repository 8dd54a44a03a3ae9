//! Units on several hosts, and their manager.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::process::{ChildStdin, Command};
use std::time::{Duration, Instant};

use outlive_harness::Host;
pub(crate) use outlive_harness::vacant;
use serde_json::Value;

use super::{Process, World};

/// Time limit for everything that is awaited here.
const PATIENCE: Duration = Duration::from_secs(60);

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
        let mut first = self.host(0);
        first.control = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0);
        let units = [0, 1, 2].map(|host| self.host(host));
        self.world
            .command(first.manager(&units, &self.world.path("trust")))
    }

    /// A unit gets another port for data at each start.
    fn host(&self, host: usize) -> Host {
        let (admin, medium) = (self.hosts[host], self.world.path(&format!("{host}.media")));
        let data = SocketAddrV4::new(*admin.ip(), 0);
        Host {
            admin,
            data,
            ..Host::new(admin, medium, self.size)
        }
    }

    /// The trust folder that the manager makes for a host, once it is there.
    pub(crate) fn trust_of(&self, host: usize) -> PathBuf {
        let folder = self.host(host).trust_within(&self.world.path("trust"));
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
        let mut command = self.world.command(self.host(host).unit(trust));
        command.arg("--json").args(&self.unit_arguments);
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

    /// Whether the region's owner has told the manager that all copies have everything.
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
    region.contains(&format!("{} copies:", region.matches("in sync").count()))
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
