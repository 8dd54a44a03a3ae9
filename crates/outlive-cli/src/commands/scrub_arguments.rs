//! The options of `serve` and `unit` for the background scrub.

use std::time::Duration;

use clap::Args;
use outlive::ScrubOptions;
use outlive_server::check::scrub::Schedule;

use crate::quantity::{parse_interval, parse_size};

/// How a unit scrubs in the background.
#[derive(Debug, Args)]
pub(super) struct ScrubArguments {
    /// Verify the whole medium in the background, starting a round at this interval; default:
    /// never, since it costs device time and cache. Cached pages of a file are read from the cache,
    /// not from the device
    #[arg(long, value_name = "TIME", value_parser = parse_interval)]
    scrub_every: Option<Duration>,
    /// Most bytes that --scrub-every reads in a second
    #[arg(long, value_name = "BYTES", default_value_t = ScrubOptions::DEFAULT_RATE, value_parser = parse_size)]
    scrub_rate: u64,
}

impl ScrubArguments {
    pub(super) fn schedule(&self) -> Option<Schedule> {
        self.scrub_every
            .map(|every| Schedule::new(every, self.scrub_rate))
    }
}
