//! Three units, each on a host of its own, and a command on a fourth one. The hosts are network
//! namespaces of this machine.

use std::ffi::OsString;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::mpsc::channel;
use std::time::Duration;

use outlive_harness::{ChildProcess, Event, bound_to_this_thread};

use crate::error::ChaosError;
use crate::lab::{Host, Lab, Link};
use crate::rig::Rig;
use crate::tool;

/// A server that does not serve within this time is given up.
const SERVES_WITHIN: Duration = Duration::from_secs(60);
/// The third unit only votes.
const WITNESS_MEDIA: &str = "memory:size=16MiB";

/// The network and the units.
#[derive(Clone, Debug)]
pub struct Hosts {
    /// The `outlive` program.
    pub program: PathBuf,
    /// How long each packet travels between two hosts.
    pub delay: Duration,
    /// How much the command's host can send to each unit, in megabits a second. `None`: as much as
    /// this machine can.
    pub rate_mbit: Option<u32>,
    /// The medium of each unit that holds mirrors.
    pub media: OsString,
}

impl Hosts {
    /// Starts the units and their manager, and runs the command on a host of its own. It finds the
    /// manager through `OUTLIVE_CONTEXT`; a command that begins with `outlive` is that program.
    /// Everything ends with it.
    ///
    /// # Errors
    /// [`ChaosError`] if this machine cannot have the hosts, or a server does not start.
    pub fn run(&self, command: &[OsString]) -> Result<ExitStatus, ChaosError> {
        let folder = tempfile::tempdir()?;
        let lab = Lab::new(4, 1)?;
        lab.set_links(|_, _| Link {
            delay: self.delay,
            ..Link::default()
        });
        let site = Site {
            program: &self.program,
            folder: folder.path(),
        };
        let _servers = self.start(&site, &Vec::from_iter(lab.hosts()))?;
        let Some((program, arguments)) = command.split_first() else {
            return Err(ChaosError::Setup("no command is given".to_owned()));
        };
        let program = match program.to_str() {
            Some("outlive") => site.program,
            _ => Path::new(program),
        };
        Ok(site.command(&lab.hosts()[3], program).args(arguments).status()?)
    }

    /// Starts the units and their manager in a rig, which has its own delay. The client's host gets
    /// the context file. Dropping the result kills the servers.
    ///
    /// # Errors
    /// If the rig does not have three servers, or one does not start.
    pub fn start_in(&self, rig: &Rig) -> Result<Vec<ChildProcess>, ChaosError> {
        let site = Site {
            program: &self.program,
            folder: &rig.client().folder(),
        };
        let machines = rig.servers().chain([rig.client()]);
        self.start(&site, &Vec::from_iter(machines.map(|machine| machine.host())))
    }

    fn start(&self, site: &Site<'_>, hosts: &[&Host]) -> Result<Vec<ChildProcess>, ChaosError> {
        let &[a, b, c, client] = hosts else {
            return Err(ChaosError::Setup("the units need three hosts".to_owned()));
        };
        let (mut servers, mut places) = (Vec::new(), Vec::new());
        for (host, media) in [(a, &self.media), (b, &self.media), (c, &WITNESS_MEDIA.into())] {
            let mut place = outlive_harness::Host::new(address(host, 7780), PathBuf::new(), 0);
            place.media = media.to_string_lossy().into_owned();
            let trust = match servers.is_empty() {
                true => site.trust(),
                false => site.copy_trust(host)?,
            };
            let more = ["--new-medium".into(), "--audit-log=off".into()];
            servers.push(site.start(host, [&place.unit(&trust)[..], &more].concat())?);
            places.push(place);
        }
        let mut manager = places[0].manager(&places[..1], &site.trust());
        manager.push("--audit-log=off".into());
        servers.push(site.start(a, manager)?);
        for (host, is_witness) in [(b, false), (c, true)] {
            let admin = address(host, 7782).to_string();
            let witness = is_witness.then_some("--witness");
            let mut add = site.command(client, site.program);
            add.args(["unit", "add", &admin]).args(witness);
            succeed("outlive unit add", &mut add)?;
        }
        if let Some(rate) = self.rate_mbit {
            limit(client, &[a, b, c], rate)?;
        }
        Ok(servers)
    }
}

struct Site<'a> {
    program: &'a Path,
    folder: &'a Path,
}

impl Site<'_> {
    fn trust(&self) -> PathBuf {
        self.folder.join("trust")
    }

    /// Units that shared a folder would replace each other's certificates.
    fn copy_trust(&self, host: &Host) -> Result<PathBuf, ChaosError> {
        let copy = self.folder.join(host.address());
        succeed("cp", Command::new("cp").arg("-a").arg(self.trust()).arg(&copy))?;
        Ok(copy)
    }

    fn command(&self, host: &Host, program: &Path) -> Command {
        let mut command = host.command(program);
        command.env("OUTLIVE_CONTEXT", self.folder.join("context.json"));
        command
    }

    /// Starts a server, and waits until it serves.
    fn start(&self, host: &Host, arguments: Vec<OsString>) -> Result<ChildProcess, ChaosError> {
        let mut command = self.command(host, self.program);
        command.arg("--json").args(arguments);
        start_server(&command, &self.folder.join(format!("{}.log", host.address())))
    }
}

/// Starts a server whose command has `--json`, and waits until it serves.
pub(crate) fn start_server(command: &Command, log: &Path) -> Result<ChildProcess, ChaosError> {
    let (ready, is_ready) = channel();
    let mut command = bound_to_this_thread(command);
    let server = ChildProcess::start_reporting(&mut command, log, move |line| {
        if matches!(serde_json::from_str(&line), Ok(Event::Ready)) {
            let _ = ready.send(());
        }
    })?;
    match is_ready.recv_timeout(SERVES_WITHIN) {
        Ok(()) => Ok(server),
        Err(_) => Err(ChaosError::Setup(server.last_lines(3, "; "))),
    }
}

pub(crate) fn address(host: &Host, port: u16) -> SocketAddrV4 {
    let address = host.address().parse().expect("a host has an IP address");
    SocketAddrV4::new(address, port)
}

/// Limits what `from` can send to each of these hosts.
fn limit(from: &Host, to: &[&Host], rate_mbit: u32) -> Result<(), ChaosError> {
    let tc = |arguments: &str| {
        let mut tc = from.command(Path::new("tc"));
        succeed(&format!("tc {arguments}"), tc.args(arguments.split(' ')))
    };
    tc("qdisc add dev eth0 root handle 1: htb")?;
    for (host, number) in to.iter().zip(1..) {
        // A burst of a few frames, since the kernel's timer is coarse.
        let class = format!("htb rate {rate_mbit}mbit burst 64kb cburst 64kb quantum 60000");
        tc(&format!(
            "class add dev eth0 parent 1: classid 1:{number} {class}"
        ))?;
        let matching = format!("match ip dst {}/32", host.address());
        tc(&format!(
            "filter add dev eth0 parent 1: protocol ip u32 {matching} flowid 1:{number}"
        ))?;
    }
    Ok(())
}

fn succeed(what: &str, command: &mut Command) -> Result<(), ChaosError> {
    let done = tool::succeed(command).map(drop);
    done.map_err(|why| ChaosError::Setup(format!("{what}: {why}")))
}
