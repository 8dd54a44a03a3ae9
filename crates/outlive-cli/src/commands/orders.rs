//! `outlive pause`, `resume`, `activate` and `stop`: orders to all members of a pair.

use std::time::{Duration, Instant};

use clap::Args;
use outlive::Session;
use outlive::admin::{Directed, PairOrder};
use outlive::status::{MemberState, MemberView};
use outlive_server::health::views::members;
use serde_json::json;

use crate::confirm;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::quantity::parse_time;
use crate::running::{self, Process};

/// Members report several times a second.
const OBEYS_WITHIN: Duration = Duration::from_secs(10);

/// Turn automatic takeovers off, for maintenance
///
/// During the pause, a program under `outlive run` is neither killed by --check nor moved. A
/// switchover still works if the primary is alive. The pause ends with `outlive resume`, and
/// outlasts restarts of members and managers.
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

/// Let the timers and consumers of a restored or copied pair run
///
/// On a region that `outlive restore` or `outlive copy` has written, a typed state in Rust or
/// Python answers calls, but fires no timer and gives no event to a consumer. So a trial does not
/// repeat what the original has done, such as a charge. Activate the region once it replaces the
/// original. Members that run begin within a second, with all timers that are overdue.
#[derive(Debug, Args)]
pub(crate) struct Activate {
    /// The name of the pair
    name: String,
}

/// End a pair or program on all its hosts, or the server on this one
///
/// The backup processes exit first, so that none takes over. The command returns when all members
/// have stopped, and each `outlive kv` or `outlive run` among them on this machine has exited. The
/// region keeps the state. An `outlive backup --follow` keeps running. `outlive start` starts
/// a program again that runs as a service of systemd.
#[derive(Debug, Args)]
pub(crate) struct Stop {
    /// The name of the pair or program
    #[arg(required_unless_present = "server")]
    name: Option<String>,
    /// End the `outlive serve` or `outlive manager` on this machine that the context file names
    #[arg(long, conflicts_with = "name")]
    server: bool,
    /// End no process, but let `outlive status` expect only the members that run now
    #[arg(long, conflicts_with = "server")]
    missing: bool,
    /// How long that may take
    #[arg(long, value_name = "TIME", default_value = "90s", value_parser = parse_time)]
    timeout: Duration,
    /// Do not ask before a member is ended whose state the region lacks
    #[arg(long)]
    yes: bool,
}

impl Pause {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let directed = direct(&invocation.session()?, &self.name, PairOrder::Pause, OBEYS_WITHIN)?;
        print(invocation, &self.name, &directed, "paused")
    }
}

impl Resume {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let directed = direct(
            &invocation.session()?,
            &self.name,
            PairOrder::Resume,
            OBEYS_WITHIN,
        )?;
        print(invocation, &self.name, &directed, "resumed")
    }
}

impl Activate {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let (session, name) = (invocation.session()?, &self.name);
        let is_inactive = session.describe(name)?.purpose.is_inactive;
        if is_inactive {
            session.direct(name, PairOrder::Activate, OBEYS_WITHIN)?;
        }
        let value = json!({"pair": name, "activated": is_inactive});
        invocation.output.result(&value, || match is_inactive {
            true => format!("activated {name}"),
            false => format!("{name} is active already"),
        })
    }
}

impl Stop {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        if let Some(name) = &self.name {
            return self.stop_members(invocation, name);
        }
        let context = invocation.context()?;
        let Some(process) = running::listening_at(context.control()) else {
            let message = format!(
                "no server of this user listens at {} on this machine",
                context.control()
            );
            return Err(Failure::new(Exit::Unreachable, message));
        };
        match Process::open(process).and_then(|process| process.end(self.timeout)) {
            Ok(true) => invocation.output.result(&json!({"stopped": process}), || {
                format!("stopped process {process}")
            }),
            Ok(false) => Err(Failure::new(
                Exit::Failure,
                format!("process {process} was asked to end, and still runs: its log says what it waits for"),
            )),
            Err(error) => Err(
                Failure::new(Exit::Failure, format!("cannot end process {process}: {error}"))
                    .with_kernel_advice(&error),
            ),
        }
    }

    fn stop_members(&self, invocation: &Invocation, name: &str) -> Result<(), Failure> {
        let session = invocation.session()?;
        if self.missing {
            let mut directed = direct(&session, name, PairOrder::ForgetMissing, self.timeout)?;
            directed.silent.clear();
            return print(invocation, name, &directed, "status now expects");
        }
        let pairs = session.status()?.pairs;
        let all = || pairs.iter().filter(|pair| pair.name == name).flat_map(members);
        // A member that is holding may have the only copy of its state.
        if let Some(holder) = all().find(|it| it.state == MemberState::Holding && it.held.is_some()) {
            let what = format!(
                "discarding the state of {}, which its region lacks",
                holder.address
            );
            let way_out = format!("`outlive status {name}` says how to keep that state");
            confirm::destroying_unless(&what, &way_out, self.yes)?;
        }
        let primary = all().find(|it| it.state == MemberState::Primary);
        let local = all().filter_map(|member| Some((member, Process::of_member(name, member)?)));
        let (local, began) = (Vec::from_iter(local), Instant::now());
        let mut directed = direct(&session, name, PairOrder::Stop, self.timeout)?;
        let obedient = local
            .iter()
            .filter(|(it, _)| directed.obeyed.contains(&it.address));
        for (member, process) in obedient {
            await_exit(member, process, self.timeout.saturating_sub(began.elapsed()))?;
        }
        // Once the primary has obeyed, a silent member is an earlier one, or a backup.
        let has_ended = primary.is_some_and(|primary| directed.obeyed.contains(&primary.address));
        if !has_ended
            && directed.silent.is_empty()
            && let Ok(region) = session.describe(name)
        {
            let owner = region.owner;
            let may_serve = match all().any(|it| it.address == owner) {
                // It may have lost only its connection to the manager.
                true => region.owner_alive,
                // A new manager has never heard of a primary that is cut off.
                false => !directed.obeyed.is_empty(),
            };
            if may_serve && region.purpose.is_service(&owner) && !directed.obeyed.contains(&owner) {
                directed.silent.push(owner);
            }
        }
        if !directed.silent.is_empty() && !has_ended {
            let message = format!(
                "{name} may go on: {} is silent, and was not told; the others have ended. End it on its host, or repeat this when it is back",
                directed.silent.join(", ")
            );
            return Err(Failure::new(Exit::Unreachable, message));
        }
        if let Some(primary) = primary.filter(|_| has_ended) {
            let done = format!("{name} has stopped");
            let members = crate::member::members_after(&session, name, &done)?;
            crate::member::refuse_killed(&members, &primary.address, &done)?;
        }
        print(invocation, name, &directed, "stopped")
    }
}

/// A member reports its end just before it exits, and may hold its port until then.
fn await_exit(member: &MemberView, process: &Process, timeout: Duration) -> Result<(), Failure> {
    if process.ends_within(timeout).is_ok_and(|ends| ends) {
        return Ok(());
    }
    let message = format!(
        "{} has stopped, but process {} still runs: its log says what it waits for",
        member.address, member.process_id
    );
    Err(Failure::new(Exit::Failure, message))
}

fn direct(session: &Session, name: &str, order: PairOrder, timeout: Duration) -> Result<Directed, Failure> {
    let explained = |error| crate::member::explain_absence(session, name, "running member", error);
    session.direct(name, order, timeout).map_err(explained)
}

fn print(invocation: &Invocation, name: &str, directed: &Directed, done: &str) -> Result<(), Failure> {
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
