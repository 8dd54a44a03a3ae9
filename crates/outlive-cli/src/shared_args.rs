//! The options that every command takes.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};

use crate::quantity::parse_time;
use crate::rdma::WhenRdma;

/// Help heading that separates the shared options from a command's own.
pub(crate) const EVERY_COMMAND: &str = "For every command";

/// What every command takes.
#[derive(Clone, Debug, Args)]
pub(crate) struct Shared {
    /// One JSON value per line instead of text
    #[arg(long, global = true, help_heading = EVERY_COMMAND)]
    pub(crate) json: bool,
    /// Context file: where the manager is, and the credentials
    #[arg(long, global = true, help_heading = EVERY_COMMAND, env = "OUTLIVE_CONTEXT", value_name = "FILE")]
    pub(crate) context: Option<PathBuf>,
    /// For how long to try again while manager or unit cannot be reached
    #[arg(long, global = true, help_heading = EVERY_COMMAND, value_name = "TIME", default_value = "5s", value_parser = parse_time)]
    pub(crate) retry_for: Duration,
    /// Whether data goes by RDMA, which does not encrypt it
    #[arg(long, global = true, help_heading = EVERY_COMMAND, env = "OUTLIVE_RDMA", value_name = "WHEN", default_value = "auto")]
    pub(crate) rdma: WhenRdma,
    /// Send all data over the network, also to a unit of the same user on this host
    #[arg(long, global = true, help_heading = EVERY_COMMAND, env = "OUTLIVE_NO_SHARED_MEMORY", value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) no_shared_memory: bool,
    /// Log to standard error; repeat it for more detail
    #[arg(short, long, global = true, help_heading = EVERY_COMMAND, action = ArgAction::Count)]
    pub(crate) verbose: u8,
    /// End when this parent process is gone
    #[arg(long, global = true, hide = true, value_name = "PID")]
    pub(crate) die_with_parent: Option<i32>,
}
