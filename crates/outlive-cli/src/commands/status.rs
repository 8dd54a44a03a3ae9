//! `outlive status`: shows units, regions and pairs.

use std::io::{IsTerminal, stdout};
use std::time::Duration;

use clap::Args;
use outlive::{Error, Level, MemberView, PairView, RdmaBinding, Session, StatusView, UnitView};
use outlive_server::health::{self, became, is_full, is_served, mirrors};
use serde_json::json;

use super::region::describe;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::invocation::Invocation;
use crate::output::{count, size, table, takes_colours, time};
use crate::views::{self, LABEL};

/// Interval between two updates with --watch.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// Moves the terminal's cursor to the first line and erases everything below.
const CLEAR: &str = "\x1b[H\x1b[J";

/// Show units, regions and pairs
///
/// What needs attention comes first, a line each; `ok` says that nothing does. docs/operations.md
/// says what to do about it.
#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Only the pair, or the region, of this name
    name: Option<String>,
    /// Show it again every second, until Ctrl-C
    #[arg(long)]
    watch: bool,
}

impl Status {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let session = invocation.session()?;
        if !self.watch {
            return self.show(invocation, &session, "");
        }
        let interrupt = Interrupt::catch()?;
        let clear = if stdout().is_terminal() { CLEAR } else { "" };
        while !interrupt.is_set() {
            match self.show(invocation, &session, clear) {
                // Keep watching: the status appears again when the manager can be reached.
                Err(failure) if failure.exit == Exit::Unreachable => {
                    crate::report(&failure, invocation.output.is_json());
                }
                shown => shown?,
            }
            interrupt.pause(LOOK_AGAIN);
        }
        Ok(())
    }

    fn show(&self, invocation: &Invocation, session: &Session, before: &str) -> Result<(), Failure> {
        let mut status = session.status()?;
        if let Some(name) = &self.name {
            narrow(&mut status, session, name)?;
        }
        let mut value = json!({
            "manager_generation": status.manager_generation,
            "units": status.units,
            "region_count": status.region_count,
            "regions": status.regions,
            "pairs": status.pairs.iter().map(views::pair).collect::<Vec<_>>(),
        });
        if let Some(etcd) = &status.etcd {
            value["etcd"] = json!(etcd);
        }
        invocation.output.result(&value, || {
            let mut attention = attention(&status);
            if takes_colours(&stdout()) {
                attention = coloured(&attention);
            }
            let details = match self.name {
                Some(_) => details_of_one(&status),
                None => details(&status),
            };
            format!("{before}{attention}\n\n{details}")
        })
    }
}

/// Keeps only the pair and the region of this name.
fn narrow(status: &mut StatusView, session: &Session, name: &str) -> Result<(), Failure> {
    status.pairs.retain(|pair| pair.name == name);
    // The status lists only the first regions, so ask for this one.
    status.regions = match session.describe(name) {
        Ok(region) => vec![region],
        Err(Error::NoSuchRegion { .. }) if !status.pairs.is_empty() => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    status.region_count = status.regions.len() as u64;
    Ok(())
}

/// Colours the label of each attention line by its urgency.
fn coloured(attention: &str) -> String {
    let lines = attention.lines().map(|line| {
        let (label, rest) = line.split_at_checked(LABEL).unwrap_or((line, ""));
        let colour = match label.trim_end() {
            "ok" => "32",
            label if health::is_urgent(label) => "31",
            _ => "33",
        };
        format!("\x1b[{colour}m{label}\x1b[0m{rest}")
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn details_of_one(status: &StatusView) -> String {
    let regions = status.regions.iter().map(describe);
    let parts: Vec<_> = regions.chain(status.pairs.iter().map(pair)).collect();
    parts.join("\n\n")
}

fn details(status: &StatusView) -> String {
    let mut parts: Vec<_> = status.units.iter().map(unit).collect();
    let etcd = status.etcd.iter().map(|etcd| etcd.endpoints.join(", "));
    parts.extend(etcd.map(|members| format!("{:LABEL$}{members}", "etcd")));
    parts.push(views::region_table(&status.regions));
    let left_out = status.region_count.saturating_sub(status.regions.len() as u64);
    if left_out > 0 {
        parts.push(format!("and {left_out} more: see `outlive region ls`"));
    }
    parts.extend(status.pairs.iter().map(pair));
    parts.join("\n\n")
}

/// The problems that need attention, or a line that says that there are none.
fn attention(status: &StatusView) -> String {
    let problems = health::problems(status);
    let lines: Vec<_> = problems.iter().map(ToString::to_string).collect();
    let all_clear = health::all_clear(status);
    let verdict = match (lines.as_slice(), health::note(status, &problems)) {
        ([], Some(note)) => format!("ok          {all_clear}; {note}"),
        ([], None) => format!("ok          {all_clear}"),
        (lines, Some(note)) => format!("{}\nNOTE        {note}", lines.join("\n")),
        (lines, None) => lines.join("\n"),
    };
    let repairs = mirrors::repairs(status)
        .into_iter()
        .map(|repair| repair.to_string());
    let remarks = mirrors::remarks(status).into_iter();
    let below = repairs.chain(remarks.map(|remark| format!("NOTE        {remark}")));
    std::iter::once(verdict)
        .chain(below)
        .collect::<Vec<_>>()
        .join("\n")
}

fn unit(unit: &UnitView) -> String {
    let host = (!unit.host.is_empty()).then(|| {
        let notes = [
            (unit.witness, ", only votes"),
            (unit.draining, ", is being drained"),
            (!unit.away.is_empty(), ", away"),
        ];
        let notes = notes
            .into_iter()
            .filter(|(holds, _)| *holds)
            .map(|(_, note)| note);
        let address = match unit.address.as_str() {
            "" => "in the manager's process",
            address => address,
        };
        format!(
            "host        {} ({address}){}",
            unit.host,
            notes.collect::<String>()
        )
    });
    if !unit.away.is_empty() {
        return host.unwrap_or_default();
    }
    let mut lines = vec![
        format!(
            "unit        {} at {}, incarnation {} (another one at each start)",
            unit.media, unit.data_address, unit.incarnation
        ),
        format!(
            "room        {} of {} free for new regions",
            size(unit.free_bytes),
            size(unit.media_bytes)
        ),
        match (unit.strongest, unit.method) {
            (Level::Persistent, Some(method)) => {
                format!("commits     persistent: they survive a loss of power ({method})")
            }
            (Level::Persistent, None) => "commits     persistent: they survive a loss of power".to_owned(),
            (Level::Placed, _) => "commits     placed: a loss of power takes them away".to_owned(),
        },
        match &unit.rdma {
            Ok(RdmaBinding::Windows) => "rdma        bound to each connection by memory windows".to_owned(),
            Ok(RdmaBinding::Domains) => {
                "rdma        bound to each connection by a protection domain".to_owned()
            }
            Err(reason) => format!("rdma        none: {reason}"),
        },
        format!("connections {} open now", unit.connections),
        format!(
            "served      {} ({}), {} ({}), {} in {}, {} since its start",
            count(unit.writes, "write"),
            size(unit.bytes_written),
            count(unit.reads, "read"),
            size(unit.bytes_read),
            count(unit.persists, "persist"),
            count(unit.flushes, "flush"),
            count(unit.refusals, "refusal")
        ),
    ];
    if let Some(host) = host {
        lines.insert(0, host);
    }
    if let Some(scrub) = &unit.scrub {
        lines.push(match (scrub.ended_unix_ms, scrub.found) {
            (0, _) => "scrub       the first round is not over yet".to_owned(),
            (_, found) => format!(
                "scrub       {} verified in the round that ended {}, {}",
                count(scrub.sets, "set"),
                time(scrub.ended_unix_ms),
                count(found, "problem")
            ),
        });
        if scrub.outrun > 0 {
            lines.push(format!(
                "scrub       parts of {} were overwritten faster than they could be verified",
                count(scrub.outrun, "region")
            ));
        }
    }
    lines.join("\n")
}

/// The size of the member's state, and its limit.
fn state(member: &MemberView) -> String {
    let full = if is_full(member) { "FULL, " } else { "" };
    match (member.state_bytes, member.max_state_bytes) {
        // Nothing was saved yet, or the member is of another build that does not report this.
        (0, _) | (_, 0) => "-".to_owned(),
        (bytes, max) => format!("{full}{} of {}", size(bytes), size(max)),
    }
}

fn pair(pair: &PairView) -> String {
    let members = table(
        [
            "member",
            "role",
            "generation",
            "sequence",
            "state",
            "last heard",
            "process",
        ],
        views::members(pair).map(|member| {
            [
                member.address.clone(),
                member.state.to_string(),
                member.generation.to_string(),
                member.sequence.to_string(),
                state(member),
                format!("{} ago", views::age_text(member.silent)),
                member.process_id.to_string(),
            ]
        }),
    );
    let lag = match views::lag(pair) {
        _ if !is_served(pair) => "not served".to_owned(),
        None => "no backup".to_owned(),
        Some(0) => "the backup has everything".to_owned(),
        Some(sets) => format!("the backup is {} behind", count(sets, "set")),
    };
    let mut text = format!("pair {} ({lag})\n{members}", pair.name);
    for member in pair.others.iter().filter(|member| !member.why.is_empty()) {
        text.push_str(&format!("\n{}", became(member)));
    }
    if let Some(takeover) = &pair.last_takeover {
        text.push_str(&format!(
            "\nlast takeover {} by {}: generation {} after {}, {} read in it, {} in all",
            time(takeover.unix_ms),
            takeover.member,
            takeover.generation,
            takeover.fenced_generation,
            count(takeover.unread_sets, "set"),
            views::duration_text(takeover.total_us)
        ));
    }
    text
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

    /// The attention lines for these members.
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
        attention(&status)
    }

    #[test]
    fn the_first_lines_say_what_needs_attention() {
        let unit = v1::UnitStatus::default;
        let (primary, backup) = (v1::Role::Primary, v1::Role::Backup);
        let whole = vec![member("a", primary, 5), member("b", backup, 5)];
        assert_eq!(said(whole.clone(), unit()), "ok          nothing needs attention");
        // A member that has ended still reports its last role.
        let ended = vec![member("a", primary, 9000), member("b", backup, 5)];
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
    fn a_manager_that_has_just_begun_is_told_to_who_misses_members() {
        let first_line = |members: Option<Vec<v1::MemberStatus>>| {
            let pair = members.map(|members| v1::PairStatus {
                members,
                ..Default::default()
            });
            let region = v1::Region {
                generation: 1,
                ..Default::default()
            };
            let status = StatusView::from(v1::StatusResponse {
                units: vec![v1::UnitStatus::default()],
                regions: vec![region],
                pairs: pair.into_iter().collect(),
                listening_ms: Some(100),
                ..Default::default()
            });
            attention(&status)
        };
        let (primary, backup) = (
            member("a", v1::Role::Primary, 5),
            member("b", v1::Role::Backup, 5),
        );
        assert!(first_line(None).contains("the manager has just begun"));
        assert!(first_line(Some(vec![backup.clone()])).contains("\nNOTE        the manager has just begun"));
        assert_eq!(
            first_line(Some(vec![primary, backup])),
            "ok          nothing needs attention"
        );
    }

    #[test]
    fn colours_say_how_urgent_it_is() {
        let attention = "FAILED      the unit\nNO BACKUP   pair a";
        assert_eq!(
            coloured(attention),
            "\x1b[31mFAILED      \x1b[0mthe unit\n\x1b[33mNO BACKUP   \x1b[0mpair a"
        );
        assert_eq!(coloured("ok"), "\x1b[32mok\x1b[0m");
    }
}
