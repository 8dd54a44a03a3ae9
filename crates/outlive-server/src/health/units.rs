//! Problems of units and their media.

use std::collections::BTreeMap;
use std::time::Duration;

use outlive::status::{RegionView, StatusView, UnitView};
use outlive_layout::catalog::footprint;
use outlive_layout::view::WITNESS_BYTES;

use super::kind::{SLOW_WRITE, UNIT_NEARLY_FULL_PERCENT, exceeds};
use super::views::{name, named};
use super::{Kind, Problem};
use crate::text::size;

pub(super) const SPREAD_UNITS: &str = "Add a unit on another host, or remove one that shares its host";

pub(super) fn problems(status: &StatusView) -> Vec<Problem> {
    // Only administrators see units.
    let outage = outage(&status.units).filter(|_| !status.units.is_empty());
    let of_units = status.units.iter().flat_map(of_medium);
    of_units
        .chain(outage)
        .chain(crowded_host(&status.units))
        .collect()
}

/// The units that are being drained, and what they wait for.
pub(super) fn notes(status: &StatusView) -> impl Iterator<Item = String> {
    status.units.iter().filter(|unit| unit.draining).map(|unit| {
        let stuck = status
            .regions
            .iter()
            .filter(|region| lacks_place(region, unit, &status.units));
        let stuck: Vec<_> = stuck.map(|region| region.name.as_str()).collect();
        match stuck.is_empty() {
            true => format!("{} is being drained, and gets no new regions", name(unit)),
            false => format!(
                "{} cannot move from {}, because no further host has room (a witness's host does not count): add one, or enlarge a medium",
                named(&stuck),
                name(unit)
            ),
        }
    })
}

/// Whether a region needs a successor for its member `leaving`, and no unit could be that.
fn lacks_place(region: &RegionView, leaving: &UnitView, units: &[UnitView]) -> bool {
    let members = &region.members;
    let Some(member) = members.iter().find(|member| member.unit == leaving.id) else {
        return false;
    };
    let (wanted, bytes) = match member.witness {
        true => (1, WITNESS_BYTES),
        false => (region.copies as usize, region.size),
    };
    let has_successor = members.iter().filter(|it| it.witness == member.witness).count() > wanted;
    let fits = |unit: &UnitView| {
        let room = unit.free_bytes.saturating_add(unit.growable_bytes.unwrap_or(0));
        !unit.draining
            && (member.witness || !unit.witness)
            && members.iter().all(|it| it.host != unit.host)
            && footprint(bytes).is_some_and(|needed| needed <= room)
    };
    !has_successor && !units.iter().any(fits)
}

/// A manager works only with most of all units, whichever of them hold a region. With fewer than
/// three hosts the site promises nothing.
fn crowded_host(units: &[UnitView]) -> Option<Problem> {
    let mut hosts: BTreeMap<&str, usize> = BTreeMap::new();
    for unit in units {
        *hosts.entry(&unit.host).or_default() += 1;
    }
    let is_crowded = |(_, count): &(&&str, &usize)| hosts.len() >= 3 && 2 * **count >= units.len();
    let (host, count) = hosts.iter().find(is_crowded)?;
    let text = format!(
        "{count} of the {} units are on {}, and no manager works without most of them",
        units.len(),
        super::mirrors::host(host)
    );
    let problem = Problem::new(Kind::OneHost, &[host], text);
    Some(problem.with_remedy(SPREAD_UNITS, None))
}

/// The problem that none of these units works.
pub fn outage(units: &[UnitView]) -> Option<Problem> {
    let is_out = |unit: &UnitView| !unit.away.is_empty() || !unit.poisoned.is_empty();
    let text = "the manager has no working unit, so no region can be opened";
    let problem = || Problem::new(Kind::NoUnit, &[], text.to_owned());
    units.iter().all(is_out).then(problem)
}

/// The problems of one unit.
pub fn of_unit(unit: &UnitView) -> Vec<Problem> {
    let mut problems = of_medium(unit);
    problems.extend(super::damage::of_unit(unit, &[]));
    problems
}

/// All but damage, whose remedy depends on the region.
fn of_medium(unit: &UnitView) -> Vec<Problem> {
    if unit.is_foreign {
        let text = format!(
            "{} runs on another medium than the manager knows there",
            name(unit)
        );
        let advice = "Restart it with the medium that it had last. If that is lost, move this one away and use --new-medium";
        return vec![Problem::new(Kind::UnitUnreachable, &[&unit.host], text).with_remedy(advice, None)];
    }
    // The handshake's own advice is for clients.
    // That is the TLS library's name of the error.
    if unit.away.contains("UnknownIssuer") {
        let text = format!("{} has a certificate of another authority", name(unit));
        let advice = "If it missed a rotation, make up for those steps there. If it was reinstalled with --site, it is \
                      outside the site: stop it, move its medium and trust folder aside, and start it with --join";
        return vec![Problem::new(Kind::UnitUnreachable, &[&unit.host], text).with_remedy(advice, None)];
    }
    let mut problems = Vec::new();
    let mut add = |kind, text| problems.push(Problem::new(kind, &[&unit.host], text));
    let host = &unit.host;
    let name = name(unit);
    if !unit.away.is_empty() && unit.poisoned.is_empty() {
        add(
            Kind::UnitUnreachable,
            format!("{name} does not answer ({})", unit.away),
        );
    }
    if Duration::from_millis(unit.write_ms) >= SLOW_WRITE {
        let ms = unit.write_ms;
        let on = if host.is_empty() {
            String::new()
        } else {
            format!(" on {host}")
        };
        let text = format!(
            "the disk{on} takes {ms} ms for a write, or the network to its data port {} is cut or slow; commits may wait for it",
            unit.data_address
        );
        add(Kind::SlowDisk, text);
    }
    if !unit.poisoned.is_empty() {
        let text = format!(
            "{name} refuses everything, because its medium failed: {}",
            unit.poisoned
        );
        add(Kind::UnitFailed, text);
    }
    let used = unit.media_bytes.saturating_sub(unit.free_bytes);
    let growable = unit.growable_bytes.unwrap_or(0);
    if exceeds(
        used,
        UNIT_NEARLY_FULL_PERCENT,
        unit.media_bytes.saturating_add(growable),
    ) {
        let mut text = format!("{name} has only {} free for new regions", size(unit.free_bytes));
        if unit.growable_bytes.is_some() {
            text += &format!(", and its disk lets it grow by only {}", size(growable));
        }
        add(Kind::UnitNearlyFull, text);
    }
    problems
}
