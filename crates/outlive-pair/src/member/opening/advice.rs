//! Tells an operator why a member does not accept the region that it has found, and what to do.

use outlive::membership::MemberOrders;

use super::Core;
use crate::Service;
use crate::machine::{Event, Found, Missing, Place};

impl<S: Service> Core<S> {
    pub(super) fn backup_is_ahead(&self, orders: &MemberOrders) -> Event {
        let why = format!(
            "the unit has lost sets of the pair's region: this member, which was the backup, has read those up to {}; \
             the last primary may have acknowledged more",
            self.standing.place.sequence
        );
        self.missing(Found::Older, why, orders)
    }

    pub(super) fn forked(&self, orders: &MemberOrders) -> Event {
        let Place { generation, sequence } = self.standing.place;
        let parting = outlive::status::Condition::Forked.words();
        let why = format!(
            "{parting}: this member has acknowledged sets up to {sequence} of generation {generation}, and \
             the region went on without the last of them"
        );
        self.missing(Found::Parted, why, orders)
    }

    pub(super) fn lacks(&self, mine: Place, last: Place, orders: &MemberOrders) -> Event {
        let why = format!(
            "the unit has lost sets of the pair's region: it has those up to {} of generation {}, and this member's state \
             goes up to {} of generation {}",
            last.sequence, last.generation, mine.sequence, mine.generation
        );
        self.missing(Found::Older, why, orders)
    }

    pub(super) fn nothing_found(&mut self) -> Event {
        self.standing.found = None;
        let orders = self.orders();
        let why = match self.expected() {
            Some(expected) => format!(
                "its region {expected}{} is gone: unit {} has no region of that name, or this identity has lost its right to it",
                self.of_unit(),
                or_unknown(&orders.unit)
            ),
            None => match &orders.newest {
                Some((_, address)) => format!("the pair's region is gone, and {address} has its state"),
                None => format!("no such region: {}", self.config.pair),
            },
        };
        self.missing(Found::Nothing, why, &orders)
    }

    pub(super) fn missing(&self, found: Found, why: String, orders: &MemberOrders) -> Event {
        let is_expected = self.expected().is_some();
        let remembered = || self.belonging.as_ref().is_some_and(|known| known.volatile);
        let is_volatile = match self.standing.region {
            Some(_) => self.standing.is_volatile,
            None => remembered(),
        };
        let what_to_do = match (is_expected, self.node.holds()) {
            _ if found == Found::Parted => {
                "; to keep the region's requests, end this member; to keep this member's instead, end only the members that serve or follow, and then use the command `rehome`"
            }
            (_, None) if found == Found::Older && self.others(orders).are_newer => {
                "; the member with the newer state goes first: `outlive status` says what it waits for"
            }
            (false, _) => "",
            (true, Some(_)) if matches!(found, Found::Another { is_empty: false, .. }) => {
                "; it has data: if it was restored, this member's state may be newer, which the command `rehome` keeps and a restart with --discard-state gives up; otherwise start the unit with its former medium"
            }
            (true, None) if matches!(found, Found::Another { is_empty: false, .. }) => {
                "; it has data: if it was restored, start this member again with --discard-state, and otherwise the unit with its former medium"
            }
            (true, Some(_)) => {
                "; start that unit with its medium, or have this member write its state to what is there: outlive rehome"
            }
            (true, None) => {
                "; start that unit with its medium, or start this member with --discard-state to go on with what is there"
            }
        };
        Event::Missing(Missing {
            why: format!("{why}{what_to_do}"),
            found,
            others: self.others(orders),
            is_volatile,
            is_expected,
            can_make: self.config.region.is_some(),
        })
    }

    pub(super) fn of_unit(&self) -> String {
        let unit = self.belonging.as_ref().map(|known| known.unit.as_str());
        unit.filter(|unit| !unit.is_empty())
            .map(|unit| format!(" of unit {unit}"))
            .unwrap_or_default()
    }
}

pub(super) fn or_unknown(unit: &str) -> &str {
    if unit.is_empty() { "(unknown)" } else { unit }
}
