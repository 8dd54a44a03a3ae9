//! `outlive run`: an unmodified program that survives its host.

use std::ffi::OsString;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use clap::Args;
use outlive::{Error, Level};
use outlive_run::enter::{EnterOptions, enter};
use outlive_run::program::ProgramOptions;
use outlive_run::restarts::RestartPolicy;
use outlive_run::supervisor::{
    Forwarding, Notice, Order, Outcome, RunOptions, SupervisorError, supervise_with,
};
use outlive_run::{OwnerOptions, RunError};
use serde_json::{Value, json};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::Signals;

use crate::creation::Copies;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::listening::{check_contact, listening_address};
use crate::open_args::LevelName;
use crate::quantity::{parse_size, parse_time};
use crate::service;

const EXAMPLES: &str = "\
Examples:
  outlive run --name shop --dir /srv/shop -- redis-server --dir /srv/shop --appendonly yes --appendfsync always
  outlive run --name shop --enter -- redis-cli get greeting      in the program's directory, for shells and backups
  outlive switchover shop                                        let the other host run it";

/// Run a program that survives its host, with the directory that it works in
///
/// Start the same command on two hosts. One runs the program; the other follows every change in the
/// directory, and takes over when the first one dies. The program needs no change: it works in an
/// ordinary directory, and its `fsync` returns when the unit has the data. SIGTERM and Ctrl-C end
/// the program and let the other host take over.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Run {
    /// A name for the program on all hosts; its region has the same
    #[arg(long, value_name = "NAME")]
    name: String,
    /// The directory that survives; it must be empty on a host that joins
    #[arg(long, value_name = "DIR", required_unless_present = "enter")]
    dir: Option<PathBuf>,
    /// Run the command beside the program that runs here, where it sees the same files
    #[arg(long, conflicts_with = "dir")]
    enter: bool,
    /// Run the program as this user; as root only
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// Size of the region: at least twice the directory. An existing one grows to it, if no host
    /// runs the program; default for a new one: four times the directory, and at least 512MiB
    #[arg(long, value_parser = parse_size)]
    size: Option<u64>,
    #[command(flatten)]
    copies: Copies,
    /// Level that a commit must reach before `fsync` returns; default: the strongest that the
    /// unit's medium offers. `placed` survives every host but no loss of power at the unit, and is
    /// several times as fast
    #[arg(long, value_enum)]
    level: Option<LevelName>,
    /// Forward clients that connect here to whichever host runs the program
    #[arg(long, value_name = "ADDR", value_parser = listening_address, requires = "port")]
    listen: Option<SocketAddr>,
    /// The port at which the program itself listens, for --listen
    #[arg(long, value_name = "PORT", requires = "listen")]
    port: Option<u16>,
    /// How other hosts reach --listen here, if not at its address; without --listen a label
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Silence after which another host takes over; a broken connection counts at once
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = parse_time)]
    suspect_after: Duration,
    /// The signal that asks the program to end: PostgreSQL closes its clients' connections only
    /// after INT
    #[arg(long, value_name = "SIGNAL", default_value = "TERM", value_parser = parse_signal)]
    stop_signal: i32,
    /// How long the program has to end when it is stopped
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_time)]
    stop_within: Duration,
    /// A shell command to run whenever this host becomes the one that runs the program, before it
    /// starts: for an address that moves
    #[arg(long, value_name = "COMMAND")]
    on_takeover: Option<OsString>,
    /// Let `unlink` and `rename` return before they are committed: faster for archives, but a
    /// program that commits by a file's name can lose its last transaction
    #[arg(long)]
    names_async: bool,
    /// Let the kernel gather small writes: faster for programs that write much without `fsync`
    #[arg(long)]
    cache: bool,
    /// Delete what is in the directory, where it holds something else
    #[arg(long)]
    replace: bool,
    /// The program and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Run {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let Some(dir) = &self.dir else {
            return self.enter();
        };
        self.check_addresses()?;
        let session = invocation.session()?;
        self.copies.warn_if_other(&session, &self.name, invocation.output);
        let options = self.options(dir.clone());
        let (orders, given) = channel();
        let mut signals = Signals::new([SIGTERM, SIGINT])
            .map_err(|error| Failure::new(Exit::Failure, format!("cannot catch signals: {error}")))?;
        let handle = signals.handle();
        let watching = thread::spawn(move || {
            for (before, _) in signals.forever().enumerate() {
                if before > 0 {
                    // Whoever asks again does not want to wait for a unit that is away. The program
                    // ends with this process.
                    std::process::exit(i32::from(Exit::Interrupted.code()));
                }
                if orders.send(Order::Stop).is_err() {
                    break;
                }
            }
        });
        let json = invocation.output.is_json();
        let region = |spec| self.copies.of(spec);
        let outcome = supervise_with(&session, &options, &region, given, &|notice| {
            let text = format!("{}: {}", self.name, text(&notice));
            match notice {
                Notice::Running { .. } | Notice::StandingBy { .. } => service::ready(&text),
                _ => service::status(&text),
            }
            // The standard output is the program's. It goes on when nobody reads the notices.
            let _ = match json {
                true => writeln!(io::stderr(), "{}", self.event(&notice)),
                false => writeln!(io::stderr(), "{text}"),
            };
        });
        handle.close();
        // It panics only if it could not run at all.
        let _ = watching.join();
        match outcome {
            Ok(Outcome::Finished | Outcome::Stopped) => Ok(()),
            Err(error) => Err(failure(error)),
        }
    }

    /// A relay must not lead back to itself.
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
        Ok(())
    }

    fn enter(&self) -> Result<(), Failure> {
        let options = EnterOptions {
            name: self.name.clone(),
            command: self.command.clone(),
            user: self.user.clone(),
        };
        match enter(&options) {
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
            address: address.unwrap_or_else(|| crate::open_args::owner(None)),
            program: ProgramOptions {
                command: self.command.clone(),
                directory,
                user: self.user.clone(),
                shared_mount: false,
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
            restarts: RestartPolicy::default(),
            forwarding,
            on_takeover: self.on_takeover.clone(),
        }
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

fn text(notice: &Notice) -> String {
    match notice {
        Notice::Comparing => "compares the directory with the region".to_owned(),
        Notice::StandingBy { owner } if owner.is_empty() => "stands by".to_owned(),
        Notice::StandingBy { owner } => format!("stands by; {owner} runs the program"),
        Notice::TakenOver { certificate } => format!("took over: {certificate}"),
        Notice::Running { .. } => "runs the program".to_owned(),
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

fn failure(error: SupervisorError) -> Failure {
    match error {
        SupervisorError::Region(error @ Error::NoSpace { .. }) => {
            Failure::from(error).and("--size asks for a smaller region")
        }
        SupervisorError::Region(error) => error.into(),
        SupervisorError::Directory(RunError::NotEmpty { .. }) => {
            Failure::from_error(Exit::Failure, &error).and("--replace deletes what is there")
        }
        error => Failure::from_error(Exit::Failure, &error),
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
