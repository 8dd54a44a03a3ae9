//! `outlive host drain`: moves the services off a host, and says whether it may go down.

use std::net::{IpAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use clap::Args;
use outlive::{Error, Session};
use outlive_manager::limits::SWITCHOVER;
use outlive_server::health::maintenance::{Host, Maintenance, Obstacle};
use serde_json::{Value, json};

use super::LOOK_EVERY;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::member::{self, CLAIMS_WITHIN};
use crate::quantity::parse_any_time;

/// A member with --prefer takes its service back once. A second return has another cause.
const MOVES_PER_SERVICE: usize = 2;

#[derive(Debug, Args)]
pub(super) struct Drain {
    /// The host's name or IP address, as `outlive status` shows it for a unit or a member
    host: String,
    /// For how long to wait for obstacles that may pass, such as a mirror that catches up
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_any_time)]
    wait: Duration,
}

/// One run of the command.
struct Draining<'a> {
    invocation: &'a Invocation,
    session: Session,
    host: Host,
    /// Each switchover that has succeeded: the service, and its new primary.
    moved: Vec<(String, String)>,
    /// The services whose switchover has failed, and why. Another one would interrupt them again.
    failed: Vec<(String, Obstacle)>,
}

impl Drain {
    pub(super) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        let status = session.status()?;
        if status.units.is_empty() {
            let message =
                "only an administrator sees whether the site can do without a host: use such a context file";
            return Err(Failure::new(Exit::NoAccess, message));
        }
        let host = Host::find(&status, &self.host, resolve).ok_or_else(|| {
            let host = &self.host;
            Failure::usage(format!(
                "the site knows no host {host}: `outlive status` shows its units and members"
            ))
        })?;
        let mut draining = Draining {
            invocation,
            session,
            host,
            moved: Vec::new(),
            failed: Vec::new(),
        };
        let verdict = draining.await_verdict(self.wait)?;
        let value = self.json(&draining.moved, &verdict);
        invocation
            .output
            .result(&value, || self.text(&draining.moved, &verdict))?;
        match verdict.obstacles.first() {
            None => Ok(()),
            Some(first) => Err(Failure::new(
                Exit::Found,
                format!("{} must stay up: {}", self.host, first.text),
            )),
        }
    }

    fn json(&self, moved: &[(String, String)], verdict: &Maintenance) -> Value {
        let moved = moved
            .iter()
            .map(|(pair, to)| json!({"pair": pair, "new_primary": to}));
        json!({
            "host": self.host,
            "ok": verdict.obstacles.is_empty(),
            "moved": Vec::from_iter(moved),
            "obstacles": verdict.obstacles,
            "notes": verdict.notes,
        })
    }

    fn text(&self, moved: &[(String, String)], verdict: &Maintenance) -> String {
        let mut lines = Vec::from_iter(moved.iter().map(|(pair, to)| format!("moved {pair} to {to}")));
        lines.extend(verdict.notes.iter().map(|note| format!("note: {note}")));
        lines.extend(
            verdict
                .obstacles
                .iter()
                .map(|it| format!("{}\n    {}", it.text, it.advice)),
        );
        if verdict.obstacles.is_empty() {
            lines.push(format!("{} may go down now", self.host));
        }
        lines.join("\n")
    }
}

impl Draining<'_> {
    /// Moves services until no obstacle is left, one needs an operator, or the time is over.
    fn await_verdict(&mut self, wait: Duration) -> Result<Maintenance, Failure> {
        let (began, mut clear_since, mut said) = (Instant::now(), None, None);
        loop {
            let mut verdict = match self.judge() {
                Err(Error::Unreachable { .. }) if began.elapsed() < wait => {
                    clear_since = None;
                    std::thread::sleep(LOOK_EVERY);
                    continue;
                }
                verdict => verdict?,
            };
            if verdict.obstacles.is_empty() {
                // A member with --prefer that has just started is about to take its service back.
                let is_settled = clear_since.get_or_insert_with(Instant::now).elapsed() >= CLAIMS_WITHIN;
                if is_settled || !verdict.has_backups {
                    return Ok(verdict);
                }
            } else {
                clear_since = None;
                if self.move_one(&verdict.moves) {
                    continue;
                }
                verdict
                    .obstacles
                    .splice(..0, self.failed.iter().map(|(_, it)| it.clone()));
                verdict.obstacles.sort_by_key(|it| it.may_pass);
                let first = &verdict.obstacles[0];
                if !first.may_pass || began.elapsed() >= wait {
                    return Ok(verdict);
                }
                if said.replace(first.advice.clone()).as_ref() != Some(&first.advice) {
                    self.invocation.output.note(&format!("waiting: {}", first.text));
                }
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }

    fn judge(&self) -> outlive::Result<Maintenance> {
        let status = self.session.status()?;
        let regions = match status.region_count > status.regions.len() as u64 {
            true => self.session.regions()?,
            false => status.regions.clone(),
        };
        let is_pair = |name| {
            status
                .pairs
                .iter()
                .any(|it| it.name == name && !it.members.is_empty())
        };
        let mut writers = Vec::new();
        for region in regions
            .iter()
            .filter(|it| it.owner_alive && !is_pair(it.name.as_str()))
        {
            let connections = match self.session.address_context(&region.name) {
                Err(Error::NoSuchRegion { .. }) => continue,
                context => context?.connections,
            };
            let owners = connections.into_iter().filter(|it| it.writable);
            writers.extend(owners.map(|it| (region.name.clone(), it.peer)));
        }
        Ok(Maintenance::of(&status, &self.host, &regions, &writers))
    }

    /// Returns whether a switchover has happened or failed. Each service has only a few.
    fn move_one(&mut self, moves: &[(String, String)]) -> bool {
        for (name, to) in moves {
            if self.failed.iter().any(|(it, _)| it == name) {
                continue;
            }
            if self.moved.iter().filter(|(it, _)| it == name).count() >= MOVES_PER_SERVICE {
                self.give_up(name, format!("{name} keeps returning to this host"));
                return true;
            }
            self.invocation.output.note(&format!("moving {name} to {to}"));
            match self.session.switchover_to(name, to, SWITCHOVER) {
                // Nothing was handed over: another order is in progress, or a member has gone.
                Err(Error::Invalid { .. } | Error::NoSuchPair { .. }) => continue,
                Err(error) => self.give_up(name, format!("the switchover of {name} has failed: {error}")),
                Ok(done) => {
                    let handed = format!("{name} has moved");
                    let checked = member::members_after(&self.session, name, &handed)
                        .and_then(|members| member::refuse_killed(&members, &done.old_primary, &handed));
                    if let Err(failure) = checked {
                        self.invocation.output.warn(&failure.message);
                    }
                    self.moved.push((name.clone(), done.new_primary));
                }
            }
            return true;
        }
        false
    }

    fn give_up(&mut self, name: &str, text: String) {
        let advice = format!("correct what `outlive status {name}` shows, and repeat this command");
        self.failed.push((
            name.to_owned(),
            Obstacle {
                text,
                advice,
                may_pass: false,
            },
        ));
    }
}

/// A name that does not resolve still counts as a name.
fn resolve(name: &str) -> Vec<IpAddr> {
    let found = (name, 0).to_socket_addrs().into_iter().flatten();
    found.map(|address| address.ip()).collect()
}
