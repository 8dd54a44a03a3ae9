//! What would not survive the loss of a zone. A site that states no zones has nothing here.

use std::collections::BTreeMap;

use outlive::status::StatusView;

use super::mirrors::host;
use super::views::named;
use super::{Kind, Problem};

pub(super) fn problems(status: &StatusView) -> Vec<Problem> {
    let problem = |(zone, names): (&str, Vec<&str>)| Problem::new(Kind::OneZone, &names, text(zone, &names));
    at_risk(status, true).into_iter().map(problem).collect()
}

/// What no move can change, because the site was set up so.
pub(super) fn notes(status: &StatusView) -> Vec<String> {
    let note = |(zone, names): (&str, Vec<&str>)| {
        format!("{}; add hosts until there are three zones", text(zone, &names))
    };
    let mut notes: Vec<_> = at_risk(status, false).into_iter().map(note).collect();
    let mut zones = BTreeMap::<&str, Vec<&str>>::new();
    for unit in &status.units {
        zones.entry(&unit.zone).or_default().push(host(&unit.host));
    }
    if let Some(hosts) = zones.remove("").filter(|_| !zones.is_empty()) {
        let hosts = hosts.join(", ");
        notes.push(format!(
            "the zone of {hosts} is not known: state it with `outlive unit add ADDRESS --zone ZONE`"
        ));
    }
    let all = status.units.len();
    let large = zones
        .iter()
        .find(|(_, hosts)| zones.len() >= 3 && 2 * hosts.len() >= all);
    notes.extend(large.map(|(zone, hosts)| {
        format!("zone {zone} has {} of the {all} units, so no region can be opened without it: add hosts to the other zones", hosts.len())
    }));
    notes
}

/// The names of the regions that depend on each zone.
fn at_risk(status: &StatusView, is_avoidable: bool) -> BTreeMap<&str, Vec<&str>> {
    let mut zones = BTreeMap::<&str, Vec<&str>>::new();
    for region in &status.regions {
        if let Some(risk) = region
            .zone_risk
            .as_ref()
            .filter(|risk| risk.is_avoidable == is_avoidable)
        {
            zones.entry(&risk.zone).or_default().push(&region.name);
        }
    }
    zones
}

fn text(zone: &str, names: &[&str]) -> String {
    format!(
        "{}: most members are in zone {zone}, so its loss stops commits",
        named(names)
    )
}
