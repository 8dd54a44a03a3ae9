//! `outlive pause`, `resume` and `stop`: orders to all members of a pair.

use std::io::{IsTerminal, stdin};
use std::time::Duration;

use clap::Args;
use outlive::{MemberState, PairOrder, Session};
use outlive_server::health::is_service;
use outlive_server::health::views::members;
use serde_json::json;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::quantity::parse_time;
use crate::running;

/// Members report several times a second.
const OBEYS_WITHIN: Duration = Duration::from_secs(10);

/// Turn automatic takeovers off, for maintenance
///
/// During the pause, a program under `outlive run` is neither killed by --check nor moved. A
/// switchover still works if the primary is alive. The pause ends with `outlive resume`. A pair's
/// pause also ends when all its members have exited, whereas a program's hosts remember it.
#[derive(Debug, Args)]
pub(crate) struct Pause {
    /// The name of the pair or program
    name: String,
}

/// End a pause, and turn automatic takeovers on again
#[derive(Debug, Args)]
pub(crate) struct Resume {
    /// The name of the pair or program
    name: String,
}

/// End a pair or program on all its hosts, or the server on this one
///
/// The backup processes exit first, so that none takes over. The region keeps the state. An
/// `outlive backup --follow` keeps running.
#[derive(Debug, Args)]
pub(crate) struct Stop {
    /// The name of the pair or program
    #[arg(required_unless_present = "server")]
    name: Option<String>,
    /// End the `outlive serve` or `outlive manager` on this machine that the context file names
    #[arg(long, conflicts_with = "name")]
    server: bool,
    /// How long that may take
    #[arg(long, value_name = "TIME", default_value = "90s", value_parser = parse_time)]
    timeout: Duration,
}

impl Pause {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        direct(invocation, &self.name, PairOrder::Pause, OBEYS_WITHIN, "paused")
    }
}

impl Resume {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        direct(invocation, &self.name, PairOrder::Resume, OBEYS_WITHIN, "resumed")
    }
}

impl Stop {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        if let Some(name) = &self.name {
            confirm_end_of_holder(invocation, name)?;
            return direct(invocation, name, PairOrder::Stop, self.timeout, "stopped");
        }
        let context = invocation.context()?;
        let Some(process) = running::listening_at(context.control()) else {
            let message = format!(
                "no server of this user listens at {} on this machine",
                context.control()
            );
            return Err(Failure::new(Exit::Unreachable, message));
        };
        match running::end(process, self.timeout) {
            Ok(true) => invocation.output.result(&json!({"stopped": process}), || {
                format!("stopped process {process}")
            }),
            Ok(false) => Err(Failure::new(
                Exit::Failure,
                format!("process {process} was asked to end, and still runs: its log says what it waits for"),
            )),
            Err(error) => Err(Failure::new(
                Exit::Failure,
                format!("cannot end process {process}: {error}"),
            )),
        }
    }
}

/// A member that is holding may have the only copy of its state. Scripts only get a warning.
fn confirm_end_of_holder(invocation: &Invocation, name: &str) -> Result<(), Failure> {
    let pairs = invocation.session()?.status()?.pairs;
    let mut members = pairs.iter().filter(|pair| pair.name == name).flat_map(members);
    let Some(holder) = members.find(|it| it.state == MemberState::Holding && it.held.is_some()) else {
        return Ok(());
    };
    let what = format!(
        "discarding the state of {}, which its region lacks",
        holder.address
    );
    if stdin().is_terminal() {
        return crate::confirm::destroying(&what, false);
    }
    invocation.output.warn(&what);
    Ok(())
}

/// The address of the member that serves.
fn primary_of(session: &Session, name: &str) -> Result<Option<String>, Failure> {
    let pairs = session.status()?.pairs.into_iter();
    let mut members = pairs
        .filter(|pair| pair.name == name)
        .flat_map(|pair| pair.members);
    let primary = members.find(|member| member.state == MemberState::Primary);
    Ok(primary.map(|member| member.address))
}

fn direct(
    invocation: &Invocation,
    name: &str,
    order: PairOrder,
    timeout: Duration,
    done: &str,
) -> Result<(), Failure> {
    let session = invocation.session()?;
    let primary = match order {
        PairOrder::Stop => primary_of(&session, name)?,
        _ => None,
    };
    let explained = |error| crate::member::explain_absence(&session, name, "running member", error);
    let mut directed = session.direct(name, order, timeout).map_err(explained)?;
    // Once the primary has obeyed, a silent member is an earlier one, or a backup.
    let has_ended = primary.is_some_and(|primary| directed.obeyed.contains(&primary));
    if order == PairOrder::Stop && !has_ended && directed.silent.is_empty() && !directed.obeyed.is_empty() {
        // A new manager has never heard of a primary that is cut off, but its region names it.
        let owner = session.describe(name).ok().map(|region| region.owner);
        let untold = owner.filter(|owner| is_service(owner) && !directed.obeyed.contains(owner));
        directed.silent.extend(untold);
    }
    if order == PairOrder::Stop && !directed.silent.is_empty() && !has_ended {
        let message = format!(
            "{name} may go on: {} is silent, and was not told; the others have ended. End it on its host, or repeat this when it is back",
            directed.silent.join(", ")
        );
        return Err(Failure::new(Exit::Unreachable, message));
    }
    let value = json!({"pair": name, "obeyed": directed.obeyed, "silent": directed.silent});
    invocation.output.result(&value, || {
        let mut text = match directed.obeyed.is_empty() {
            true => format!("no member of {name} runs"),
            false => format!("{done} {name} on {}", directed.obeyed.join(", ")),
        };
        for silent in &directed.silent {
            text.push_str(&format!("\n{silent} is silent, and was not told"));
        }
        text
    })
}
