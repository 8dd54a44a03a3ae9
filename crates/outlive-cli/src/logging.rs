//! Writes the libraries' log to standard error.

use std::io;

use outlive_proto::events;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::writer::MakeWriterExt;

use crate::{output, spool};

/// Starts logging. Errors are always logged; `-v` adds information, `-vv` details, `-vvv`
/// everything. `RUST_LOG` overrides this.
///
/// A command that keeps running also logs the [`events`], unless a script reads its `json`.
pub(crate) fn start(verbosity: u8, json: bool) {
    let default = match verbosity {
        0 => LevelFilter::ERROR,
        1 => LevelFilter::INFO,
        2 => LevelFilter::DEBUG,
        _ => LevelFilter::TRACE,
    };
    let wanted = std::env::var(EnvFilter::DEFAULT_ENV).unwrap_or_default();
    let adds_events = verbosity == 0 && !json && wanted.is_empty();
    let directives = if adds_events {
        format!("error,{}=info", events::TARGET)
    } else {
        wanted
    };
    let filter = EnvFilter::builder()
        .with_default_directive(default.into())
        .parse_lossy(directives);
    let writer = (|| spool::Stream::Err)
        .with_filter(move |line| !adds_events || line.target() != events::TARGET || spool::is_started());
    let started = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(writer)
        // It would report a failed write on the same stream, and panic.
        .log_internal_errors(false)
        .with_ansi(output::takes_colours(&io::stderr()))
        .try_init();
    debug_assert!(started.is_ok(), "logging is started once");
}
