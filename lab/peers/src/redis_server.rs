//! Redis: servers, sentinels, and its own benchmark.

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::error::{PeerError, Result};
use crate::server::Server;
use crate::stage::{Stage, output};
use outlive_chaos::packages::Wanted;

/// The programs that are needed, with their packages.
pub(crate) const PROGRAMS: &[Wanted] = &[
    ("redis-server", "redis-server"),
    ("redis-benchmark", "redis-tools"),
];

/// Number of keys that the benchmark uses. It is small, so that the first run creates nearly all
/// keys.
const KEYS: &str = "10000";
/// Length of a value, in bytes.
pub(crate) const VALUE_BYTES: usize = 64;
/// Requests of each client in a trial, from which the number for a whole round is estimated.
const TRIAL_REQUESTS: usize = 20;

/// One Redis server.
pub(crate) struct RedisServer {
    pub(crate) server: Server,
    pub(crate) address: SocketAddr,
}

impl RedisServer {
    /// Starts a server that appends every write to a file and flushes it as `appendfsync` says.
    /// `more` are additional options.
    ///
    /// # Errors
    /// If the server does not start.
    pub(crate) fn start(stage: &Stage<'_>, name: &str, appendfsync: &str, more: &[&str]) -> Result<Self> {
        let (folder, address) = (stage.folder_of(name)?, stage.address()?);
        let mut command = Self::command(stage, address, &folder, appendfsync);
        command.args(more);
        if stage.zone.is_some() {
            command.args(["--protected-mode", "no"]);
        }
        let server = stage.start("redis", &folder, &command, "Ready to accept connections")?;
        Ok(Self { server, address })
    }

    /// The command that starts a server with its files in `data`, which is its directory.
    pub(crate) fn command(stage: &Stage<'_>, address: SocketAddr, data: &Path, appendfsync: &str) -> Command {
        let mut command = stage.peer("redis-server");
        command
            .args([
                "--port",
                &address.port().to_string(),
                "--bind",
                &address.ip().to_string(),
                "--save",
                "",
            ])
            .args(["--appendonly", "yes", "--appendfsync", appendfsync, "--dir"])
            .arg(".")
            .current_dir(data);
        command
    }

    /// Starts a replica that flushes as `primary` does, and waits until it has caught up.
    ///
    /// # Errors
    /// If the replica does not start or catch up.
    pub(crate) fn replica(stage: &Stage<'_>, name: &str, primary: &Self) -> Result<Self> {
        let of = format!("{} {}", primary.address.ip(), primary.address.port());
        let (_, appendfsync): (String, String) = redis::cmd("CONFIG")
            .arg(&["GET", "appendfsync"])
            .query(&mut Self::connect(primary.address)?)?;
        let mut replica = Self::start(stage, name, &appendfsync, &["--replicaof", &of])?;
        replica.server.await_said("sync: Finished with success")?;
        Ok(replica)
    }

    /// Connects to a server.
    ///
    /// # Errors
    /// An error of the client.
    pub(crate) fn connect(address: SocketAddr) -> Result<redis::Connection> {
        Ok(redis::Client::open(format!("redis://{address}/"))?.get_connection()?)
    }
}

/// What clients request, and how many clients and requests there are at a time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) command: &'static str,
    pub(crate) clients: usize,
    pub(crate) pipeline: usize,
    /// Further arguments of `redis-benchmark`. Without any, `command` names one of its tests.
    pub(crate) words: &'static [&'static str],
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clients = if self.clients == 1 { "client" } else { "clients" };
        write!(
            f,
            "{}, {} {clients}, pipeline {}",
            self.command, self.clients, self.pipeline
        )
    }
}

impl Load {
    pub(crate) fn new(command: &'static str, clients: usize, pipeline: usize) -> Self {
        Self {
            command,
            clients,
            pipeline,
            words: &[],
        }
    }

    /// The number of requests that take about `time` at this address.
    ///
    /// # Errors
    /// See [`Self::rate`].
    pub(crate) fn requests_in(
        &self,
        stage: &Stage<'_>,
        address: SocketAddr,
        time: Duration,
    ) -> Result<usize> {
        let least = TRIAL_REQUESTS * self.clients * self.pipeline;
        let mut trial = least;
        let rate = loop {
            let rate = self.rate(stage, address, trial)?;
            if rate.is_finite() {
                break rate;
            }
            // The trial took less than a millisecond, which is the resolution of `redis-benchmark`.
            trial *= 10;
        };
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a positive number far below the bounds"
        )]
        let requests = (rate * time.as_secs_f64()) as usize;
        Ok(requests.max(least))
    }

    /// Requests per second, measured with `redis-benchmark`.
    ///
    /// # Errors
    /// If the benchmark fails.
    pub(crate) fn rate(&self, stage: &Stage<'_>, address: SocketAddr, requests: usize) -> Result<f64> {
        stage.check()?;
        let mut benchmark = stage.peer("redis-benchmark");
        benchmark
            .args(["--csv", "-h", "127.0.0.1", "-p", &address.port().to_string()])
            .args(["-t", &self.command.to_lowercase(), "-n", &requests.to_string()])
            .args(["-c", &self.clients.to_string(), "-P", &self.pipeline.to_string()])
            .args(["-r", KEYS, "-d", &VALUE_BYTES.to_string()])
            .args(self.words);
        let printed = output(&mut benchmark)?;
        rate_in(&printed).ok_or_else(|| PeerError::Program {
            program: "redis-benchmark".to_owned(),
            why: format!("unknown output: {printed}"),
        })
    }
}

/// Reads the second field of the line after the header: `"SET","12345.67",…`.
fn rate_in(printed: &str) -> Option<f64> {
    let result = printed
        .lines()
        .skip_while(|line| !line.starts_with("\"test\",\"rps\""))
        .nth(1)?;
    result.split("\",\"").nth(1)?.trim_matches('"').parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_found_in_what_the_benchmark_prints() {
        let printed = "WARNING: Could not fetch server CONFIG\n\"test\",\"rps\",\"avg_latency_ms\",\"min_latency_ms\"\n\"SET\",\"52631.58\",\"0.015\",\"0.008\"\n";
        assert_eq!(rate_in(printed), Some(52_631.58));
        assert_eq!(
            rate_in("\"test\",\"rps\"\n\"GET\",\"inf\"\n"),
            Some(f64::INFINITY)
        );
        assert_eq!(rate_in("\"SET\",\"52631.58\"\n"), None);
        assert_eq!(rate_in("\"test\",\"rps\"\n\"SET\",\"-\"\n"), None);
    }
}
