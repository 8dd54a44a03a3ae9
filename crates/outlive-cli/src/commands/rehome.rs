//! `outlive rehome`: restores a pair whose region is lost from its members' memory.

use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::quantity::parse_time;
use crate::{member, views};

/// Overwrite a pair's region with the state of its running members
///
/// Use it when a pair refuses requests because its region is missing, or is an older or a different
/// one. If the right medium still exists, bring that back instead.
///
/// The member with the newest state writes it to the region that has the pair's name, and creates
/// that region if it is missing. Whatever the region held is lost, and the command does not ask
/// first. To keep the region's state instead, restart each member with `outlive kv --rehome`.
#[derive(Debug, Args)]
pub(crate) struct Rehome {
    /// The pair's name
    pair: String,
    /// How long it may take
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_time)]
    timeout: Duration,
}

impl Rehome {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        let lacks = "`holding` member (a `starting` one keeps its state, and waits for that region)";
        let explained = |error| member::explain_absence(&session, &self.pair, lacks, error);
        let done = session.rehome(&self.pair, self.timeout).map_err(explained)?;
        let took_us = views::micros(done.took);
        let value = json!({"pair": self.pair, "primary": done.primary, "took_us": took_us});
        invocation.output.result(&value, || {
            let took = views::duration_text(took_us);
            format!(
                "{} goes on with the state of {}, written in {took}",
                self.pair, done.primary
            )
        })
    }
}
