//! An Outlive site in a rig, as the guide to three hosts sets it up, with the default options.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use outlive_harness::{ChildProcess, Host};

use super::{Machine, Rig};
use crate::error::ChaosError;
use crate::hosts::start_server;
use crate::tool::succeed;

const STOPS_WITHIN: Duration = Duration::from_secs(60);

/// One `outlive serve` on each server. Dropping it kills them.
pub struct Site<'a> {
    rig: &'a Rig,
    program: &'a Path,
    logs: &'a Path,
    servers: BTreeMap<usize, ChildProcess>,
}

impl<'a> Site<'a> {
    /// Lets all servers join, logs the client in as an administrator, and waits for `ok`.
    ///
    /// # Errors
    /// If one of these steps fails.
    pub fn start(rig: &'a Rig, program: &'a Path, logs: &'a Path) -> Result<Self, ChaosError> {
        let mut site = Self {
            rig,
            program,
            logs,
            servers: BTreeMap::new(),
        };
        let first = rig.machine(1)?;
        site.serve(first, &[])?;
        for machine in rig.servers().skip(1) {
            let token = site.outlive(first, &["host", "invite"])?;
            site.serve(machine, &["--join", &token])?;
        }
        let token = site.outlive(first, &["access", "invite", "client", "--administrator"])?;
        // The file exists only if the client has used an earlier site.
        let _ = std::fs::remove_file(rig.client().context());
        site.outlive(rig.client(), &["login", &token])?;
        site.await_ok()?;
        Ok(site)
    }

    /// The file with a host's medium.
    pub fn medium(machine: Machine<'_>) -> PathBuf {
        machine.folder().join("unit.media")
    }

    /// Starts the server of a host with further options, and waits until it serves.
    ///
    /// # Errors
    /// If it does not.
    pub fn serve(&mut self, machine: Machine<'_>, options: &[&str]) -> Result<(), ChaosError> {
        self.servers.remove(&machine.index());
        let mut command = Command::new(self.program);
        let address = crate::hosts::address(machine.host(), 7780);
        let mut host = Host::new(address, Self::medium(machine), 0);
        // The server chooses the size.
        host.media = format!("file:{}", host.medium.display());
        command.arg("--json").args(host.serve());
        let log = self.logs.join(format!("{}-serve.log", machine.name()));
        let server = start_server(&machine.command(command.args(options)), &log)?;
        self.servers.insert(machine.index(), server);
        Ok(())
    }

    /// Stops the server of a host with SIGTERM.
    ///
    /// # Errors
    /// If it does not end cleanly.
    pub fn stop(&mut self, machine: Machine<'_>) -> Result<(), ChaosError> {
        if let Some(mut server) = self.servers.remove(&machine.index())
            && !server.stop(STOPS_WITHIN).is_some_and(|status| status.success())
        {
            let (what, state) = ("the clean end of a server", server.last_lines(3, "; "));
            return Err(ChaosError::Stuck { what, state });
        }
        Ok(())
    }

    /// Waits until any host may be lost.
    ///
    /// # Errors
    /// With the status, if that takes too long.
    pub fn await_ok(&self) -> Result<(), ChaosError> {
        self.outlive(self.rig.client(), &["status", "--wait", "60s"])
            .map(drop)
    }

    fn outlive(&self, machine: Machine<'_>, arguments: &[&str]) -> Result<String, ChaosError> {
        succeed(&mut machine.command(Command::new(self.program).args(arguments)))
            .map_err(|why| ChaosError::Setup(format!("outlive {}: {why}", arguments[0])))
    }
}
