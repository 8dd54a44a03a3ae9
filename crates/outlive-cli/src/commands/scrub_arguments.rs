//! The options of `serve` and `unit` for the background scrub.

use std::time::Duration;

use clap::Args;
use outlive::ScrubOptions;
use outlive_server::check::scrub::Schedule;

use crate::quantity::{parse_interval, parse_size};

/// How a unit scrubs in the background.
#[derive(Debug, Args)]
pub(super) struct ScrubArguments {
    /// Verify the whole medium in the background: at the start, and then at this interval; or
    /// `never`; default: 24h
    #[arg(long, value_name = "TIME", value_parser = parse_every)]
    scrub_every: Option<Duration>,
    /// Most bytes that the background scrub reads in a second
    #[arg(long, value_name = "BYTES", default_value_t = ScrubOptions::DEFAULT_RATE, value_parser = parse_size)]
    scrub_rate: u64,
}

impl ScrubArguments {
    pub(super) fn schedule(&self) -> Schedule {
        let every = self.scrub_every.unwrap_or(Schedule::DEFAULT_EVERY);
        Schedule::new(every, self.scrub_rate)
    }
}

fn parse_every(text: &str) -> Result<Duration, String> {
    match text {
        "never" | "off" => Ok(Schedule::NEVER),
        time => parse_interval(time).map_err(|why| format!("{why}; `never` switches scrubbing off")),
    }
}
