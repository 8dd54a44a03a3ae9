//! The command `rig`, with which a script controls the rig that it runs in.

use std::ffi::OsString;
use std::io;
use std::num::NonZeroU32;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use clap::Parser;
use outlive_chaos::rig::{DiskFlags, LinkFlags, Rig, Speed};

pub(crate) const NAME: &str = "rig";

/// Control the hosts of `cargo xtask hosts`
///
/// Hosts count from 1, and the last one runs your command. Host N has the address 10.77.0.N, and
/// its disk at /run/outlive-rig/hostN.
#[derive(Debug, Parser)]
#[command(name = NAME)]
enum Action {
    /// Run a command on a host; on a server, HOME is its disk
    On {
        host: usize,
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
    /// Change the link between two hosts, all links of one host, or all links
    Link {
        #[arg(num_args = 0..=2, value_name = "HOST")]
        ends: Vec<usize>,
        #[command(flatten)]
        flags: LinkFlags,
    },
    /// Limit what a host can send, in megabits a second
    Rate { host: usize, mbit: NonZeroU32 },
    /// Change the limits of a host's disk; those that are not given are as at the start
    Disk {
        host: usize,
        #[command(flatten)]
        flags: DiskFlags,
    },
    /// Silently drop all packets from and to a host
    Cut { host: usize },
    /// Connect a host again that was cut off or killed
    Connect { host: usize },
    /// Cut a host off for some seconds
    Blip {
        host: usize,
        #[arg(value_parser = seconds)]
        seconds: Duration,
    },
    /// Cut a host off, kill its processes and empty its page cache
    Kill { host: usize },
    /// Print as JSON the bytes sent from each host to each other, and the requests to each disk
    Counters,
}

pub(crate) fn main() -> ExitCode {
    match perform(Action::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn perform(action: Action) -> io::Result<()> {
    let rig = Rig::open()?;
    match action {
        Action::On { host, command } => {
            let mut moved = rig
                .machine(host)?
                .command(Command::new(&command[0]).args(&command[1..]));
            Err(moved.stdin(Stdio::inherit()).exec())
        }
        Action::Link { ends, flags } => {
            let ends: io::Result<Vec<_>> = ends.into_iter().map(|end| rig.machine(end)).collect();
            rig.change_links(&ends?, flags)
        }
        Action::Rate { host, mbit } => rig.machine(host)?.set_link_rate(mbit),
        Action::Disk { host, flags } => {
            let first = rig.conditions().disk.unwrap_or(Speed::UNLIMITED);
            rig.machine(host)?.set_disk_speed(flags.or(first))
        }
        Action::Cut { host } => rig.machine(host)?.set_cut(true),
        Action::Connect { host } => rig.machine(host)?.set_cut(false),
        Action::Blip { host, seconds } => rig.machine(host)?.blip(seconds),
        Action::Kill { host } => rig.machine(host)?.kill(),
        Action::Counters => {
            println!("{}", serde_json::to_string(&rig.counters()?)?);
            Ok(())
        }
    }
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let time = text
        .parse()
        .ok()
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    time.ok_or("give a number of seconds, such as 1.5")
}
