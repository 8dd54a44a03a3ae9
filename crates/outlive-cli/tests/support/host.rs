//! A host of `outlive serve --site` or `--join`, with a loopback address and a folder of its own.

use std::net::{SocketAddrV4, TcpListener};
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
        let is_free =
            |it: &SocketAddrV4| (1..=2).all(|next| TcpListener::bind((*it.ip(), it.port() + next)).is_ok());
        let address = std::iter::repeat_with(|| vacant(100 + number))
            .find(is_free)
            .unwrap();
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
    let port = |host: &Host, offset| format!("{}:{}", host.ip(), host.address.port() + offset);
    let mut manager = world.command(["manager", "--json", "--control", &hosts[0].name, "--trust"]);
    manager
        .arg(world.trust())
        .args(hosts.iter().map(|host| format!("--unit={}", port(host, 2))));
    let manager = Process::start(manager);
    let units = hosts.each_ref().map(|host| {
        let trust = world.trust().join("units").join(host.ip());
        eventually(|| trust.exists());
        let media = format!("file:{},size=64MiB", host.world.medium().display());
        let mut unit = host.world.command(["unit", "--media", &media, "--trust"]);
        unit.arg(trust)
            .args(["--data", &port(host, 1), "--admin", &port(host, 2)]);
        Process::start(unit)
    });
    assert_eq!(manager.json_line()["event"], "ready");
    eventually(|| world.json(&["unit", "ls"])[0].as_array().unwrap().len() == hosts.len());
    (manager, units)
}
