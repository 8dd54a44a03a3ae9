//! The `outlive` command.

mod arguments;
mod background;
mod backup_store;
mod browser;
mod commands;
mod confirm;
mod contents;
mod copier;
mod creation;
mod data_tls;
mod descendants;
mod dynamic_build;
mod exit;
mod failure;
mod fetch;
mod groups;
mod input;
mod interrupt;
mod invocation;
mod listening;
mod logging;
mod member;
mod mirrors;
mod moment;
mod open_args;
mod output;
mod password;
mod pipeline;
mod pod;
mod producer;
mod progress;
mod proxy;
mod quantity;
mod rdma;
mod reaper;
mod receipts;
#[cfg(test)]
mod reference;
mod running;
mod scratch;
mod secret_file;
mod server_failure;
mod service_address;
#[cfg(test)]
mod service_files;
mod shared_args;
mod slots;
mod spool;
mod terminal;
mod usage;
mod users;
mod views;

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;

use outlive_server::daemon::{first_process, service};

use crate::arguments::Command;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::usage::Unparsed;

/// Only the state of `outlive kv` uses it. It passes all other allocations on to the system.
#[global_allocator]
static ALLOCATOR: outlive_kv::Allocator = outlive_kv::Allocator::new();

/// What `kv` and its proxy keep of freed buffers. New pages for each long reply would halve their
/// rate.
const KEPT_BUFFER_BYTES: i32 = 32 << 20;

/// The release's number, and in an optimised build also the commit.
const VERSION: &str = env!("OUTLIVE_VERSION");

fn main() -> ExitCode {
    // `outlive run` starts this program again for the steps that need a process of their own.
    outlive_run::run_stage_if_asked();
    dynamic_build::fail_probe_if_static();
    let line: Vec<OsString> = std::env::args_os().collect();
    let arguments = match usage::parse(&line) {
        Ok(arguments) => arguments,
        Err(Unparsed::Shown(help)) => help.exit(),
        Err(Unparsed::Wrong { failure, json }) => {
            report(&failure, json);
            return failure.exit.into();
        }
    };
    // `install` copies this very program, which must run in any image.
    if !matches!(arguments.command, Command::Install(_))
        && let Err(failure) = dynamic_build::switch_if_needed(&line)
    {
        report(&failure, arguments.shared.json);
        return failure.exit.into();
    }
    logging::start(arguments.shared.verbose, arguments.shared.json);
    outlive_proto::formats::set_version(VERSION);
    outgrow_limits_alive();
    if let Err(error) = first_process::end_by_signals() {
        tracing::warn!(%error, "as process 1, this command ignores SIGTERM while it starts");
    }
    // Any command may scrub or own the region of a directory.
    outlive::register_raw_format(outlive_run::RAW_FORMAT);
    let invocation = Invocation::new(&arguments.shared);
    let bound = arguments
        .shared
        .die_with_parent
        .map_or(Ok(()), background::die_with);
    let exit = match bound.and_then(|()| arguments.command.run(&invocation)) {
        Ok(()) => Exit::Success,
        Err(failure) => {
            report(&failure, arguments.shared.json);
            failure.exit
        }
    };
    spool::drain();
    exit.into()
}

/// Makes a write beyond the limit on a file's length (`ulimit -f`) return an error, as on a full
/// disk. By default the signal SIGXFSZ would end the process, so it gets a handler that does
/// nothing.
fn outgrow_limits_alive() {
    // Without the handler, the system's default stays in effect.
    let taken = signal_hook::flag::register(signal_hook::consts::SIGXFSZ, Arc::default());
    debug_assert!(taken.is_ok(), "this signal may be taken");
}

/// Prints one line on standard error.
fn report(failure: &Failure, json: bool) {
    if failure.message.is_empty() {
        return;
    }
    let line = if json {
        serde_json::json!({"error": {
            "code": failure.exit.name(),
            "exit_code": failure.exit.code(),
            "message": failure.message,
        }})
        .to_string()
    } else {
        format!("outlive: {}", failure.message)
    };
    spool::say(&line);
}
