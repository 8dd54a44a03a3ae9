//! A host of `outlive serve --site` or `--join`, with a loopback address and a folder of its own.

use std::net::{SocketAddrV4, TcpListener};
use std::process::Command;

use serde_json::Value;

use super::site::vacant;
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
