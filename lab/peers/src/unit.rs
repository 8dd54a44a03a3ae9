//! Outlive's side of the comparisons: a unit with its manager, and members of a key-value pair.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use outlive::{Context, Session};
use outlive_harness::{Host, member, serve, start_site, vacant};

use crate::error::{PeerError, Result};
use crate::server::{Server, free_address};
use crate::stage::{Stage, output};

/// The pair's name.
pub(crate) const PAIR: &str = "state";

pub(crate) const LEASED_READS: &str = "--leased-reads";

/// For programs that sync what they acknowledge, and for work on files without a network.
pub(crate) const TRUST_SYNCS: &str = "--trust-syncs";

/// What `outlive run` says when it begins to follow another host.
pub(crate) const STANDS_BY: &str = "stands by";

/// Units that write less than this in a second have finished zeroing their new regions.
const ZEROING_BYTES: u64 = 1 << 20;
/// How many seconds that may take.
const ZEROING_SECONDS: u32 = 60;

/// One or three processes that run `outlive serve`, each with its medium in a file.
pub(crate) struct Unit {
    program: PathBuf,
    folder: PathBuf,
    context: PathBuf,
    /// Size of a pair's region, in the form that the command takes.
    region: &'static str,
    /// Further options of a pair's members.
    options: &'static [&'static str],
    pub(crate) hosts: Vec<Server>,
}

/// A process that runs `outlive kv`.
pub(crate) struct Member {
    pub(crate) server: Server,
    pub(crate) listens: Listens,
}

/// The addresses on which a member listens.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Listens {
    pub(crate) clients: SocketAddr,
    pub(crate) sentinel: SocketAddr,
}

impl Listens {
    /// Two free addresses.
    ///
    /// # Errors
    /// An error of the operating system.
    pub(crate) fn somewhere() -> Result<Self> {
        Ok(Self {
            clients: free_address()?,
            sentinel: free_address()?,
        })
    }
}

impl Unit {
    /// Starts a unit of this size (in the form that the command takes), with its files in a folder
    /// with this name.
    ///
    /// # Errors
    /// If the unit does not start.
    pub(crate) fn start(stage: &Stage<'_>, name: &str, size: &str) -> Result<Self> {
        let mut unit = Self::without_hosts(stage, name)?;
        let arguments = serve(unit.medium("unit", size), Ipv4Addr::LOCALHOST.into());
        unit.add_host("unit", arguments)?;
        Ok(unit)
    }

    /// Like [`start`](Self::start), for a site of three hosts. Its regions have two mirrors.
    pub(crate) fn start_site(stage: &Stage<'_>, name: &str, size: &str) -> Result<Self> {
        let mut site = Self::without_hosts(stage, name)?;
        let names = ["first", "second", "third"];
        let hosts = [1, 2, 3].map(|number: u8| {
            let medium = site
                .folder
                .join(format!("{}.media", names[usize::from(number) - 1]));
            Host::new(vacant(number), medium, size)
        });
        start_site(hosts.each_ref(), |host, arguments| {
            site.add_host(names[host], arguments)
        })?;
        output(site.command().args(["status", "--wait", "60s"]))?;
        Ok(site)
    }

    fn without_hosts(stage: &Stage<'_>, name: &str) -> Result<Self> {
        Ok(Self {
            program: stage.outlive.to_owned(),
            folder: stage.folder_of(name)?,
            context: PathBuf::new(),
            region: "512MiB",
            options: &[],
            hosts: Vec::new(),
        })
    }

    fn medium(&self, host: &str, size: &str) -> String {
        format!("file:{}/{host}.media,size={size}", self.folder.display())
    }

    fn add_host(&mut self, host: &str, arguments: Vec<OsString>) -> Result<()> {
        self.context = self.folder.join(format!("{host}.json"));
        let mut command = self.command();
        command.arg("--json").args(arguments);
        self.hosts
            .push(Server::start(host, &self.folder, &command, r#""event":"ready""#)?);
        Ok(())
    }

    /// Waits until the units have zeroed their new regions. They do that once, in the background,
    /// and it would slow down only the first cases, for Outlive and for its peer.
    pub(crate) fn await_zeroed(&self) -> Result<()> {
        let written = || self.hosts.iter().map(Server::written).sum::<Result<u64>>();
        for _ in 0..ZEROING_SECONDS {
            let before = written()?;
            std::thread::sleep(Duration::from_secs(1));
            if written()? - before < ZEROING_BYTES {
                return Ok(());
            }
        }
        Err(PeerError::Stuck("the zeroing of new regions"))
    }

    /// The same unit, with another size of the pair's region.
    pub(crate) fn with_pairs_of(self, region: &'static str) -> Self {
        Self { region, ..self }
    }

    /// The same unit, whose pair has these options.
    pub(crate) fn with_options(self, options: &'static [&'static str]) -> Self {
        Self { options, ..self }
    }

    /// The same program under `outlive run --trust-syncs`, which keeps its directory in a region.
    /// That is `data` instead of its own.
    pub(crate) fn keep(&self, name: &str, level: &str, data: &Path, program: &Command) -> Command {
        self.keep_with(name, level, &[], data, program)
    }

    /// The same with more flags for `outlive run`.
    pub(crate) fn keep_with(
        &self,
        name: &str,
        level: &str,
        flags: &[&str],
        data: &Path,
        program: &Command,
    ) -> Command {
        let own = ["--name", name, "--level", level, TRUST_SYNCS];
        let mut command = under_run(&self.program, &[&own, flags].concat(), data, program);
        command.env("OUTLIVE_CONTEXT", &self.context).current_dir(data);
        command
    }

    /// Starts a standby host for a program that is [kept](Self::keep) at level *persistent*.
    pub(crate) fn stand_by(&self, stage: &Stage<'_>, name: &str, program: &Command) -> Result<Server> {
        let host = format!("{name}-standby");
        let command = self.keep(name, "persistent", &stage.folder_of(&host)?, program);
        Server::start(&host, stage.folder, &command, STANDS_BY)
    }

    /// The command `outlive` for this site.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.env("OUTLIVE_CONTEXT", &self.context);
        command
    }

    /// Connects this process to the unit's manager.
    ///
    /// # Errors
    /// An error of the library.
    pub(crate) fn session(&self) -> Result<Session> {
        Ok(Session::connect(&Context::load(&self.context)?)?)
    }

    /// Starts the primary and the backup process of a pair at level *persistent*.
    pub(crate) fn pair(&self) -> Result<[Member; 2]> {
        let member = |role| self.member(role, Listens::somewhere()?, "persistent", role);
        Ok([member("primary")?, member("backup")?])
    }

    /// Starts `outlive proxy` for the pair, and waits until it listens at this address.
    pub(crate) fn proxy(&self, address: SocketAddr) -> Result<Server> {
        let mut command = self.command();
        command.args(["--json", "proxy", PAIR, "--listen", &address.to_string()]);
        Server::start("proxy", &self.folder, &command, r#""event":"listening""#)
    }

    /// Starts a member of the pair and waits until it has this role. `name` is the name of its log.
    ///
    /// # Errors
    /// If the member does not get the role.
    pub(crate) fn member(&self, name: &str, listens: Listens, level: &str, role: &str) -> Result<Member> {
        let mut command = self.command();
        command
            .arg("--json")
            .args(member(PAIR, self.region, &listens.clients.to_string()))
            .args(["--level", level, "--sentinel", &listens.sentinel.to_string()])
            .args(self.options);
        let server = Server::start(name, &self.folder, &command, &format!(r#""role":"{role}""#))?;
        Ok(Member { server, listens })
    }
}

/// The same program under `outlive run` with these flags, which keeps the directory `data`.
pub(crate) fn under_run(outlive: &Path, flags: &[&str], data: &Path, program: &Command) -> Command {
    let mut command = Command::new(outlive);
    command.arg("run").args(flags).arg("--dir").arg(data);
    command.arg("--workdir").arg(data);
    command
        .arg("--")
        .arg(program.get_program())
        .args(program.get_args());
    let set = program.get_envs();
    command.envs(set.filter_map(|(name, value)| Some((name, value?))));
    command
}
