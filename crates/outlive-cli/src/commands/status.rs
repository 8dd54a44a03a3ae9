//! `outlive status`: shows a site's health, and its units, managers, regions and pairs.

mod details;
mod ledger;

use std::cell::LazyCell;
use std::io::{IsTerminal, stdout};
use std::time::{Duration, Instant};

use clap::Args;
use outlive::status::StatusView;
use outlive::{Error, Session};
use outlive_server::health::views::LABEL;
use outlive_server::health::{Health, Kind, Severity, managers};
use serde_json::json;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::invocation::Invocation;
use crate::output::{is_closed, takes_colours};
use crate::quantity::parse_time;
use crate::views;

/// Interval between two updates with --watch.
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// Interval between two checks with --wait.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// Moves the terminal's cursor to the first line and erases everything below.
const CLEAR: &str = "\x1b[H\x1b[J";

/// Show what needs attention, then units, managers, regions and pairs
///
/// Each problem has a line, with its remedy below. On a site of three or more hosts, `ok` means
/// that any one host may be lost now, with the exceptions that lines with NOTE name. A single
/// server also says `ok`, although it has the only copy of the data. Only an administrator's status
/// covers the whole site. docs/reference/health.md lists the problems.
#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Only the pair, or the region, of this name
    name: Option<String>,
    /// Show it again every second, until Ctrl-C
    #[arg(long, conflicts_with_all = ["check", "wait"])]
    watch: bool,
    /// End with code 13 unless the status is `ok`
    #[arg(long)]
    check: bool,
    /// Like --check, but first wait up to this long for a manager and for `ok`
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    wait: Option<Duration>,
}

impl Status {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        if self.watch {
            return self.watch(invocation);
        }
        let (status, health) = self.await_ok(invocation, self.wait.unwrap_or_default())?;
        self.show(invocation, &status, &health, "")?;
        match health.problems.first() {
            Some(worst) if !health.is_ok() && self.checks() => {
                let message = format!("the status is not ok: {}", worst.text);
                Err(Failure::new(Exit::Found, message))
            }
            _ => Ok(()),
        }
    }

    fn checks(&self) -> bool {
        self.check || self.wait.is_some()
    }

    fn watch(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        let interrupt = Interrupt::catch()?;
        let clear = if stdout().is_terminal() { CLEAR } else { "" };
        while !interrupt.is_set() && !is_closed() {
            match self.judge(invocation, &session) {
                Ok((status, health)) => self.show(invocation, &status, &health, clear)?,
                // Keep watching: the status appears again when the manager can be reached.
                Err(failure) if failure.exit == Exit::Unreachable => {
                    crate::report(&failure, invocation.output.is_json());
                }
                Err(failure) => return Err(failure),
            }
            interrupt.pause(WATCH_EVERY);
        }
        Ok(())
    }

    /// The first status that is `ok`, or the outcome of the last attempt. A check gives members
    /// time to report to a new manager, even beyond `within`, but only once.
    fn await_ok(&self, invocation: &Invocation, within: Duration) -> Result<(StatusView, Health), Failure> {
        let began = Instant::now();
        let (mut kept, mut reports_due) = (None, None);
        loop {
            let session = kept.take().map_or_else(|| invocation.session(), Ok);
            let mut judged = session.and_then(|session| self.judge(invocation, kept.insert(session)));
            if let (true, Ok((status, health))) = (self.checks(), &mut judged)
                && let Some(longest) = health.require_reports(status)
            {
                reports_due.get_or_insert(began.elapsed() + longest + CHECK_EVERY);
            }
            let may_improve = match &judged {
                Ok((_, health)) => !health.is_ok(),
                Err(failure) => failure.exit == Exit::Unreachable,
            };
            let left = within
                .max(reports_due.unwrap_or_default())
                .saturating_sub(began.elapsed());
            if !may_improve || left.is_zero() {
                return judged;
            }
            std::thread::sleep(left.min(CHECK_EVERY));
        }
    }

    fn judge(&self, invocation: &Invocation, session: &Session) -> Result<(StatusView, Health), Failure> {
        let mut status = session.status()?;
        if let Some(name) = &self.name {
            narrow(&mut status, session, name)?;
        }
        let mut health = Health::of(&status);
        if let Ok(context) = invocation.context() {
            let named = 1 + context.other_managers().len();
            health.notes.extend(managers::context_note(&status, named));
        }
        if let Some(option) = invocation.context_option() {
            // A pasted command must go to the same site.
            let remedies = health.problems.iter_mut().flat_map(|it| &mut it.remedies);
            for command in remedies.filter_map(|remedy| remedy.command.as_mut()) {
                *command = format!("{command} {option}");
            }
        }
        grant_first(&mut health, &status, session, invocation);
        Ok((status, health))
    }

    fn show(
        &self,
        invocation: &Invocation,
        status: &StatusView,
        health: &Health,
        before: &str,
    ) -> Result<(), Failure> {
        let mut value = json!({
            "ok": health.is_ok(),
            "problems": health.problems,
            "notes": health.notes,
            "managers": managers::list(status),
            "manager_generation": status.manager_generation,
            "format_level": status.format_level,
            "certificates": status.certificates,
            "backups": status.archives.iter().map(views::archive).collect::<Vec<_>>(),
            "units": status.units,
            "region_count": status.region_count,
            "regions": status.regions,
            "pairs": status.pairs.iter().map(views::pair).collect::<Vec<_>>(),
        });
        if let Some(etcd) = &status.etcd {
            value["etcd"] = json!(etcd);
        }
        invocation.output.result(&value, || {
            let verdict = verdict(health, takes_colours(&stdout()));
            let details = match self.name {
                Some(_) => details::of_one(status),
                None => details::of_all(status),
            };
            format!("{before}{verdict}\n\n{details}")
        })
    }
}

/// Only a region's owners may release it. An administrator who is none gets a command that begins
/// with the grant, so that it works as pasted.
fn grant_first(health: &mut Health, status: &StatusView, session: &Session, invocation: &Invocation) {
    let caller = LazyCell::new(|| session.who_am_i().ok().filter(|it| it.administrator));
    let option = invocation
        .context_option()
        .map(|it| format!(" {it}"))
        .unwrap_or_default();
    let problems = health.problems.iter_mut();
    for problem in problems.filter(|it| matches!(it.kind, Kind::NoOwner | Kind::CopyStopped)) {
        if let Some(region) = status
            .regions
            .iter()
            .find(|it| problem.subjects.contains(&it.name))
            && let Some(command) = problem.remedies.iter_mut().find_map(|it| it.command.as_mut())
            && let Some(caller) = &*caller
            && !region.may_own.contains(&caller.name)
        {
            let (name, who) = (&region.name, &caller.name);
            *command = format!("outlive region grant {name} --owner {who}{option} && {command}");
        }
    }
}

/// Keeps only the pair and the region of this name.
fn narrow(status: &mut StatusView, session: &Session, name: &str) -> Result<(), Failure> {
    status.pairs.retain(|pair| pair.name == name);
    status
        .archives
        .retain(|archive| [name, outlive::admin::WHOLE_SITE].contains(&archive.region.as_str()));
    // The status lists only the first regions, so ask for this one.
    status.regions = match session.describe(name) {
        Ok(region) => vec![region],
        Err(Error::NoSuchRegion { .. }) if !status.pairs.is_empty() => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    status.region_count = status.regions.len() as u64;
    Ok(())
}

/// The first lines: `ok` if that holds, each problem with its remedies, and the notes.
fn verdict(health: &Health, has_colours: bool) -> String {
    const RED: u8 = 31;
    const GREEN: u8 = 32;
    const YELLOW: u8 = 33;
    let line = |label: &str, colour, text: &str| match has_colours {
        true => format!("\x1b[{colour}m{label:LABEL$}\x1b[0m{text}"),
        false => format!("{label:LABEL$}{text}"),
    };
    let mut lines = Vec::new();
    if health.is_ok() {
        lines.push(line("ok", GREEN, health.all_clear));
    }
    for problem in &health.problems {
        let colour = match problem.severity() {
            Severity::Critical => RED,
            _ => YELLOW,
        };
        lines.push(line(problem.kind.label(), colour, &problem.text));
        lines.extend(
            problem
                .remedies
                .iter()
                .map(|remedy| format!("{:LABEL$}{remedy}", "")),
        );
    }
    lines.extend(health.notes.iter().map(|note| line("NOTE", YELLOW, note)));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1;

    use super::*;

    fn member(address: &str, role: v1::Role, silent_ms: u64) -> v1::MemberStatus {
        v1::MemberStatus {
            address: address.to_owned(),
            role: role.into(),
            silent_ms,
            state_bytes: 10,
            max_state_bytes: 20,
            ..Default::default()
        }
    }

    /// The verdict on these members.
    fn said(members: Vec<v1::MemberStatus>, unit: v1::UnitStatus) -> String {
        let pair = v1::PairStatus {
            name: "cache".to_owned(),
            members,
            ..Default::default()
        };
        let status = StatusView::from(v1::StatusResponse {
            units: vec![unit],
            pairs: vec![pair],
            ..Default::default()
        });
        verdict(&Health::of(&status), false)
    }

    #[test]
    fn the_first_lines_say_what_needs_attention() {
        let unit = v1::UnitStatus::default;
        let (primary, backup) = (v1::Role::Primary, v1::Role::Backup);
        let whole = vec![member("a", primary, 5), member("b", backup, 5)];
        assert_eq!(said(whole.clone(), unit()), "ok          nothing needs attention");
        // A member that has ended still reports its last role.
        let mut ended = vec![member("a", primary, 9000), member("b", backup, 5)];
        ended[0].set_state(v1::MemberState::Gone);
        assert!(said(ended, unit()).starts_with("NO PRIMARY "));
        assert!(said(vec![member("a", primary, 5)], unit()).starts_with("NO BACKUP "));
        let mut full = whole.clone();
        full[0].state_bytes = 21;
        assert!(said(full, unit()).starts_with("FULL "));
        let failed = v1::UnitStatus {
            poisoned: "no such device".to_owned(),
            superblock: vec!["copy 1".to_owned()],
            ..Default::default()
        };
        let said = said(whole, failed);
        assert!(said.starts_with("FAILED "), "{said}");
        assert!(said.contains("\nDAMAGED     copy 1"), "{said}");
    }

    #[test]
    fn a_new_manager_is_noted_if_members_may_be_missing() {
        let first_line = |members: Option<Vec<v1::MemberStatus>>| {
            let is_served = members.as_ref().is_some_and(|members| members.len() == 2);
            let pair = members.map(|members| v1::PairStatus {
                members,
                ..Default::default()
            });
            let region = v1::Region {
                generation: 1,
                owner_alive: is_served,
                readers: is_served.into(),
                ..Default::default()
            };
            let status = StatusView::from(v1::StatusResponse {
                units: vec![v1::UnitStatus::default()],
                regions: vec![region],
                pairs: pair.into_iter().collect(),
                listening_ms: Some(100),
                ..Default::default()
            });
            verdict(&Health::of(&status), false)
        };
        let current = |address, role| v1::MemberStatus {
            generation: 1,
            sequence: 1,
            ..member(address, role, 5)
        };
        let (primary, backup) = (current("a", v1::Role::Primary), current("b", v1::Role::Backup));
        assert!(first_line(None).contains("the manager has just begun"));
        assert!(first_line(Some(vec![backup.clone()])).contains("\nNOTE        the manager has just begun"));
        assert_eq!(
            first_line(Some(vec![primary, backup])),
            "ok          nothing needs attention"
        );
    }

    #[test]
    fn colours_say_how_urgent_it_is() {
        let coloured = |units, pairs| {
            let status = v1::StatusResponse {
                units,
                pairs,
                ..Default::default()
            };
            verdict(&Health::of(&status.into()), true)
        };
        let failed = v1::UnitStatus {
            poisoned: "no such device".to_owned(),
            ..Default::default()
        };
        let alone = v1::PairStatus {
            members: vec![member("a", v1::Role::Primary, 5)],
            ..Default::default()
        };
        let said = coloured(vec![failed], vec![alone]);
        assert!(said.starts_with("\x1b[31mFAILED      \x1b[0mthe unit"), "{said}");
        assert!(said.contains("\n\x1b[33mNO BACKUP   \x1b[0mpair"), "{said}");
        assert!(coloured(Vec::new(), Vec::new()).starts_with("\x1b[32mok          \x1b[0m"));
    }
}
