//! Whether one particular host may go down now, and what has to move first.
//!
//! That differs from `ok`, which is about any host. The backup processes on this host are about to
//! end, so their problems do not count. And what `ok` leaves to its notes, such as a region's only
//! copy, is an obstacle if it is on this host.

mod host;

use outlive::status::{MemberKind, MemberState, MemberView, PairView, RegionView, StatusView};
use serde::Serialize;

pub use self::host::Host;
use super::kind::SILENT;
use super::managers::{self, Role};
use super::views::members;
use super::{Health, Kind, fails_clients};

/// Problems that stay the same without the host, unless [`Maintenance::of`] finds an obstacle too.
const UNRELATED: [Kind; 9] = [
    Kind::NoBackup,
    Kind::OneHost,
    Kind::OneZone,
    Kind::Paused,
    Kind::Unmirrored,
    Kind::PairFull,
    Kind::DirectoryFull,
    Kind::BackupOld,
    Kind::CopyStopped,
];

/// What stands between a host and its maintenance.
#[derive(Debug, Default)]
pub struct Maintenance {
    /// The services to move: each one's name, and the address of the member that is to take over.
    pub moves: Vec<(String, String)>,
    /// Empty only if it is known that the loss of the host stops nothing.
    pub obstacles: Vec<Obstacle>,
    /// What an operator should know, although it is no obstacle.
    pub notes: Vec<String>,
    /// Whether a backup process runs on the host, and so could still take a service back.
    pub has_backups: bool,
}

/// One reason why the host must stay up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Obstacle {
    /// What is wrong.
    pub text: String,
    /// What to do.
    pub advice: String,
    /// Whether it may end without an operator.
    #[serde(skip)]
    pub may_pass: bool,
}

impl Maintenance {
    /// Judges an administrator's status. `regions` has all regions, of which a status may lack
    /// some. `writers` has the region and the address of each owner that is no member of a pair.
    pub fn of(
        status: &StatusView,
        host: &Host,
        regions: &[RegionView],
        writers: &[(String, String)],
    ) -> Self {
        let mut this = Self::default();
        for pair in &status.pairs {
            this.check_pair(pair, regions.iter().find(|it| it.name == pair.name), host);
        }
        for region in regions {
            this.check_region(region, status, host);
            let name = &region.name;
            if writers
                .iter()
                .any(|(it, peer)| it == name && host.has_address(peer))
            {
                let text = format!("{} writes to region {name} from this host", region.owner);
                this.passing(text, "end that process, or move it");
            }
        }
        this.check_managers(status, host);
        this.check_health(status, host);
        this
    }

    fn check_pair(&mut self, pair: &PairView, region: Option<&RegionView>, host: &Host) {
        let name = &pair.name;
        let has_backup_here = members(pair).any(|it| is_follower(it) && host.runs(it));
        self.has_backups |= has_backup_here;
        // Without an owner, the site's health names the problem.
        let Some(owner) = members(pair)
            .filter(|it| is_owner(it))
            .max_by_key(|it| it.generation)
        else {
            return;
        };
        if host.runs(owner) {
            return self.plan_move(pair, owner, host);
        }
        let is_owned =
            |it: &RegionView| it.owner_alive && !it.owner_awaited && it.generation <= owner.generation;
        if owner.silent >= SILENT || !region.is_some_and(is_owned) {
            let text = format!("it is not known that {} serves {name}", owner.address);
            self.passing(text, &format!("see `outlive status {name}`"));
        }
        if pair.is_paused && has_backup_here {
            self.notes.push(format!(
                "{name} is paused: after `outlive resume`, a member with --prefer may take it to this host"
            ));
        }
    }

    fn plan_move(&mut self, pair: &PairView, owner: &MemberView, host: &Host) {
        let name = &pair.name;
        let elsewhere = members(pair).filter(|it| it.state == MemberState::Backup && !host.runs(it));
        let doubts =
            elsewhere.map(|backup| (doubt(backup, owner), !backup.warning.is_empty(), &backup.address));
        match doubts.min() {
            _ if pair.is_paused => self.lasting(
                format!("{name} runs on this host, and is paused"),
                &format!(
                    "end the pause with `outlive resume {name}`, or move it with `outlive switchover {name}`"
                ),
            ),
            None => self.passing(
                format!("{name} runs on this host, and has no backup on another host"),
                &format!("start one, or end it with `outlive stop {name}`"),
            ),
            Some((Some(doubt), _, backup)) => self.passing(
                format!("{name} runs on this host, and its backup {backup} is unfit: {doubt}"),
                &format!("see `outlive status {name}`"),
            ),
            Some((None, _, backup)) => {
                self.moves.push((name.clone(), backup.clone()));
                let advice = format!("move it with `outlive switchover {name}`");
                self.passing(format!("{name} still runs on this host"), &advice);
            }
        }
    }

    fn check_region(&mut self, region: &RegionView, status: &StatusView, host: &Host) {
        let name = &region.name;
        let units = || status.units.iter().filter(|unit| host.has_unit(unit));
        let here = || {
            region
                .members
                .iter()
                .filter(|it| units().any(|unit| unit.id == it.unit))
        };
        let mirrors = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let left = region
            .copies
            .saturating_sub(mirrors(here().filter(|it| !it.witness).count()));
        let (text, advice) = if region.members.is_empty() {
            // A site that cannot mirror does not say which of its units has a region.
            let copy = region.single_copy.as_ref();
            if !units().any(|unit| copy.is_none_or(|copy| copy.host == unit.host)) {
                return;
            }
            let is = if copy.is_some() || status.units.len() == 1 {
                "is"
            } else {
                "may be"
            };
            (
                format!("the only copy of region {name} {is} on this host"),
                format!("stop what uses it, or mirror it on three hosts with `outlive region mirror {name}`"),
            )
        } else if here().count() * 2 >= region.members.len() {
            (
                format!("region {name} has no majority without this host"),
                "stop what uses it, or give it units on three hosts".to_owned(),
            )
        } else if here().any(|it| !it.witness) && left < region.min_copies {
            (
                format!("region {name} commits only with its mirror on this host"),
                format!("stop what uses it, or lower --min-copies with `outlive region mirror {name}`"),
            )
        } else {
            return;
        };
        if region.owner_alive || region.owner_awaited || region.readers > 0 {
            self.lasting(text, &advice);
        } else {
            self.notes.push(format!("{text}, but nothing uses it now"));
        }
    }

    fn check_managers(&mut self, status: &StatusView, host: &Host) {
        let managers = managers::list(status);
        let others = || managers.iter().filter(|it| !host.has_address(&it.address));
        if !others().any(|it| matches!(it.role, Role::Active | Role::Standby)) {
            self.obstacles.push(Obstacle {
                text: "no other host has a manager that could take over".to_owned(),
                advice: "start one, or stop the services and shut the site down".to_owned(),
                may_pass: others().next().is_some(),
            });
        }
        let endpoints = status.etcd.as_ref().map_or(&[][..], |etcd| &etcd.endpoints);
        let here = endpoints.iter().filter(|it| host.has_address(it)).count();
        if here > 0 && here * 2 >= endpoints.len() {
            let text = "etcd has no majority without this host".to_owned();
            self.lasting(
                text,
                "give it three members on different hosts, and name them in --etcd",
            );
        }
    }

    fn check_health(&mut self, status: &StatusView, host: &Host) {
        let mut without = status.clone();
        for pair in without.pairs.iter_mut().filter(|it| members(it).any(is_owner)) {
            pair.members.retain(|it| !is_follower(it) || !host.runs(it));
            pair.others.retain(|it| !is_follower(it) || !host.runs(it));
        }
        let mut health = Health::of(&without);
        health
            .problems
            .retain(|it| !it.is_notice() && !UNRELATED.contains(&it.kind));
        health.require_reports(&without);
        for problem in health.problems {
            let advice = problem
                .remedies
                .first()
                .map(ToString::to_string)
                .unwrap_or_default();
            self.passing(problem.text, advice.trim_end_matches('.'));
        }
    }

    fn passing(&mut self, text: String, advice: &str) {
        let (advice, may_pass) = (advice.to_owned(), true);
        self.obstacles.push(Obstacle {
            text,
            advice,
            may_pass,
        });
    }

    fn lasting(&mut self, text: String, advice: &str) {
        let (advice, may_pass) = (advice.to_owned(), false);
        self.obstacles.push(Obstacle {
            text,
            advice,
            may_pass,
        });
    }
}

/// The owner of a program that is not ready reports its generation. Other starting hosts do not.
fn is_owner(member: &MemberView) -> bool {
    let is_unready = member.state == MemberState::Starting && member.generation > 0;
    member.state == MemberState::Primary || is_unready && member.kind == Some(MemberKind::Program)
}

fn is_follower(member: &MemberView) -> bool {
    matches!(member.state, MemberState::Backup | MemberState::Starting) && !is_owner(member)
}

/// Why a switchover to this backup would interrupt the service.
fn doubt<'a>(backup: &'a MemberView, owner: &MemberView) -> Option<&'a str> {
    if backup.silent >= SILENT {
        return Some("it has fallen silent");
    }
    Some(backup.why.as_str())
        .filter(|why| !why.is_empty())
        .or(fails_clients(backup, owner))
}

#[cfg(test)]
mod tests;
