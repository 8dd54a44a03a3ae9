//! Writes the libraries' log to standard error.

use std::io;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use crate::{output, spool};

/// Starts logging. Errors are always logged; `-v` adds information, `-vv` details, `-vvv`
/// everything. `RUST_LOG` overrides this.
pub(crate) fn start(verbosity: u8) {
    let default = match verbosity {
        0 => LevelFilter::ERROR,
        1 => LevelFilter::INFO,
        2 => LevelFilter::DEBUG,
        _ => LevelFilter::TRACE,
    };
    let filter = EnvFilter::builder()
        .with_default_directive(default.into())
        .from_env_lossy();
    let started = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| spool::Stream::Err)
        // It would report a failed write on the same stream, and panic.
        .log_internal_errors(false)
        .with_ansi(output::takes_colours(&io::stderr()))
        .try_init();
    debug_assert!(started.is_ok(), "logging is started once");
}
