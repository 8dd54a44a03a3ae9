//! What the units' scrubs have found, and what they have not read yet.

use outlive::status::{DamagedPart, RegionView, StatusView, UnitView};
use outlive::writing::RegionKind;

use super::views::name;
use super::{Kind, Problem};
use crate::text::count;

pub(super) fn problems(status: &StatusView) -> Vec<Problem> {
    let of_units = status
        .units
        .iter()
        .flat_map(|unit| of_unit(unit, &status.regions));
    // Only administrators see units, and with them the findings.
    let regions = status.regions.iter();
    let regions = regions.filter(|region| region.is_damaged && status.units.is_empty());
    let of_regions = regions.map(|region| {
        let text = format!("region {}: its only copy does not verify", region.name);
        damaged(&region.name, text, advice(region, DamagedPart::Other))
    });
    of_units.chain(of_regions).collect()
}

pub(super) fn of_unit(unit: &UnitView, regions: &[RegionView]) -> Vec<Problem> {
    let (host, scrub) = (&unit.host, unit.scrub.as_ref());
    let located = |finding: &String| match host.as_str() {
        "" => finding.clone(),
        host => format!("{finding} (on {host})"),
    };
    let rewrite = "Restart the unit, which rewrites it. Check the disk, and verify";
    let superblock = unit.superblock.iter();
    let mut problems: Vec<_> = superblock.map(|it| damaged(host, located(it), rewrite)).collect();
    let Some(scrub) = scrub else { return problems };
    let findings = scrub.findings.iter().zip(&scrub.places);
    for (finding, place) in findings.filter(|(finding, _)| !unit.superblock.contains(finding)) {
        let advice = match regions.iter().find(|region| region.name == place.region) {
            Some(region) => advice(region, place.part),
            None if place.part == DamagedPart::Catalog => {
                "Leave the manager running: it rewrites the catalog. Check the disk, and verify"
            }
            None => Kind::Damaged.advice(),
        };
        problems.push(damaged(host, located(finding), advice));
    }
    let mut add = |kind, text| problems.push(Problem::new(kind, &[host], text));
    // A failed medium is a problem of its own.
    if unit.poisoned.is_empty() {
        if let Some(reason) = &scrub.incomplete {
            add(
                Kind::ScrubIncomplete,
                format!("the last scrub could not verify everything: {reason}"),
            );
        }
        if let Some(percent) = scrub.first_round_percent {
            add(
                Kind::Unverified,
                format!(
                    "{} has started, and is verifying its data: {percent} %",
                    name(unit)
                ),
            );
        } else if scrub.requested > 0 {
            let regions = count(scrub.requested, "region");
            add(
                Kind::Unverified,
                format!("{} is verifying {regions} after a report of damage", name(unit)),
            );
        }
    }
    problems
}

pub(super) fn notes(status: &StatusView) -> Vec<String> {
    let mut notes = Vec::new();
    // A unit that has not answered has no incarnation.
    for unit in status.units.iter().filter(|unit| unit.incarnation > 0) {
        let (name, scrub) = (name(unit), unit.scrub.as_ref());
        if scrub.is_none_or(|scrub| scrub.is_off) && !unit.witness {
            notes.push(format!(
                "{name} does not scrub (--scrub-every), so damage is unknown until it is read"
            ));
        }
        if let Some(scrub) = scrub.filter(|scrub| scrub.superseded > 0) {
            let sets = count(scrub.superseded, "damaged set");
            notes.push(format!(
                "{name} holds {sets} from before the newest snapshot: check its disk"
            ));
        }
    }
    notes
}

fn damaged(subject: &str, text: String, advice: &'static str) -> Problem {
    Problem::new(Kind::Damaged, &[subject], text).with_remedy(advice, Kind::Damaged.command())
}

/// What ends damage in this part of the region.
fn advice(region: &RegionView, part: DamagedPart) -> &'static str {
    if !region.members.is_empty() {
        "Wait for its repair from another mirror. Check the disk, and verify"
    } else if part == DamagedPart::MetadataPage {
        "Open the region as its owner again, which rewrites the page. Check the disk, and verify"
    } else if region.kind == RegionKind::Raw {
        "Write those bytes again, or delete the region. Check the disk, and verify"
    } else if region.owner_alive {
        "Leave its owner running: pairs, heaps and `outlive run` save again, others must save a snapshot. Then verify"
    } else if part == DamagedPart::Files {
        "Start the program with --adopt on the host that ran it last, or restore a copy. Then verify"
    } else {
        "Start a program with --adopt where it ran last. Else save with --accept-loss, or restore a copy. Then verify"
    }
}

#[cfg(test)]
mod tests {
    use outlive_proto::v1;

    use crate::health::Health;

    fn health(scrub: v1::ScrubState) -> Health {
        let unit = v1::UnitStatus {
            incarnation: 1,
            scrub: Some(scrub),
            ..Default::default()
        };
        let status = v1::StatusResponse {
            units: vec![unit],
            ..Default::default()
        };
        Health::of(&status.into())
    }

    #[test]
    fn unread_data_is_not_ok_unless_the_operator_has_switched_scrubbing_off() {
        let mut scrub = v1::ScrubState {
            first_round_percent: Some(40),
            ..Default::default()
        };
        assert_eq!(
            health(scrub.clone()).problems[0].to_string(),
            "UNKNOWN     the unit has started, and is verifying its data: 40 %"
        );
        (scrub.first_round_percent, scrub.requested) = (None, 1);
        assert!(!health(scrub.clone()).is_ok());
        scrub.requested = 0;
        assert!(health(scrub.clone()).notes.is_empty());
        scrub.is_off = true;
        let off = health(scrub);
        assert!(off.is_ok() && off.notes[0].contains("does not scrub"), "{off:?}");
    }

    #[test]
    fn a_caller_who_sees_no_units_sees_the_damage_of_its_region() {
        let status = v1::StatusResponse {
            regions: vec![v1::Region {
                is_damaged: true,
                ..Default::default()
            }],
            ..Default::default()
        };
        assert!(!Health::of(&status.into()).is_ok());
    }
}
