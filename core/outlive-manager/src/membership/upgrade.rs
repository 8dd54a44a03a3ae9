//! The format gate: the site's [format level](formats), and how it rises.
//!
//! Invariants:
//! - Every attached unit has at least [`formats::OLDEST`].
//! - Above that, the level first rises on a unit only when an administrator finishes an upgrade, or
//!   when all units are new. A medium from elsewhere does not raise that of a site with regions.
//! - The highest level on any unit spreads to the others. This completes an interrupted change, and
//!   covers a unit that returns with an old or empty medium.
//! - A writer learns a level only when most units have it, so every later manager finds it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use outlive_proto::timing;
use outlive_proto::v1::{Build, MemberState, StatusResponse};
use outlive_proto::{ControlError, formats};

use super::Membership;
use super::attach::Attached;
use crate::access::rights::Sight;
use crate::error::invalid;
use crate::limits;
use crate::site::majority::{are_most, every};
use crate::status::Inspector;
use crate::unit::managed_unit::ManagedUnit;

/// Running members and standby managers report within this time, also to a new manager.
const REPORT_WITHIN_MS: u64 = timing::ms(timing::MEMBER_ABSENT);
/// Most obstacles that a refusal names, because its message travels in a header.
const NAMED_OBSTACLES: usize = 8;

impl Membership {
    /// The level whose formats may be written. The caller does not hold the directory lock.
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE`.
    pub(crate) async fn format_level(&self) -> Result<u32, ControlError> {
        self.units.ready().await?;
        let level = self.units.highest_format_level();
        if are_most(&self.units.all(), |unit| unit.format_level() >= level) {
            return Ok(level);
        }
        let _locked = self.directory_lock.lock().await;
        let level = self.units.highest_format_level();
        self.units
            .on_most(|unit| async move { unit.raise_format(level).await })
            .await?;
        Ok(level)
    }

    /// Raises the level to this build's highest, and returns it.
    ///
    /// # Errors
    /// `INVALID` names the processes that may not support it; errors of the units.
    pub(crate) async fn finish_upgrade(&self, inspector: &Inspector) -> Result<u32, ControlError> {
        if self.format_level().await? == formats::NEWEST {
            return Ok(formats::NEWEST);
        }
        let early_ms = REPORT_WITHIN_MS.saturating_sub(inspector.pairs.listening_ms());
        tokio::time::sleep(Duration::from_millis(early_ms)).await;
        let _locked = self.directory_lock.lock().await;
        let status = inspector.status_of_all().await?;
        let mut obstacles = [
            unfit_units(&status),
            unfit_managers(&status),
            unfit_members(&status),
        ]
        .concat();
        if status.units.len() < self.units.count_units() {
            obstacles.push("this manager does not reach all units of the site".to_owned());
        }
        if !obstacles.is_empty() {
            obstacles.truncate(NAMED_OBSTACLES);
            return Err(invalid(format!(
                "the upgrade cannot be finished yet: {}",
                obstacles.join("; ")
            )));
        }
        self.raise_all().await.map_err(|error| ControlError {
            message: format!("{error}; the upgrade may be finished on some units: finish it again"),
            ..error
        })?;
        Ok(formats::NEWEST)
    }

    /// Gives the highest level to a site whose units have never had another manager. Managers that
    /// start together may attach in turn, so new media without a region count too.
    pub(crate) async fn raise_format_if_new(&self) -> Result<(), ControlError> {
        let _locked = self.directory_lock.lock().await;
        let all = self.units.all();
        // A count of the whole site would merge the catalogs, for which a failover must not wait.
        let is_empty = all.iter().all(|unit| unit.catalog.count(Sight::All) == 0);
        let is_new = all.iter().all(|unit| {
            unit.present().is_some_and(|it| {
                let is_unused = it.manager_generation() == 1 || it.has_new_medium && is_empty;
                is_unused && it.build.format_level >= formats::NEWEST
            })
        });
        if is_new { self.raise_all().await } else { Ok(()) }
    }

    /// Brings the units in reach to the highest level. The caller holds the directory lock.
    pub(super) async fn spread_format_level(&self) -> Result<(), ControlError> {
        let (all, level) = (self.units.all(), self.units.highest_format_level());
        let reached = all.iter().filter(|unit| unit.in_reach().is_some());
        every(reached.map(|unit| unit.raise_format(level)).collect())
            .await
            .into_iter()
            .collect()
    }

    /// Refuses a unit whose build does not support the site's level.
    pub(super) fn refuse_older(&self, attached: Attached) -> Result<Attached, ControlError> {
        let level = self.units.highest_format_level();
        attached.attachment.build.check_supports(level, "this unit")?;
        Ok(attached)
    }

    /// Refuses a medium from elsewhere whose level would spread, and so finish the upgrade unasked.
    /// A site without regions accepts it: a manager may begin with a new unit, and add old ones.
    pub(super) fn check_medium_level(&self, unit: &ManagedUnit, address: &str) -> Result<(), ControlError> {
        let (ours, theirs) = (self.units.highest_format_level(), unit.catalog.format_level());
        match self.units.count(Sight::All) {
            0 => Ok(()),
            _ => formats::require(ours, theirs, &format!("the medium at {address}")),
        }
    }

    async fn raise_all(&self) -> Result<(), ControlError> {
        let all = self.units.all();
        let raises = all.iter().map(|unit| unit.raise_format(formats::NEWEST));
        every(raises.collect()).await.into_iter().collect()
    }
}

fn unfit_units(status: &StatusResponse) -> Vec<String> {
    let unfit = status.units.iter().filter_map(|unit| {
        let member = unit.member.as_ref()?;
        let build = unit.build.as_ref().filter(|_| member.id == unit.id);
        obstacle(&format!("unit {}", member.address), build)
    });
    unfit.collect()
}

fn unfit_managers(status: &StatusResponse) -> Vec<String> {
    let reports = status
        .units
        .iter()
        .flat_map(|unit| &unit.standbys)
        .flat_map(|it| &it.heard);
    let mut reports: Vec<_> = reports.filter(|it| it.silent_ms < REPORT_WITHIN_MS).collect();
    // The latest report from an address counts.
    reports.sort_by_key(|it| it.silent_ms);
    let group = status.managers.clone().unwrap_or_default();
    let standbys = reports.iter().rev().map(|it| (&it.process, &it.build));
    let mut builds: BTreeMap<_, _> = standbys
        .chain([(&group.active, &status.build)])
        .filter_map(|(process, build)| Some((&process.as_ref()?.address, build.as_ref())))
        .collect();
    // A manager behind a translated address does not find itself in the list, so numbers decide.
    let listed: BTreeSet<_> = group.listed.iter().collect();
    if builds.len() < listed.len() {
        for address in listed {
            builds.entry(address).or_default();
        }
    }
    builds
        .into_iter()
        .filter_map(|(address, build)| obstacle(&format!("manager {address}"), build))
        .collect()
}

fn unfit_members(status: &StatusResponse) -> Vec<String> {
    let mut unfit = Vec::new();
    for pair in &status.pairs {
        for member in pair.members.iter().chain(&pair.others) {
            let left = limits::MEMBER_SILENT.saturating_sub(Duration::from_millis(member.silent_ms));
            let note = match member.state() {
                MemberState::Stopped => continue,
                MemberState::Gone if left.is_zero() => continue,
                MemberState::Gone => format!(" (silent; counts for another {} s)", left.as_secs() + 1),
                _ => String::new(),
            };
            let name = format!("member {} of {}{note}", member.address, pair.name);
            unfit.extend(obstacle(&name, member.build.as_ref()));
        }
    }
    unfit
}

fn obstacle(process: &str, build: Option<&Build>) -> Option<String> {
    match build {
        None => Some(format!("the build of {process} is not known")),
        Some(build) if build.format_level < formats::NEWEST => {
            Some(format!("{process} runs {}", build.version))
        }
        Some(_) => None,
    }
}
