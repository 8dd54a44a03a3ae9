//! What in a status needs a person, and what to do about it: for `outlive status` and the console.

pub mod mirrors;
pub mod views;

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use outlive::{EtcdView, MemberState, MemberView, PairView, Role, StatusView, UnitView};
use outlive_layout::catalog::valid_name;
use serde::Serialize;

use self::views::{COPY_OWNER, LABEL};
use crate::text::{age_text, size};

/// Members report several times a second, and reconnect to a restarted manager within this time.
const MEMBERS_FIND_MANAGER: Duration = Duration::from_secs(2);

/// A member that has missed several reports may be gone, though the manager still lists it.
const MEMBER_DOUBTED: Duration = Duration::from_secs(1);

/// A disk that takes this long for a small write is named. Clients begin to time out then.
const SLOW_WRITE_MS: u64 = 2_000;

/// One thing that needs attention. `Display` gives its line in `outlive status`.
#[derive(Debug)]
pub struct Problem {
    /// Its name in docs/operations.md.
    pub label: &'static str,
    /// What is wrong.
    pub text: String,
    /// What to do.
    pub remedies: Vec<Remedy>,
}

/// A step that may mend a problem.
#[derive(Debug, Serialize)]
pub struct Remedy {
    advice: &'static str,
    /// Words in capitals are for the operator to fill in.
    command: Option<String>,
}

impl Problem {
    /// A problem without remedies.
    pub fn new(label: &'static str, text: String) -> Self {
        Self {
            label,
            text,
            remedies: Vec::new(),
        }
    }

    /// Whether clients are not served, or data is damaged.
    pub fn is_urgent(&self) -> bool {
        is_urgent(self.label)
    }

    fn advise(mut self, advice: &'static str) -> Self {
        self.remedies.push(Remedy {
            advice,
            command: None,
        });
        self
    }

    /// Adds a command in which `name` replaces `NAME`. A name that a shell could take for more than
    /// one plain word is left for the operator to fill in.
    fn run(mut self, advice: &'static str, command: &str, name: &str) -> Self {
        let name = if valid_name(name) { name } else { "NAME" };
        let command = Some(command.replace("NAME", name));
        self.remedies.push(Remedy { advice, command });
        self
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:LABEL$}{}", self.label, self.text)
    }
}

/// Whether a label says that clients are not served, or that data is damaged.
pub fn is_urgent(label: &str) -> bool {
    matches!(
        label,
        "FAILED" | "NO UNIT" | "DAMAGED" | "NO PRIMARY" | "NO MAJORITY" | "NO COPY" | "NO COMMITS"
    )
}

/// Everything that keeps a status from being `ok`.
pub fn problems(status: &StatusView) -> Vec<Problem> {
    let units = status.units.iter().flat_map(unit_problems);
    let pairs = status.pairs.iter().flat_map(pair_problems);
    let etcd = status.etcd.as_ref().and_then(etcd_problem);
    units
        .chain(mirrors::problems(status))
        .chain(pairs)
        .chain(etcd)
        .chain(unheard_pairs(status))
        .chain(status.pairs.iter().filter_map(|pair| unready_pair(status, pair)))
        .collect()
}

/// A rolling reboot goes on at `ok`. So where regions are mirrored, a manager that has just taken
/// over must first hear of their pairs.
fn unheard_pairs(status: &StatusView) -> Option<Problem> {
    let is_young = status.listening.is_some_and(|age| age < MEMBERS_FIND_MANAGER);
    let may_have_pair = |mirrored: mirrors::Mirrored<'_>| {
        let has_reported = status.pairs.iter().any(|pair| pair.name == mirrored.region.name);
        !mirrored.region.owner.is_empty() && !has_reported
    };
    let text = "it is not known yet whether all pairs have a backup; look again";
    (is_young && status.manager_generation > 1 && mirrors::of(status).any(may_have_pair))
        .then(|| Problem::new("UNKNOWN", text.to_owned()))
}

/// Why a pair with a primary, a backup and a mirrored region may still not survive a host's loss.
fn unready_pair(status: &StatusView, pair: &PairView) -> Option<Problem> {
    let region = mirrors::of(status).find(|it| it.region.name == pair.name)?.region;
    let primary = in_state(pair, MemberState::Primary).next()?;
    if let Some(host) = only_host(pair) {
        let text = format!(
            "pair {} stops when {host} does, because all its members run there: start one on another host",
            pair.name
        );
        return Some(Problem::new("ONE HOST", text));
    }
    let doubt = |backup: &MemberView| {
        // A unit that the manager misses, too, has a line of its own.
        let missed = region.members.iter();
        let missed = missed.filter(|member| member.reachable && backup.misses(&member.unit));
        let missed: Vec<_> = missed.map(|member| mirrors::host(&member.host)).collect();
        if backup.silent >= MEMBER_DOUBTED {
            Some(format!("its backup {} has fallen silent", backup.address))
        } else if region.readers == 0 {
            Some(format!("its backup {} does not reach the units", backup.address))
        } else if !missed.is_empty() {
            let (address, hosts) = (&backup.address, missed.join(" and "));
            Some(format!("its backup {address} does not reach the unit on {hosts}"))
        } else {
            let is_reading = backup.sequence == 0 && primary.state_bytes > 0;
            is_reading.then(|| format!("its backup {} is still reading the state", backup.address))
        }
    };
    let why = if primary.silent >= MEMBER_DOUBTED {
        format!("its primary {} has fallen silent", primary.address)
    } else if !region.owner_alive {
        format!("its primary {} does not reach the units", primary.address)
    } else {
        // One backup without a doubt is enough, if it outlives the primary's host.
        let backups = in_state(pair, MemberState::Backup).filter(|backup| !backup.shares_host_with(primary));
        let doubts: Option<Vec<_>> = backups.map(doubt).collect();
        doubts?.pop()?
    };
    let text = format!("pair {} may not survive the loss of a host: {why}", pair.name);
    Some(Problem::new("NOT READY", text).advise("Look again. If it stays, read that member's log"))
}

/// The host of a pair's primary, if the pair has backups and they all run there, too.
pub fn only_host(pair: &PairView) -> Option<&str> {
    let primary = in_state(pair, MemberState::Primary).next()?;
    let mut backups = in_state(pair, MemberState::Backup).peekable();
    backups.peek()?;
    let is_managers = primary.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let host = mirrors::host(if is_managers { "" } else { &primary.host });
    backups
        .all(|backup| backup.shares_host_with(primary))
        .then_some(host)
}

fn etcd_problem(etcd: &EtcdView) -> Option<Problem> {
    let text = format!(
        "no region can be created, and no other manager can take over, until most of its members are back ({})",
        etcd.away
    );
    let problem = Problem::new("ETCD AWAY", text).advise("Leave the manager running");
    let problem = problem.run("On a host of etcd", "etcdctl endpoint health --cluster", "");
    (!etcd.away.is_empty()).then_some(problem)
}

/// What to say if there is no problem.
pub fn all_clear(status: &StatusView) -> &'static str {
    if note(status, &[]).is_some() {
        "nothing is known that needs attention"
    } else if status.units.is_empty() {
        // Only administrators see units.
        "nothing that you may see needs attention"
    } else {
        "nothing needs attention"
    }
}

/// Why the status may lack members.
pub fn note(status: &StatusView, problems: &[Problem]) -> Option<&'static str> {
    let may_have_pairs = status.regions.iter().any(|region| region.generation > 0);
    // The note about missing members is needless if the pairs are listed and have no problem.
    let may_wonder = may_have_pairs && (status.pairs.is_empty() || !problems.is_empty());
    let is_young = status.listening.is_some_and(|age| age < MEMBERS_FIND_MANAGER);
    (is_young && may_wonder)
        .then_some("the manager has just begun: members of pairs may not have reported yet")
}

/// No unit serves. `outlive status` fails then, and so has no line for it.
pub fn outage(units: &[UnitView]) -> Option<Problem> {
    let is_out = units
        .iter()
        .all(|unit| !unit.away.is_empty() || !unit.poisoned.is_empty());
    let text = "the manager has no working unit, so no region can be opened";
    is_out.then(|| {
        Problem::new("NO UNIT", text.to_owned())
            .advise("Leave the members of pairs running: they hold their state")
    })
}

/// What the alerts of `outlive.rules.yml` warn of, while `outlive status` still says `ok`.
pub fn early_warnings(status: &StatusView) -> Vec<Problem> {
    let mut warnings = mirrors::repairs(status);
    for unit in status
        .units
        .iter()
        .filter(|unit| unit.free_bytes < unit.media_bytes / 10)
    {
        let text = format!(
            "{} has only {} free for new regions",
            views::unit_name(unit),
            size(unit.free_bytes)
        );
        let advice = "Add a unit, or look for regions to delete";
        warnings.push(Problem::new("NEARLY FULL", text).run(advice, "outlive region ls", ""));
    }
    let is_near =
        |it: &&MemberView| (it.max_state_bytes / 5 * 4 + 1..=it.max_state_bytes).contains(&it.state_bytes);
    for pair in &status.pairs {
        if let Some(member) = pair.members.first().filter(is_near) {
            warnings.push(lacks_room(
                "NEARLY FULL",
                pair,
                "will soon refuse to grow",
                member,
            ));
        }
    }
    for copy in status
        .regions
        .iter()
        .filter(|region| region.owner.starts_with(COPY_OWNER) && !region.owner_alive)
    {
        let text = format!("nothing copies into region {} any more", copy.name);
        warnings.push(Problem::new("OLD COPY", text).advise("Check its source, and start the copying again"));
    }
    warnings
}

/// The problems of one unit.
pub fn unit_problems(unit: &UnitView) -> Vec<Problem> {
    let mut problems = Vec::new();
    let name = match unit.host.as_str() {
        "" => "the manager's own unit".to_owned(),
        host => format!("{} on {host}", views::unit_name(unit)),
    };
    if !unit.away.is_empty() {
        let text = format!(
            "{name} does not answer: start it again, or replace it ({})",
            unit.away
        );
        let advice = "If it runs as a service, on its host";
        let service = if unit.address.is_empty() {
            "outlive-serve"
        } else {
            "outlive-unit"
        };
        problems.push(Problem::new("UNIT AWAY", text).run(advice, "systemctl status NAME", service));
    }
    if unit.write_ms >= SLOW_WRITE_MS {
        let (host, ms) = (&unit.host, unit.write_ms);
        let text = format!("the disk on {host} takes {ms} ms for a write, and commits may wait for it");
        problems.push(Problem::new("SLOW", text).run("On that host", "iostat -x 1", ""));
    }
    if !unit.poisoned.is_empty() {
        let name = if unit.host.is_empty() { "the unit" } else { &name };
        let text = format!(
            "{name} refuses everything, because its medium failed: {}",
            unit.poisoned
        );
        let problem = Problem::new("FAILED", text)
            .advise("If its file was deleted or replaced, copy the medium before you stop the unit")
            .run(
                "Otherwise stop the unit, and check the medium",
                "outlive fsck MEDIUM",
                "",
            );
        problems.push(problem);
    }
    let scrub = unit.scrub.as_ref();
    for finding in unit
        .superblock
        .iter()
        .chain(scrub.iter().flat_map(|scrub| &scrub.findings))
    {
        let advice = "Save a new snapshot of a damaged region, plan to replace the disk, and verify again";
        let text = match unit.host.as_str() {
            "" => finding.clone(),
            host => format!("{finding} (on {host})"),
        };
        problems.push(Problem::new("DAMAGED", text).run(advice, "outlive scrub", ""));
    }
    if let Some(reason) = scrub.and_then(|scrub| scrub.incomplete.as_ref()) {
        let text = format!("the last scrub could not verify everything: {reason}");
        problems.push(Problem::new("INCOMPLETE", text).run("Verify again", "outlive scrub", ""));
    }
    problems
}

/// The problems of one pair.
pub fn pair_problems(pair: &PairView) -> Vec<Problem> {
    let name = &pair.name;
    let mut problems = Vec::new();
    if !is_served(pair) {
        problems.push(unserved(pair));
    } else if in_state(pair, MemberState::Backup).next().is_none() {
        let text = format!("pair {name} stops when its only member does: start another one");
        let problem = Problem::new("NO BACKUP", text)
            .run(
                "For a key-value pair",
                "outlive kv --pair NAME --listen ADDR",
                name,
            )
            .run(
                "For a program",
                "outlive run --name NAME --dir DIR -- COMMAND",
                name,
            );
        problems.push(problem);
    }
    if pair.is_paused {
        let text = format!("no backup of pair {name} takes over by itself");
        problems.push(Problem::new("PAUSED", text).run(
            "When the maintenance is over",
            "outlive resume NAME",
            name,
        ));
    }
    let living = views::members(pair).filter(|member| member.state.lives());
    for member in living.filter(|member| !member.warning.is_empty()) {
        let text = format!("pair {name} on {}: {}", member.address, member.warning);
        problems.push(Problem::new("WARNING", text).advise("Do what it says; that member's log has more"));
    }
    if let Some(full) = pair.members.iter().find(|member| is_full(member)) {
        problems.push(lacks_room(
            "FULL",
            pair,
            "takes only what makes its state smaller",
            full,
        ));
    }
    problems
}

fn unserved(pair: &PairView) -> Problem {
    let name = &pair.name;
    let problem = |why: String| {
        Problem::new(
            "NO PRIMARY",
            format!("nobody serves the clients of pair {name}{why}"),
        )
    };
    if let Some(holding) = in_state(pair, MemberState::Holding).next() {
        let why = format!(
            "; its state is in its members' memory, so do not end them: {}",
            holding.why
        );
        let advice = "Bring the medium back. If it is lost, write the state to the new one";
        return problem(why).run(advice, "outlive rehome NAME", name);
    }
    let last = pair.others.iter().filter(|member| !member.state.lives());
    let last = last.max_by_key(|member| (member.generation, member.role == Role::Primary));
    let starting = in_state(pair, MemberState::Starting).find(|member| !member.why.is_empty());
    let why = starting
        .or(last)
        .map(|last| format!(": {}", became(last)))
        .unwrap_or_default();
    let advice = "Find the cause here and in the members' logs, then start those that have ended";
    problem(why).run(advice, "outlive status NAME", name)
}

fn lacks_room(label: &'static str, pair: &PairView, effect: &str, member: &MemberView) -> Problem {
    let (name, has, of) = (&pair.name, size(member.state_bytes), size(member.max_state_bytes));
    let advice = "Delete data, or give the region room to grow. Its primary says what it lacks";
    let problem = Problem::new(label, format!("pair {name} {effect}: it has {has} of {of}"));
    problem.run(advice, "outlive status NAME", name)
}

/// Whether a primary reports.
pub fn is_served(pair: &PairView) -> bool {
    in_state(pair, MemberState::Primary).next().is_some()
}

fn in_state(pair: &PairView, state: MemberState) -> impl Iterator<Item = &MemberView> {
    views::members(pair).filter(move |member| member.state == state)
}

/// Whether the pair's state is full, so that it refuses to grow.
pub fn is_full(member: &MemberView) -> bool {
    member.max_state_bytes > 0 && member.state_bytes > member.max_state_bytes
}

/// Why a member neither serves nor follows.
pub fn became(member: &MemberView) -> String {
    let MemberView {
        address, state, why, ..
    } = member;
    let age = age_text(member.silent);
    match state {
        MemberState::Gone => format!("{address} has been gone for {age}: {why}"),
        MemberState::Stopped => format!("{address} stopped {age} ago: {why}"),
        MemberState::Holding => format!("{address} keeps its state and serves nobody: {why}"),
        _ => format!("{address} is {state}: {why}"),
    }
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1;

    use super::*;

    #[test]
    fn a_command_to_copy_has_no_name_that_a_shell_would_interpret() {
        let command = |name| {
            Problem::new("", String::new())
                .run("", "x NAME", name)
                .remedies
                .remove(0)
                .command
        };
        assert_eq!(command("shop/a.1").unwrap(), "x shop/a.1");
        for name in ["a; b", "$(a)", "--yes", "a\nb", "'", ""] {
            assert_eq!(command(name).unwrap(), "x NAME");
        }
    }

    #[test]
    fn a_manager_that_has_just_taken_over_does_not_vouch_for_pairs_of_mirrored_regions() {
        let labels = |listening_ms| {
            let member = v1::RegionMember {
                reachable: true,
                state: v1::CopyState::InSync.into(),
                ..Default::default()
            };
            let status = v1::StatusResponse {
                regions: vec![v1::Region {
                    owner: "a:6379".to_owned(),
                    members: vec![member; 3],
                    ..Default::default()
                }],
                manager_generation: 2,
                listening_ms: Some(listening_ms),
                ..Default::default()
            };
            let problems = problems(&status.into());
            problems.iter().map(|problem| problem.label).collect::<Vec<_>>()
        };
        assert_eq!(labels(100), ["UNKNOWN"]);
        assert!(labels(2_000).is_empty());
    }

    #[test]
    fn a_pair_on_a_mirrored_region_is_ready_only_if_its_backup_could_take_over() {
        let said = |readers, silent_ms, sequence| {
            let copy = v1::RegionMember {
                reachable: true,
                state: v1::CopyState::InSync.into(),
                ..Default::default()
            };
            let member = |state: v1::MemberState, silent_ms, sequence| v1::MemberStatus {
                state: state.into(),
                silent_ms,
                sequence,
                state_bytes: sequence,
                ..Default::default()
            };
            let status = v1::StatusResponse {
                regions: vec![v1::Region {
                    owner_alive: true,
                    readers,
                    members: vec![copy; 3],
                    ..Default::default()
                }],
                pairs: vec![v1::PairStatus {
                    members: vec![
                        member(v1::MemberState::Primary, 5, 9),
                        member(v1::MemberState::Backup, silent_ms, sequence),
                    ],
                    ..Default::default()
                }],
                ..Default::default()
            };
            problems(&status.into()).pop().map(|problem| problem.to_string())
        };
        assert_eq!(said(1, 5, 7), None);
        assert!(said(0, 5, 7).unwrap().ends_with("does not reach the units"));
        assert!(said(1, 1_500, 7).unwrap().ends_with("has fallen silent"));
        assert!(said(1, 5, 0).unwrap().ends_with("is still reading the state"));
    }

    /// A pair whose members call from these addresses and kernels, and reach these of the units a,
    /// b and c. The first one is primary.
    fn site(members: &[(&str, &str, &str)]) -> v1::StatusResponse {
        let copy = |host: &str| v1::RegionMember {
            unit: host.into(),
            host: host.to_owned(),
            reachable: true,
            state: v1::CopyState::InSync.into(),
            ..Default::default()
        };
        let member = |(host, boot_id, reached): &(&str, &str, &str)| v1::MemberStatus {
            state: v1::MemberState::Backup.into(),
            address: format!("{host}:1"),
            host: (*host).to_owned(),
            boot_id: (*boot_id).to_owned(),
            reached: Some(v1::ReachedUnits {
                units: reached.bytes().map(|unit| vec![unit]).collect(),
            }),
            ..Default::default()
        };
        let mut members: Vec<_> = members.iter().map(member).collect();
        members[0].set_state(v1::MemberState::Primary);
        v1::StatusResponse {
            regions: vec![v1::Region {
                name: "p".to_owned(),
                owner_alive: true,
                readers: 1,
                members: ["a", "b", "c"].map(copy).into(),
                ..Default::default()
            }],
            pairs: vec![v1::PairStatus {
                name: "p".to_owned(),
                members,
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn said(status: v1::StatusResponse) -> String {
        problems(&status.into()).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_pair_on_one_host_is_named_where_regions_can_be_mirrored() {
        let here = ("a", "1", "abc");
        assert!(said(site(&[here, here])).starts_with("ONE HOST    pair p stops when a does"));
        assert_eq!(said(site(&[here, here, ("b", "2", "abc")])), "");
        assert_eq!(said(site(&[here, ("a", "2", "abc")])), "", "behind one gateway");
        assert_eq!(said(site(&[("", "1", "abc"); 2])), "", "the site is one machine");
        let mut single = site(&[here, here]);
        single.regions[0].members.clear();
        assert_eq!(said(single.clone()), "");
        assert!(mirrors::remarks(&single.clone().into()).is_empty());
        single.regions[0].single_copy = Some(v1::SingleCopy {
            host: "b".to_owned(),
            is_intended: true,
        });
        assert_eq!(said(single.clone()), "");
        let remarks = mirrors::remarks(&single.into());
        assert_eq!(
            remarks[1],
            "pair p: all members on one host, so away whenever a is"
        );
    }

    #[test]
    fn a_pair_is_ready_only_if_a_backup_on_another_host_reaches_every_unit() {
        let (primary, cut_off) = (("a", "1", ""), ("b", "2", "ab"));
        let unready = said(site(&[primary, ("c", "3", "ac"), cut_off]));
        assert!(unready.starts_with("NOT READY "), "{unready}");
        assert!(unready.ends_with("its backup b:1 does not reach the unit on c"));
        assert_eq!(said(site(&[primary, cut_off, ("a", "1", "abc")])), unready);
        assert_eq!(said(site(&[primary, cut_off, ("c", "3", "abc")])), "");
    }

    #[test]
    fn early_warnings_begin_where_the_alerts_do() {
        let warnings = |free_bytes, state_bytes, owner_alive| {
            let member = v1::MemberStatus {
                state_bytes,
                max_state_bytes: 100,
                ..Default::default()
            };
            let status = v1::StatusResponse {
                units: vec![v1::UnitStatus {
                    free_bytes,
                    media_bytes: 100,
                    ..Default::default()
                }],
                pairs: vec![v1::PairStatus {
                    members: vec![member],
                    ..Default::default()
                }],
                regions: vec![v1::Region {
                    owner: COPY_OWNER.to_owned(),
                    owner_alive,
                    ..Default::default()
                }],
                ..Default::default()
            };
            early_warnings(&status.into()).len()
        };
        assert_eq!(warnings(10, 80, true), 0);
        assert_eq!(warnings(9, 81, false), 3);
        assert_eq!(warnings(10, 101, true), 0, "a full pair is a problem already");
    }
}
