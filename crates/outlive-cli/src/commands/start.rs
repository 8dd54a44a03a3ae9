//! `outlive start`: starts a program again on its hosts.

mod starter;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use outlive::admin::StartOutcome;
use outlive::status::{MemberState, PairView};
use outlive_server::health::views::members;
use serde_json::json;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::quantity::parse_order_time;

/// Start a program again on all its hosts, after `outlive stop`
///
/// It works from any machine, and starts the service outlive-run@NAME on each host. It leaves out a
/// host where `systemctl stop` or `outlive service disable` has ended that service. The command
/// returns when each host that it reaches runs the program or stands by, and names the others. It
/// fails if it reaches none, or if the service does not start on one of them.
#[derive(Debug, Args)]
pub(crate) struct Start {
    /// The name of the program
    name: String,
    /// How long to wait, at most 5m. A start that has begun goes on when this time runs out
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_order_time)]
    timeout: Duration,
    /// Keep waiting for the order, and start this unit of systemd each time; for outlive-start@
    #[arg(long, value_name = "UNIT", hide = true)]
    on_order: Option<String>,
}

impl Start {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let name = &self.name;
        if let Some(unit) = &self.on_order {
            return starter::run(name, unit, invocation);
        }
        let session = invocation.session()?;
        let owners = session.describe(name)?.may_own;
        let pair = session.status()?.pairs.into_iter().find(|it| it.name == *name);
        let (mut started, mut failed) = (Vec::new(), Vec::new());
        let mut unreached = known_hosts(name, &owners, pair.as_ref());
        for (host, outcome) in session.start(name, self.timeout)? {
            unreached.retain(|it| short(it) != short(&host));
            match outcome {
                StartOutcome::Started => started.push(host),
                StartOutcome::Failed(why) => failed.push((host, why)),
                StartOutcome::Pending => {
                    failed.push((host, "it has not started yet, and may still".to_owned()))
                }
                StartOutcome::Silent => drop(unreached.insert(host)),
            }
        }
        let unreached = Vec::from_iter(unreached);
        if started.is_empty() && failed.is_empty() {
            return Err(none_reached(name, &unreached));
        }
        if pair.is_some_and(|it| it.is_paused) {
            let paused = format!("{name} is paused, so it may not be served until `outlive resume {name}`");
            invocation.output.warn(&paused);
        }
        let failures = failed.iter().map(|(host, why)| json!({"host": host, "why": why}));
        let failures = Vec::from_iter(failures);
        let value = json!({"pair": name, "started": started, "failed": failures, "unreached": unreached});
        invocation
            .output
            .result(&value, || text(name, &started, &unreached))?;
        if failed.is_empty() {
            return Ok(());
        }
        let failures = Vec::from_iter(failed.iter().map(|(host, why)| format!("on {host}: {why}")));
        Err(Failure::new(
            Exit::Failure,
            format!("{name} {}", failures.join("; ")),
        ))
    }
}

/// The hosts that have run the program, and do not now. A new manager has not heard of a host that
/// is down, but the region keeps the identity `NAME@HOST` that `outlive service enable` has issued.
fn known_hosts(name: &str, owners: &[String], pair: Option<&PairView>) -> BTreeSet<String> {
    let all = || pair.into_iter().flat_map(members);
    let issued = owners
        .iter()
        .filter_map(|it| it.strip_prefix(name)?.strip_prefix('@'));
    let hosts = issued.chain(all().map(|it| short(&it.host_name)));
    let serving = || all().filter(|it| matches!(it.state, MemberState::Primary | MemberState::Backup));
    let lacking = hosts.filter(|host| !host.is_empty() && serving().all(|it| short(&it.host_name) != *host));
    lacking.map(str::to_owned).collect()
}

/// A host's name without its domain, as in its identities.
fn short(host: &str) -> &str {
    host.split('.').next().unwrap_or(host)
}

fn text(name: &str, started: &[String], unreached: &[String]) -> String {
    let mut text = match started {
        [] => format!("started {name} on no host"),
        hosts => format!("started {name} on {}", hosts.join(", ")),
    };
    for host in unreached {
        text += &format!(
            "\n{host} was not reached: if it is up and should run {name}, use `systemctl start outlive-run@{name}` there"
        );
    }
    text
}

fn none_reached(name: &str, unreached: &[String]) -> Failure {
    let hosts = match unreached {
        [] => "its hosts".to_owned(),
        hosts => hosts.join(", "),
    };
    let message = format!(
        "no host waits for the order to start {name}, as those with the service outlive-run@{name} do: start it on {hosts} by hand"
    );
    Failure::new(Exit::Unreachable, message)
}
