//! A host that runs the program, or is the standby: one `outlive run` with a directory of its own.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::NOTICE_INTERRUPT;
use crate::Failure;
use crate::Interrupt;
use crate::child_process::ChildProcess;

/// Timeout for any single event of a host.
const PATIENCE: Duration = Duration::from_secs(60);
/// Name of the program for `outlive run`, and of its region.
const NAME: &str = "demo";

/// What all hosts share.
pub(super) struct Hosts<'a> {
    pub(super) program: &'a str,
    pub(super) folder: &'a Path,
    pub(super) context: &'a Path,
    /// Where the program serves its clients.
    pub(super) address: SocketAddr,
    pub(super) region_bytes: u64,
}

/// One host; killed with everything on it when dropped.
pub(super) struct Host {
    number: u32,
    process: ChildProcess,
}

impl Host {
    pub(super) fn start(number: u32, hosts: &Hosts<'_>) -> Result<Self, Failure> {
        let directory = hosts.folder.join(format!("host-{number}"));
        std::fs::create_dir_all(&directory).map_err(|error| Failure::file("make", &directory, &error))?;
        let log = hosts.folder.join(format!("host-{number}.log"));
        let directory = directory.into_os_string();
        let (region, port) = (hosts.region_bytes.to_string(), hosts.address.port().to_string());
        let arguments: [OsString; 24] = [
            "--context".into(),
            hosts.context.into(),
            "run".into(),
            "--trust-syncs".into(),
            "--name".into(),
            NAME.into(),
            "--size".into(),
            region.into(),
            "--dir".into(),
            directory.clone(),
            "--".into(),
            hosts.program.into(),
            "--bind".into(),
            hosts.address.ip().to_string().into(),
            "--port".into(),
            port.into(),
            "--dir".into(),
            directory,
            "--appendonly".into(),
            "yes".into(),
            "--appendfsync".into(),
            "always".into(),
            "--loglevel".into(),
            "warning".into(),
        ];
        let process = ChildProcess::start(&format!("host {number}"), arguments, &log)?;
        Ok(Self { number, process })
    }

    pub(super) fn number(&self) -> u32 {
        self.number
    }

    /// Waits until the host has reported this event.
    pub(super) fn await_event(&mut self, event: &str, interrupt: &Interrupt) -> Result<(), Failure> {
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            interrupt.check()?;
            let log = self.process.log();
            let mut events = log
                .lines()
                .filter_map(|line| serde_json::from_str::<Value>(line).ok());
            if events.any(|found| found["event"] == event) {
                return Ok(());
            }
            if self.process.has_ended() {
                return Err(self.failed("ended by itself"));
            }
            std::thread::sleep(NOTICE_INTERRUPT);
        }
        Err(self.failed(&format!("was not {event} within {} s", PATIENCE.as_secs())))
    }

    /// Kills everything on the host. Returns the time of the kill.
    pub(super) fn kill(&mut self) -> Instant {
        let killed = Instant::now();
        self.process.kill();
        killed
    }

    pub(super) fn failed(&self, how: &str) -> Failure {
        self.process.failed(how)
    }
}
