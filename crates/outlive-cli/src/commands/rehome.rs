//! `outlive rehome`: restores a pair whose region is lost from its members' memory.

use std::time::Duration;

use clap::Args;
use outlive::status::MemberState;
use outlive::{Error, Session};
use outlive_server::health::views::members;
use serde_json::json;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::quantity::parse_time;
use crate::{confirm, member, views};

/// Overwrite a pair's region with the state of its running members
///
/// Use it when a pair refuses requests because its region is missing, or is an older or a different
/// one. If the right medium still exists, bring that back instead.
///
/// The member with the newest state writes it to the region that has the pair's name, and creates
/// that region if it is missing. Whatever the region held is lost, so the command asks first, and
/// needs --yes without a terminal. To keep the region's state instead, restart each member with
/// `outlive kv --discard-state`.
#[derive(Debug, Args)]
pub(crate) struct Rehome {
    /// The pair's name
    pair: String,
    /// How long it may take
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_time)]
    timeout: Duration,
    /// Do not ask before a region that was in use is overwritten
    #[arg(long)]
    yes: bool,
}

impl Rehome {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        self.confirm(&session)?;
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

    fn confirm(&self, session: &Session) -> Result<(), Failure> {
        let name = &self.pair;
        if !self.would_overwrite(session)? {
            return Ok(());
        }
        let what = format!("overwriting region {name} with the state of its pair's members");
        let way_out =
            format!("to keep what the region holds as well, first run `outlive copy {name} {name}-before`");
        confirm::destroying_unless(&what, &way_out, self.yes)
    }

    fn would_overwrite(&self, session: &Session) -> Result<bool, Failure> {
        let was_used = match session.describe(&self.pair) {
            Err(Error::NoSuchRegion { .. }) => false,
            region => region?.generation > 0,
        };
        // The manager refuses the order for any other pair.
        let pairs = session.status()?.pairs;
        let mut named = pairs.iter().filter(|pair| pair.name == self.pair);
        Ok(was_used && named.any(|pair| members(pair).all(|it| it.state != MemberState::Primary)))
    }
}
