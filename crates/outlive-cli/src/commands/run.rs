//! `outlive run`: an unmodified program that survives its host.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use clap::{ArgGroup, Args};
use outlive::{Error, Level, RegionSpec};
use outlive_run::enter::{EnterOptions, Place, enter_in};
use outlive_run::program::{ProgramOptions, may_mount};
use outlive_run::supervisor::{
    Check, Forwarding, Hostname, Notice, Order, Outcome, RunOptions, Supervision, SupervisorError, supervise,
};
use outlive_run::{OwnerOptions, RunError};
use outlive_server::ServerError;
use outlive_server::daemon::kubernetes::Service;
use outlive_server::daemon::probes;
use serde_json::{Value, json};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::Signals;

use super::run_managed::{ManagedArguments, put_back};
use crate::creation::Copies;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::ending_signals;
use crate::invocation::Invocation;
use crate::listening::{check_contact, listening_address};
use crate::member::{self, Member};
use crate::open_args::LevelName;
use crate::pod::{Probes, ServiceArguments};
use crate::quantity::{parse_size, parse_time};
use crate::service_address::AddressArguments;
use crate::{service, spool};

const EXAMPLES: &str = "\
Examples:
  outlive run --name shop --dir /srv/shop --check tcp:6379 -- redis-server --appendonly yes --appendfsync no
  outlive run --name cache --dir /var/lib/redis --unit redis-server.service
  outlive run --name shop --dir /srv/shop --container shop
  outlive run --name wiki --dir /srv/wiki --compose compose.yaml
  outlive run --name shop --enter -- tar c . > shop.tar      in the program's directory, for shells and tools
  outlive switchover shop                                    let the other host run it
  outlive stop shop                                          end it on all hosts";

/// First size of the region for a directory whose size is not known.
const UNMEASURED_BYTES: u64 = 64 << 20;

/// The way out of a corrupt region.
const ADOPT: &str = "the hosts' directories are still there: start the host that ran the program last with --adopt, and then the others";

/// Run a program that survives its host, with the directory that it works in
///
/// Start the same command on two hosts. One runs the program; the other follows every change in the
/// directory, and takes over when the first one dies. The program needs no change: it works in an
/// ordinary directory, and its packets wait until the unit has what it wrote before them. SIGTERM
/// and Ctrl-C end the program and let the other host take over.
///
/// The program is a command, or a service that systemd, Docker or Podman starts: see --unit,
/// --container and --compose.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(group = ArgGroup::new("awaited").args(["check", "unit", "container", "compose"]).multiple(true))]
pub(crate) struct Run {
    /// A name for the program on all hosts; its region has the same
    #[arg(long, value_name = "NAME")]
    name: String,
    /// The directory that survives; on a host that joins it must be empty or missing
    #[arg(long, value_name = "DIR", required_unless_present = "enter")]
    dir: Option<PathBuf>,
    /// Run the command beside the program that runs here, where it sees the same files; --dir
    /// chooses among several of this name
    #[arg(long)]
    enter: bool,
    #[command(flatten)]
    managed: ManagedArguments,
    /// Move this host's files from DIR.outlive back to the directory, and volumes back to their
    /// engine, and exit. Stop `run` on this host first
    #[arg(long, conflicts_with_all = ["enter", "command", "manager"])]
    put_back: bool,
    /// The folder that the command starts in; the region remembers the program's. Default for a
    /// new one: the present folder if it is in the directory, or else the directory if it is empty
    #[arg(long, value_name = "DIR")]
    workdir: Option<PathBuf>,
    /// Run the program as this user; as root only
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// Let the program see this name of its host. Default: the name under which it first ran, on
    /// all hosts, because programs such as RabbitMQ name their files after the host
    #[arg(long, value_name = "NAME", value_parser = parse_hostname, conflicts_with = "enter")]
    hostname: Option<String>,
    /// Let the program see each host's real name. For programs that tell their clients that name
    #[arg(long, conflicts_with_all = ["enter", "hostname"])]
    own_hostname: bool,
    /// Accept that the files at this path, as the program or its container sees it, do not survive
    /// the host. That ends the warning or refusal; may be repeated
    #[arg(long, value_name = "PATH", value_parser = parse_absolute)]
    not_kept: Vec<PathBuf>,
    /// Size that the region begins with; it grows by itself. Default for a new one: twice the
    /// directory, and at least 512MiB
    #[arg(long, value_parser = parse_size)]
    size: Option<u64>,
    #[command(flatten)]
    member: Member,
    #[command(flatten)]
    copies: Copies,
    /// Level that a commit must reach before `fsync` returns; default: the strongest that the
    /// unit's medium offers. `placed` is several times as fast, but if the unit's host crashes or
    /// loses power, that unit loses the last seconds of commits
    #[arg(long, value_enum)]
    level: Option<LevelName>,
    #[command(flatten)]
    address: AddressArguments,
    /// Forward clients that connect here to whichever host runs the program. As with --check, a
    /// program that exits is then restarted, even with code 0
    #[arg(long, value_name = "ADDR", value_parser = listening_address, requires = "port")]
    listen: Option<SocketAddr>,
    /// The port at which the program itself listens, for --listen
    #[arg(long, value_name = "PORT", requires = "listen")]
    port: Option<u16>,
    /// Accept that all clients of --listen reach the program from one address of its own host. Its
    /// rules for addresses then neither keep a client out, nor block only one
    #[arg(long, requires = "listen")]
    hide_clients: bool,
    /// Address at which other hosts reach --listen, if they cannot use that one. Without --listen,
    /// it only names this host in `outlive status`
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Silence after which another host takes over; a broken connection counts immediately
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = parse_time)]
    suspect_after: Duration,
    /// How to tell that the program answers: a shell command, tcp:PORT or http://HOST:PORT/PATH. If
    /// the check fails three times in a row, or the program exits, even with code 0, the program is
    /// restarted. If it keeps failing, it moves to another host
    #[arg(long, value_name = "CHECK")]
    check: Option<Check>,
    /// How long the program may take until it first passes --check, and a unit or container to
    /// start
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_time, requires = "awaited")]
    ready_within: Duration,
    /// A shell command that ends the program in place of the signal; what it prints is the
    /// program's input
    #[arg(long, value_name = "COMMAND")]
    stop_command: Option<OsString>,
    /// The signal that asks the program to end: PostgreSQL closes its clients' connections only
    /// after INT
    #[arg(long, value_name = "SIGNAL", default_value = "TERM", value_parser = parse_signal)]
    stop_signal: i32,
    /// How long the program has to end when it is stopped, and a hook to run
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_time)]
    stop_within: Duration,
    /// A shell command to run before the program starts, whenever this host takes it over. Use it
    /// to have a cloud route an address here, for example
    #[arg(long, value_name = "COMMAND")]
    on_takeover: Option<OsString>,
    /// A shell command that undoes --on-takeover. It runs whenever this host stops serving, and
    /// when `run` starts while another host has the program
    #[arg(long, value_name = "COMMAND")]
    on_release: Option<OsString>,
    /// The program syncs whatever it acknowledges, as PostgreSQL does, so its packets need not wait
    /// for its other writes. What it acknowledges without a sync can then be lost
    #[arg(long)]
    trust_syncs: bool,
    /// With --trust-syncs, let `unlink` and `rename` return before they are committed: faster for
    /// archives. A program that commits by a file's name can then lose its last transaction
    #[arg(long)]
    names_async: bool,
    /// Let the kernel gather small writes: faster for programs that write much between two syncs.
    /// It needs --trust-syncs
    #[arg(long)]
    cache: bool,
    /// If directory and region disagree, use the region's files, and move this host's to DIR.aside
    #[arg(long)]
    replace: bool,
    /// Overwrite the region with this directory's files. Use it once, after you have restored files
    /// into the directory. The other hosts set their own files aside
    #[arg(long, conflicts_with = "replace")]
    adopt: bool,
    #[command(flatten)]
    probes: Probes,
    #[command(flatten)]
    service: ServiceArguments,
    /// The program and its arguments
    #[arg(last = true, required_unless_present_any = ["manager", "put_back"], value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Run {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let Some(dir) = self.dir.as_ref().filter(|_| !self.enter) else {
            return self.enter(invocation);
        };
        if self.put_back {
            return put_back(&self.name, dir, invocation);
        }
        let managed = self.managed.managed()?;
        let addresses = self.address.addresses()?;
        self.check_addresses()?;
        if self.cache && !self.trust_syncs {
            return Err(Failure::usage(
                "with --cache, the kernel keeps writes until the program syncs them, so others could be lost: leave --cache out, or add --trust-syncs if the program syncs whatever it acknowledges",
            ));
        }
        if self
            .size
            .zip(self.member.max_size)
            .is_some_and(|(size, most)| size > most)
        {
            return Err(Failure::usage(
                "--size is larger than --max-size: leave one of them out",
            ));
        }
        let advertised = self.advertise.clone().or(self.listen.map(|it| it.to_string()));
        let kubernetes = self.service.service(advertised.as_deref())?;
        crate::reaper::split_if_first()?;
        spool::start();
        self.probes.serve(invocation.output).map_err(|error| {
let is_forbidden = matches!(&error, ServerError::Listen { source, .. } if source.kind() == ErrorKind::PermissionDenied);
for_service(!is_forbidden, error.into())
})?;
        let session = member::connect(invocation, &self.name, self.probes)?;
        self.copies.warn_if_other(&session, &self.name, invocation.output);
        let options = self.options(dir.clone());
        self.member
            .claim_if_preferred(&session, &self.name, &options.address);
        let mut supervision = self.supervision();
        (supervision.managed, supervision.addresses) = (managed, addresses);
        let [judged, asked, routed, warned] = std::array::from_fn(|_| supervision.observer.clone());
        let _ready = probes::require(move || judged.obstacle());
        let _primary = probes::primary_unless(move || asked.why_not_primary());
        let (owned, warn) = (move || routed.owned(), move |text| warned.warn(text));
        let route = |service: Service| service.route(&session, &self.name, owned, warn);
        let _routing = kubernetes.map(route).transpose()?;
        let (orders, given) = channel();
        let mut signals = Signals::new(ending_signals())
            .map_err(|error| Failure::new(Exit::Failure, format!("cannot catch signals: {error}")))?;
        crate::first_process::signals_are_handled();
        let handle = signals.handle();
        let watching = thread::spawn(move || {
            for (before, signal) in signals.forever().enumerate() {
                // A terminal that is closed may send two.
                if before > 0 && signal != SIGHUP {
                    // Whoever asks again does not want to wait for a unit that is unreachable. The
                    // program ends with this process.
                    std::process::exit(i32::from(Exit::Interrupted.code()));
                }
                if orders.send(Order::Stop).is_err() {
                    break;
                }
            }
        });
        let json = invocation.output.is_json();
        let region = |spec| self.copies.of(spec);
        let outcome = supervise(&session, &options, &supervision, &region, given, &|notice| {
            let text = format!("{}: {}", self.name, text(&notice));
            match notice {
                Notice::Running { .. } | Notice::StandingBy { .. } => service::ready(&text),
                _ => service::status(&text),
            }
            // The standard output is the program's.
            spool::say(&if json {
                self.event(&notice).to_string()
            } else {
                text
            });
        });
        handle.close();
        // It panics only if it could not run at all.
        let _ = watching.join();
        match outcome {
            Ok(Outcome::Finished | Outcome::Stopped) => Ok(()),
            Err(error) => Err(for_service(error.may_pass(), failure(error, &self.name))),
        }
    }

    /// The usual region for this command's directory, and one for units with less room.
    pub(super) fn regions(&self) -> [RegionSpec; 2] {
        let most = self.member.max_size.unwrap_or(u64::MAX);
        let dir = self.dir.as_deref().filter(|_| self.size.is_none());
        // A directory that is missing or in use cannot be measured, and its region grows.
        let measured = dir.and_then(|dir| outlive_run::regions_for(dir, most).ok());
        let size = self.size.unwrap_or(UNMEASURED_BYTES).min(most);
        let regions = measured.unwrap_or_else(|| [size; 2].map(outlive_run::region));
        regions.map(|region| self.copies.of(region))
    }

    /// A relay must not lead back to itself, nor lend clients the host's address unasked.
    fn check_addresses(&self) -> Result<(), Failure> {
        let Some(listen) = self.listen else {
            return Ok(());
        };
        match &self.advertise {
            Some(advertise) => check_contact("--advertise", advertise)?,
            None if listen.ip().is_unspecified() => {
                return Err(Failure::usage(format!(
                    "other hosts cannot reach {listen}: name an address that they can with --advertise HOST:PORT"
                )));
            }
            None => {}
        }
        if self.port == Some(listen.port()) {
            return Err(Failure::usage(
                "--port is the program's own port, so it differs from that of --listen",
            ));
        }
        if !listen.ip().to_canonical().is_loopback() && !self.hide_clients {
            return Err(Failure::usage(
                "through --listen, every client reaches the program from an address of this host, and so passes a rule for your private network: give the service an --address instead, or add --hide-clients if the program neither trusts nor blocks clients by their addresses",
            ));
        }
        Ok(())
    }

    fn enter(&self, invocation: &Invocation) -> Result<(), Failure> {
        let options = EnterOptions {
            name: self.name.clone(),
            command: self.command.clone(),
            user: self.user.clone(),
        };
        let mut place = Place::default();
        place.directory.clone_from(&self.dir);
        place.workdir.clone_from(&self.workdir);
        // Another unit's program may have the same name. Without a manager, the name must do.
        if self.dir.is_none() && invocation.names_context() {
            let described = invocation
                .session()
                .and_then(|session| Ok(session.describe(&self.name)?));
            match described {
                Ok(region) => place.region = Some(region.id),
                Err(failure) if failure.exit == Exit::NoSuchRegion => return Err(failure),
                Err(_) => {}
            }
        }
        match enter_in(&options, &place) {
            Ok(never) => match never {},
            Err(error) => Err(Failure::from_error(Exit::Failure, &error)),
        }
    }

    fn options(&self, directory: PathBuf) -> RunOptions {
        let forwarding = self
            .listen
            .zip(self.port)
            .map(|(listen, program_port)| Forwarding { listen, program_port });
        let address = self
            .advertise
            .clone()
            .or(self.listen.map(|listen| listen.to_string()));
        RunOptions {
            name: self.name.clone(),
            address: address.unwrap_or_else(label),
            program: ProgramOptions {
                command: self.command.clone(),
                directory,
                user: self.user.clone(),
                shared_mount: may_mount(),
                umask: None,
                open_files: None,
            },
            owner: OwnerOptions {
                names_async: self.names_async,
                writeback_cache: self.cache,
                replace: self.replace,
                ..OwnerOptions::default()
            },
            size: self.size,
            level: self.level.map(Level::from),
            suspect_after: self.suspect_after,
            give_up_after: Duration::MAX,
            stop_signal: self.stop_signal,
            stop_within: self.stop_within,
            forwarding,
            on_takeover: self.on_takeover.clone(),
        }
    }

    fn supervision(&self) -> Supervision {
        let mut supervision = Supervision::default();
        supervision.workdir.clone_from(&self.workdir);
        supervision.hostname = match &self.hostname {
            Some(name) => Hostname::Given(name.clone()),
            None if self.own_hostname => Hostname::Own,
            None => Hostname::Remembered,
        };
        supervision.not_kept.clone_from(&self.not_kept);
        supervision.trusts_syncs = self.trust_syncs;
        supervision.check.clone_from(&self.check);
        supervision.ready_within = self.ready_within;
        supervision.on_release.clone_from(&self.on_release);
        supervision.stop_command.clone_from(&self.stop_command);
        supervision.adopt = self.adopt;
        supervision.may_differ.clone_from(&self.managed.may_differ);
        supervision.accepts_changes = self.managed.accept_changes;
        supervision.max_size = self.member.max_size;
        supervision
    }

    fn event(&self, notice: &Notice) -> Value {
        let mut event = match notice {
            Notice::Comparing => json!({"event": "comparing"}),
            Notice::StandingBy { owner } => json!({"event": "standing_by", "owner": owner}),
            Notice::TakenOver { certificate } => json!({
                "event": "taken_over",
                "generation": certificate.generation,
                "unread_sets": certificate.unread_sets,
            }),
            Notice::Running { init } => json!({"event": "running", "init": init}),
            Notice::NotReady { reason } => json!({"event": "not_ready", "reason": reason}),
            Notice::Ready => json!({"event": "ready"}),
            Notice::Resumed => json!({"event": "resumed"}),
            Notice::Warning { text } => json!({"event": "warning", "text": text}),
            Notice::Restarting { failure, pause } => json!({
                "event": "restarting",
                "failure": failure.to_string(),
                "pause_ms": u64::try_from(pause.as_millis()).unwrap_or(u64::MAX),
            }),
            Notice::HandingOver { failure } => {
                json!({"event": "handing_over", "failure": failure.to_string()})
            }
            Notice::Lost { reason } => json!({"event": "lost", "reason": reason.to_string()}),
            Notice::Retrying { problem } => json!({"event": "retrying", "problem": problem}),
            _ => json!({"event": "other"}),
        };
        event["name"] = json!(self.name);
        event
    }
}

/// How `status` and `switchover --to` know this host.
fn label() -> String {
    let host = rustix::system::uname();
    format!(
        "{} (process {})",
        host.nodename().to_string_lossy(),
        std::process::id()
    )
}

fn text(notice: &Notice) -> String {
    match notice {
        Notice::Comparing => "compares the directory with the region".to_owned(),
        Notice::StandingBy { owner } if owner.is_empty() => "stands by".to_owned(),
        Notice::StandingBy { owner } => format!("stands by; {owner} runs the program"),
        Notice::TakenOver { certificate } => format!("took over: {certificate}"),
        Notice::Running { .. } => "runs the program".to_owned(),
        Notice::NotReady { reason } => format!("the program is not ready yet: {reason}"),
        Notice::Ready => "the program is ready".to_owned(),
        Notice::Resumed => "the unit answers, and the program goes on".to_owned(),
        Notice::Warning { text } => text.clone(),
        Notice::Restarting { failure, pause } => {
            format!("the program failed ({failure}); it starts again in {pause:?}")
        }
        Notice::HandingOver { failure } => {
            format!("the program keeps failing here ({failure}); the other host is to run it")
        }
        Notice::Lost { reason } => format!("the program was ended: {reason}"),
        Notice::Retrying { problem } => format!("{problem}; trying again"),
        _ => String::new(),
    }
}

/// A service is not started again after exit code 1, so an obstacle that may pass gets another one.
fn for_service(may_pass: bool, mut failure: Failure) -> Failure {
    if may_pass && failure.exit == Exit::Failure {
        failure.exit = Exit::TryAgain;
    }
    failure
}

fn failure(error: SupervisorError, name: &str) -> Failure {
    match error {
        SupervisorError::Region(error @ Error::NoSpace { .. }) => {
            Failure::from(error).and("--size asks for a smaller region")
        }
        SupervisorError::Region(error @ Error::NoAccess { .. }) => Failure::from(error).and(&format!(
            "if the region is missing, it is enough that an administrator runs `outlive region create {name} --directory --size 512MiB --owner IDENTITY`"
        )),
        SupervisorError::Region(error @ Error::Corrupt { .. }) => Failure::from(error).and(ADOPT),
        SupervisorError::Directory(RunError::Region(Error::Corrupt { .. })) => {
            Failure::from_error(Exit::Failure, &error).and(ADOPT)
        }
        SupervisorError::Region(error @ Error::OtherContent { .. }) => Failure::from_error(Exit::Failure, &error),
SupervisorError::Region(error) => error.into(),
        SupervisorError::Lost { source: Error::Lost { .. } | Error::Older { .. } | Error::Corrupt { .. }, .. } => {
            Failure::from_error(Exit::Failure, &error).and("--adopt gives the region this directory's files")
        }
        SupervisorError::Directory(RunError::NotEmpty { .. } | RunError::Changed { .. } | RunError::Newer { .. }) => {
            Failure::from_error(Exit::Failure, &error).and(&format!(
                "with --replace the region counts, and these files are set aside; with --adopt the directory counts, after `outlive stop {name}`, and later commits of other hosts are given up"
            ))
        }
        error => Failure::from_error(Exit::Failure, &error),
    }
}

fn parse_absolute(text: &str) -> Result<PathBuf, String> {
    match text.starts_with('/') {
        true => Ok(text.into()),
        false => Err("expected an absolute path, as the warning names it".to_owned()),
    }
}

fn parse_hostname(text: &str) -> Result<String, String> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
    match (1..=64).contains(&text.len()) && text.chars().all(is_plain) {
        true => Ok(text.to_owned()),
        false => Err("expected 1 to 64 letters, digits and . - _".to_owned()),
    }
}

/// A signal by its name, with or without `SIG`.
fn parse_signal(text: &str) -> Result<i32, String> {
    let name = text.to_ascii_uppercase();
    match name.trim_start_matches("SIG") {
        "TERM" => Ok(SIGTERM),
        "INT" => Ok(SIGINT),
        "QUIT" => Ok(SIGQUIT),
        "HUP" => Ok(SIGHUP),
        "USR1" => Ok(SIGUSR1),
        "USR2" => Ok(SIGUSR2),
        _ => Err("one of TERM, INT, QUIT, HUP, USR1 and USR2".to_owned()),
    }
}
