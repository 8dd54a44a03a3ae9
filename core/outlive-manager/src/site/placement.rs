//! Which units get a region, or a part of one.

mod ranking;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use outlive_layout::catalog::{CopyRule, MAX_UNITS, footprint};
use outlive_layout::view::WITNESS_BYTES;
use outlive_layout::{MemberRole, UnitId};
use outlive_proto::v1::{Distance, ErrorCode};
use outlive_proto::{ControlError, Epoch};

use self::ranking::{Candidate, Taken, choose};
use crate::locks::lock;
use crate::site::units::Units;
use crate::site::zones::{self, zone_of};
use crate::unit::managed_unit::ManagedUnit;

/// Chooses the units for new regions and new members.
#[derive(Debug)]
pub(crate) struct Placement {
    units: Arc<Units>,
    promised: Promised,
    /// The unit that is being removed. Locked after `promised`.
    leaving: Mutex<Option<UnitId>>,
}

/// Keeps new parts from a unit until it is dropped.
#[must_use]
pub(crate) struct Excluded<'a>(&'a Placement);

/// The bytes of each unit that are meant for parts which its catalog does not name yet. Without
/// them, regions that are created at the same time would all get the same units.
#[derive(Debug, Default)]
struct Promised(Mutex<HashMap<UnitId, u64>>);

/// The units for new parts of a region. Their space counts as promised until this is dropped.
#[must_use]
pub(crate) struct Placed<'a> {
    pub(crate) units: Vec<(Arc<ManagedUnit>, MemberRole)>,
    promised: &'a Promised,
    bytes: Vec<(UnitId, u64)>,
}

/// What a placement takes into account, beside the units' room.
#[derive(Default)]
pub(crate) struct Constraints<'a> {
    /// The members that stay. New parts avoid their hosts, and if possible their zones.
    pub(crate) staying: Vec<(Arc<ManagedUnit>, MemberRole)>,
    /// The members that leave once the new part is filled. New parts avoid only their hosts.
    pub(crate) departing: Vec<Arc<ManagedUnit>>,
    /// What the caller has measured.
    pub(crate) distances: &'a [Distance],
    /// Whether the caller may own the region, so that its own host should have a mirror.
    pub(crate) is_for_caller: bool,
    /// The only unit that may be chosen.
    pub(crate) only: Option<UnitId>,
    /// The members of a region that is to be replaced. Each keeps its role if it can.
    pub(crate) preferred: &'a [(UnitId, MemberRole)],
}

impl Constraints<'_> {
    /// The caller's own host counts as no nearer than the nearest other one. It is preferred only
    /// as the host of an owner.
    fn distance_to(&self, unit: UnitId) -> Option<Duration> {
        let all = self.distances.iter().take(MAX_UNITS).map(|it| it.round_trip_us);
        let nearest = all.filter(|us| *us > 0).min().unwrap_or(0);
        Some(Duration::from_micros(
            self.round_trip_us(unit)?.max(nearest).into(),
        ))
    }

    fn round_trip_us(&self, unit: UnitId) -> Option<u32> {
        let mut all = self.distances.iter().take(MAX_UNITS);
        all.find(|it| it.unit == unit).map(|it| it.round_trip_us)
    }
}

impl Placement {
    pub(crate) fn new(units: Arc<Units>) -> Self {
        Self {
            units,
            promised: Promised::default(),
            leaving: Mutex::default(),
        }
    }

    /// For a unit that is to be removed. `None` while a part is on its way there, which the unit's
    /// catalog does not show yet. The caller holds the directory lock.
    pub(crate) fn exclude(&self, unit: UnitId) -> Option<Excluded<'_>> {
        let promised = self.promised.lock();
        (!promised.contains_key(&unit)).then(|| {
            *self.leaving() = Some(unit);
            Excluded(self)
        })
    }

    fn leaving(&self) -> MutexGuard<'_, Option<UnitId>> {
        lock(&self.leaving)
    }

    /// The best units for more parts of a region of `size` bytes, one for each role. Each is on
    /// another host, and if possible in another zone. One of three may be unreachable, if no other
    /// unit will do: the other two are a majority, and it gets its part when it is back.
    ///
    /// # Errors
    /// `NO_SPACE`, with what is missing; `UNIT_UNREACHABLE` if only a unit that is unreachable will
    /// do.
    pub(crate) fn place(
        &self,
        constraints: &Constraints<'_>,
        roles: &[MemberRole],
        size: u64,
    ) -> Result<Placed<'_>, ControlError> {
        let mut promised = self.promised.lock();
        // In this order: a removed unit leaves the list before its exclusion ends.
        let leaving = *self.leaving();
        let all = self.units.all();
        let stays = |unit: &&Arc<ManagedUnit>| !unit.entry().draining && Some(unit.id()) != leaving;
        let is_allowed = |unit: &&Arc<ManagedUnit>| constraints.only.is_none_or(|only| only == unit.id());
        let candidates: Vec<_> = all.iter().filter(stays).filter(is_allowed).collect();
        let mut taken = Taken::default();
        for (unit, role) in &constraints.staying {
            taken.add(host_of(unit), zone_of(unit), *role);
        }
        taken
            .hosts
            .extend(constraints.departing.iter().map(|unit| host_of(unit)));
        let has_zones = zones::are_three(&all);
        let growable = |unit: &ManagedUnit| unit.growable_bytes().unwrap_or(0);
        let place = |unit: &&Arc<ManagedUnit>| Candidate {
            host: host_of(unit),
            zone: zone_of(unit),
            lacks_zone: has_zones && zone_of(unit).is_empty(),
            distance: constraints.distance_to(unit.id()),
            is_owners_host: constraints.is_for_caller && constraints.round_trip_us(unit.id()) == Some(0),
            all_bytes: unit.catalog.allocatable_bytes().saturating_add(growable(unit)),
            grows: unit.grows(),
            free_bytes: match unit.has_been_read() {
                true => unit.free_bytes().saturating_add(growable(unit)),
                false => u64::MAX,
            },
            promised_bytes: promised.get(&unit.id()).copied().unwrap_or(0),
            only_votes: unit.entry().witness,
            is_unreachable: unit.in_reach().is_none(),
        };
        let places: Vec<_> = candidates.iter().map(place).collect();
        let (mut units, mut bytes) = (Vec::new(), Vec::new());
        let mut may_be_unreachable = roles.len() >= 3;
        for &role in roles {
            let needed = footprint(match role {
                MemberRole::Mirror => size,
                MemberRole::Witness => WITNESS_BYTES,
            });
            let needed = needed.unwrap_or(u64::MAX);
            // A witness, or a new region's third member, can wait for its zone. A mirror that the
            // region lacks cannot.
            let can_wait = role == MemberRole::Witness || may_be_unreachable && units.len() == 2;
            let is_preferred = |(unit, place): (&&Arc<ManagedUnit>, &Candidate)| {
                constraints.preferred.contains(&(unit.id(), role)) && place.is_ready_for(&taken, role, needed)
            };
            let preferred = candidates.iter().zip(&places).position(is_preferred);
            let chosen = preferred.or_else(|| choose(&places, &taken, role, needed, has_zones && can_wait));
            let chosen = chosen.ok_or_else(|| no_place(&all, &taken.hosts, role, size))?;
            if places[chosen].is_unreachable && !may_be_unreachable {
                return Err(needs_absent(candidates[chosen], role, size));
            }
            may_be_unreachable &= !places[chosen].is_unreachable;
            taken.add(places[chosen].host.clone(), places[chosen].zone.clone(), role);
            units.push((Arc::clone(candidates[chosen]), role));
            bytes.push((candidates[chosen].id(), needed));
        }
        for (unit, bytes) in &bytes {
            *promised.entry(*unit).or_default() += bytes;
        }
        Ok(Placed {
            units,
            promised: &self.promised,
            bytes,
        })
    }
}

impl Promised {
    fn lock(&self) -> MutexGuard<'_, HashMap<UnitId, u64>> {
        lock(&self.0)
    }
}

impl Placed<'_> {
    /// The unit for the first role.
    pub(crate) fn first(&self) -> Arc<ManagedUnit> {
        Arc::clone(&self.units[0].0)
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = (UnitId, MemberRole)> {
        self.units.iter().map(|(unit, role)| (unit.id(), *role))
    }
}

impl Drop for Excluded<'_> {
    fn drop(&mut self) {
        *self.0.leaving() = None;
    }
}

impl Drop for Placed<'_> {
    fn drop(&mut self) {
        let mut promised = self.promised.lock();
        for (unit, bytes) in &self.bytes {
            promised.entry(*unit).and_modify(|all| *all -= bytes);
        }
        promised.retain(|_, bytes| *bytes > 0);
    }
}

/// The copies of a new region. A unit that is unreachable counts, so that the default does not
/// depend on the moment.
pub(crate) fn default_rule(all: &[Arc<ManagedUnit>]) -> CopyRule {
    rule_for(all.iter().filter(|unit| !unit.entry().draining))
}

/// Whether the site promises mirrors. A unit's removal ends that promise, but neither a drain nor a
/// recovery does.
pub(crate) fn promises_mirrors(all: &[Arc<ManagedUnit>]) -> bool {
    rule_for(all.iter()) != CopyRule::ONE || is_recovered(all)
}

/// Whether the site was recovered from one medium.
pub(crate) fn is_recovered(all: &[Arc<ManagedUnit>]) -> bool {
    all.iter()
        .any(|unit| Epoch::of(unit.catalog.revision()) != Epoch::FIRST)
}

/// Mirrors need three hosts, of which one may only vote.
fn rule_for<'a>(units: impl Iterator<Item = &'a Arc<ManagedUnit>>) -> CopyRule {
    let (mut voting, mut holding) = (BTreeSet::new(), BTreeSet::new());
    for unit in units {
        voting.insert(host_of(unit));
        holding.extend((!unit.entry().witness).then(|| host_of(unit)));
    }
    match (voting.len(), holding.len()) {
        (_, 3..) => CopyRule::THREE,
        (3.., 2) => CopyRule::TWO,
        _ => CopyRule::ONE,
    }
}

fn part_text(role: MemberRole, size: u64) -> String {
    match role {
        MemberRole::Mirror => format!("a copy of {size} bytes"),
        MemberRole::Witness => "a vote".to_owned(),
    }
}

fn needs_absent(unit: &ManagedUnit, role: MemberRole, size: u64) -> ControlError {
    let message = format!(
        "the unit on {} is unreachable, and no other one can take {}: start it again, or add one with `outlive unit add HOST:PORT`",
        host_of(unit),
        part_text(role, size)
    );
    ControlError::new(ErrorCode::UnitUnreachable, message)
}

fn no_place(all: &[Arc<ManagedUnit>], taken: &[String], role: MemberRole, size: u64) -> ControlError {
    let what = part_text(role, size);
    let elsewhere = match taken {
        [] => String::new(),
        // A unit in the manager's own process has no address.
        taken if taken.iter().any(String::is_empty) => " on another host".to_owned(),
        taken => format!(" on another host than {}", taken.join(" and ")),
    };
    let unreachable = all.iter().filter(|unit| unit.present().is_none());
    let unreachable: Vec<_> = unreachable.map(|unit| unit.entry().address).collect();
    let unreachable = match unreachable.as_slice() {
        [] => String::new(),
        unreachable => format!(" ({} cannot be reached)", unreachable.join(" and ")),
    };
    let message =
        format!("no unit can take {what}{elsewhere}{unreachable}: add one with `outlive unit add HOST:PORT`");
    ControlError::new(ErrorCode::NoSpace, message)
}

/// Where a unit runs: as its administrator has said, else the host of its address.
pub(crate) fn host_of(unit: &ManagedUnit) -> String {
    let entry = unit.entry();
    if entry.host.is_empty() {
        let host = entry.address.rsplit_once(':').map(|(host, _)| host.to_owned());
        host.unwrap_or_default()
    } else {
        entry.host
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_without_a_name_is_not_named() {
        let said = |host: &str| no_place(&[], &[host.to_owned()], MemberRole::Witness, 0).message;
        assert!(said("a").contains("a vote on another host than a: add"));
        assert!(said("").contains("a vote on another host: add"));
    }
}
