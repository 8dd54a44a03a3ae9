//! A host of `outlive serve --site` or `--join`, with a loopback address and a folder of its own.

use std::net::SocketAddrV4;
use std::process::Command;

use serde_json::Value;

use super::site::{eventually, vacant};
use super::{Process, World};

pub(crate) struct Host {
    pub(crate) world: World,
    media: String,
    /// Its control address.
    pub(crate) name: String,
    pub(crate) address: SocketAddrV4,
}

impl Host {
    pub(crate) fn new(number: u8) -> Self {
        let address = vacant(100 + number);
        let world = World::new();
        Self {
            media: format!("file:{},size=64MiB", world.medium().display()),
            name: address.to_string(),
            world,
            address,
        }
    }

    /// The size of its medium from the next start on.
    pub(crate) fn set_size(&mut self, size: &str) {
        self.media = format!("file:{},size={size}", self.world.medium().display());
    }

    pub(crate) fn line<'a>(&'a self, more: &[&'a str]) -> Vec<&'a str> {
        [&["--retry-for", "50s", "serve", "--media", &self.media], more].concat()
    }

    pub(crate) fn command(&self, more: &[&str]) -> Command {
        self.world.command([&["--json"], &self.line(more)[..]].concat())
    }

    pub(crate) fn start(&self, more: &[&str]) -> (Process, Value) {
        let process = Process::start(self.command(more));
        let ready = process.json_line();
        assert_eq!(ready["event"], "ready");
        (process, ready)
    }

    pub(crate) fn join(&self, token: &str) -> Process {
        self.start(&["--site", &self.name, "--join", token]).0
    }

    pub(crate) fn ip(&self) -> String {
        self.address.ip().to_string()
    }
}

/// Starts `outlive manager` on the first host, and `outlive unit` on each.
pub(crate) fn separate_units(hosts: &[Host; 3]) -> (Process, [Process; 3]) {
    let world = &hosts[0].world;
    let places = hosts
        .each_ref()
        .map(|host| outlive_harness::Host::new(host.address, host.world.medium(), "64MiB"));
    let mut manager = world.command(places[0].manager(&places, &world.trust()));
    manager.arg("--json");
    let manager = Process::start(manager);
    let units = [0, 1, 2].map(|host| {
        let trust = places[host].trust_within(&world.trust());
        eventually(|| trust.exists());
        Process::start(hosts[host].world.command(places[host].unit(&trust)))
    });
    assert_eq!(manager.json_line()["event"], "ready");
    eventually(|| world.json(&["unit", "ls"])[0].as_array().unwrap().len() == hosts.len());
    (manager, units)
}
