//! `outlive switchover`: a planned hand-over that loses no request.

use std::time::Duration;

use clap::Args;
use outlive::status::MemberState;
use outlive::{Error, Session};
use outlive_server::health::{self, Kind};
use serde_json::json;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::quantity::parse_time;
use crate::{member, views};

/// Ask a pair's primary to hand over to its backup process
#[derive(Debug, Args)]
pub(crate) struct Switchover {
    /// The pair's name
    pair: String,
    /// The member that is to take over: its address as `outlive status` shows it, or its host
    #[arg(long, value_name = "HOST")]
    to: Option<String>,
    /// How long to wait for the handover. It is not cancelled when this time runs out
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_time)]
    timeout: Duration,
}

impl Switchover {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        let pairs = session.status().map(|status| status.pairs)?;
        for pair in pairs.iter().filter(|pair| pair.name == self.pair) {
            let problems = health::pairs::of_pair(pair, None);
            for problem in problems.iter().filter(|it| it.kind == Kind::NotReady) {
                invocation.output.warn(&problem.text);
            }
        }
        let done = session.switchover_to(&self.pair, self.to.as_deref().unwrap_or_default(), self.timeout);
        let done = done.map_err(|error| self.explained(&session, error))?;
        let handed = format!("{} handed over to {}", done.old_primary, done.new_primary);
        let members = member::members_after(&session, &self.pair, &handed)?;
        // The new primary may have dropped a part of the state.
        for it in members.iter().filter(|it| it.address == done.new_primary) {
            if it.state == MemberState::Primary && !it.warning.is_empty() {
                invocation.output.warn(&format!("{}: {}", it.address, it.warning));
            }
        }
        member::refuse_killed(&members, &done.old_primary, &handed)?;
        let value = json!({
            "pair": self.pair,
            "old_primary": done.old_primary,
            "new_primary": done.new_primary,
            "took_us": views::micros(done.took),
        });
        invocation.output.result(&value, || {
            let took = views::duration_text(views::micros(done.took));
            format!("{handed} in {took}")
        })
    }

    /// The manager's answer is the same for an unknown pair and for one that lacks a member.
    fn explained(&self, session: &Session, error: Error) -> Failure {
        if matches!(error, Error::Unreachable { .. }) {
            return Failure::from(error).and(&format!(
                "the active manager may have changed, and the request is not repeated: `outlive status {}` shows who serves",
                self.pair
            ));
        }
        let is_incomplete = matches!(error, Error::NoSuchPair { .. });
        let status = is_incomplete.then(|| session.status().ok()).flatten();
        let mut pairs = status.into_iter().flat_map(|status| status.pairs);
        let Some(pair) = pairs.find(|pair| pair.name == self.pair) else {
            return member::explain_absence(session, &self.pair, "running member", error);
        };
        let is_served = pair
            .members
            .iter()
            .any(|member| member.state == MemberState::Primary);
        let lacks = if is_served {
            "backup now, so nothing was handed over"
        } else {
            "primary now"
        };
        let last = pair.others.iter().min_by_key(|member| member.silent);
        let cause = last
            .filter(|_| !is_served)
            .map(|member| format!("; {}", health::pairs::why_idle(member)))
            .unwrap_or_default();
        let message = format!(
            "pair {0} has no {lacks}{cause}: see `outlive status {0}`",
            self.pair
        );
        Failure::new(Exit::NoSuchRegion, message)
    }
}
