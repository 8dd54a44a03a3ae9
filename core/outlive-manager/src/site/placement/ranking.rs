//! Chooses the unit for one part of a region: by zone, then by distance, then by free space.

use std::cmp::Reverse;
use std::time::Duration;

use outlive_layout::MemberRole;
use outlive_proto::location::is_nearer;

/// The owner's host is preferred only while this much of its unit stays free. One host may create
/// all regions of a site, and those that it has need room to grow.
const OWNERS_HOST_KEEPS_PERCENT: u64 = 20;

/// What counts of a unit that can get something.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) host: String,
    pub(super) zone: String,
    /// The site has three zones, and this unit may be in any of them.
    pub(super) lacks_zone: bool,
    /// The round trip from the caller, if that was measured.
    pub(super) distance: Option<Duration>,
    pub(super) is_owners_host: bool,
    pub(super) all_bytes: u64,
    pub(super) free_bytes: u64,
    pub(super) promised_bytes: u64,
    /// Its figures include what it could grow by when it was last asked. Only it knows its disk
    /// now.
    pub(super) grows: bool,
    pub(super) only_votes: bool,
    pub(super) is_unreachable: bool,
}

impl Candidate {
    /// Whether it can take such a part now.
    pub(super) fn is_ready_for(&self, taken: &Taken, role: MemberRole, bytes: u64) -> bool {
        self.may_take(taken, role) && !self.is_unreachable && self.free_bytes >= bytes
    }

    fn may_take(&self, taken: &Taken, role: MemberRole) -> bool {
        (role != MemberRole::Mirror || !self.only_votes) && !taken.hosts.contains(&self.host)
    }
}

/// Where the region's other members are.
#[derive(Default)]
pub(super) struct Taken {
    pub(super) hosts: Vec<String>,
    zones: Vec<(String, MemberRole)>,
}

impl Taken {
    pub(super) fn add(&mut self, host: String, zone: String, role: MemberRole) {
        self.hosts.push(host);
        self.zones.extend((!zone.is_empty()).then_some((zone, role)));
    }

    /// How many members a zone has, and how many of them are mirrors.
    fn in_zone(&self, zone: &str) -> (usize, usize) {
        let there = self.zones.iter().filter(|(other, _)| other == zone);
        let mirrors = there.clone().filter(|(_, role)| *role == MemberRole::Mirror);
        (there.count(), mirrors.count())
    }
}

/// The index of the best place. With `awaits_zone`, an unreachable unit in a zone without members
/// is better than a reachable one in a zone that has some.
pub(super) fn choose(
    places: &[Candidate],
    taken: &Taken,
    role: MemberRole,
    bytes: u64,
    awaits_zone: bool,
) -> Option<usize> {
    let is_mirror = role == MemberRole::Mirror;
    let fits = |(_, place): &(usize, &Candidate)| {
        place.may_take(taken, role) && (place.grows || place.free_bytes >= bytes)
    };
    // A promise outlasts its part's creation for a moment, so it only ranks and never refuses.
    let left = |place: &Candidate| place.free_bytes.saturating_sub(place.promised_bytes);
    let fitness = |place: &Candidate| {
        let neighbours = taken.in_zone(&place.zone);
        (
            awaits_zone && neighbours == (0, 0),
            !place.is_unreachable,
            place.free_bytes >= bytes,
            Reverse(neighbours),
            !place.lacks_zone,
            left(place) >= bytes,
            place.only_votes,
            place.distance.is_some(),
        )
    };
    let mut best: Vec<_> = places.iter().enumerate().filter(fits).collect();
    let fittest = best.iter().map(|(_, place)| fitness(place)).max()?;
    best.retain(|(_, place)| fitness(place) == fittest);

    let distance = |place: &Candidate| place.distance.unwrap_or_default();
    let distances = best.iter().map(|(_, place)| distance(place));
    let (nearest, farthest) = (distances.clone().min()?, distances.max()?);
    best.retain(|(_, place)| match role {
        MemberRole::Mirror => !is_nearer(nearest, distance(place)),
        MemberRole::Witness => !is_nearer(distance(place), farthest),
    });

    // The free share counts before the free bytes, so that units of all sizes take part.
    let rank = |(index, place): &(usize, &Candidate)| {
        let keeps_room =
            left(place).saturating_sub(bytes) >= place.all_bytes / 100 * OWNERS_HOST_KEEPS_PERCENT;
        let share_left = (u128::from(left(place)) << 64) / u128::from(place.all_bytes.max(1));
        (
            is_mirror && place.is_owners_host && keeps_room,
            share_left,
            left(place),
            Reverse(*index),
        )
    };
    best.into_iter().max_by_key(rank).map(|(index, _)| index)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(host: &str, free_bytes: u64, only_votes: bool) -> Candidate {
        Candidate {
            host: host.to_owned(),
            all_bytes: 100,
            free_bytes,
            only_votes,
            ..Candidate::default()
        }
    }

    #[test]
    fn a_part_goes_where_there_is_most_room_on_another_host() {
        let places = [
            place("a", 10, false),
            place("a", 90, false),
            place("b", 50, false),
            place("c", 99, true),
            place("d", 60, false),
        ];
        let choose = |taken: &[&str], role, bytes| {
            let hosts = taken.iter().map(|host| (*host).to_owned()).collect();
            super::choose(
                &places,
                &Taken {
                    hosts,
                    ..Taken::default()
                },
                role,
                bytes,
                false,
            )
        };
        assert_eq!(choose(&[], MemberRole::Mirror, 20), Some(1));
        assert_eq!(choose(&["a"], MemberRole::Mirror, 20), Some(4));
        assert_eq!(choose(&["a", "d"], MemberRole::Mirror, 70), None);
        assert_eq!(choose(&["a", "d"], MemberRole::Witness, 1), Some(3));
        assert_eq!(choose(&["a", "c"], MemberRole::Witness, 1), Some(4));
    }

    #[test]
    fn a_large_unit_and_one_that_is_promised_much_do_not_get_everything() {
        let large = Candidate {
            all_bytes: 1_000,
            ..place("a", 800, false)
        };
        let promised = Candidate {
            promised_bytes: 20,
            ..place("b", 100, false)
        };
        let places = [large, promised, place("c", 90, false)];
        assert_eq!(
            choose(&places, &Taken::default(), MemberRole::Mirror, 10, false),
            Some(2)
        );
    }
}
