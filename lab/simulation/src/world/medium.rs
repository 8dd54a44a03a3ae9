//! Units that restart without their medium, or with an older copy of it.
//!
//! The pair's state is then only in the memory of its members. As long as one member has the whole
//! state, nothing may be lost. After a medium was lost, the pair must not serve before an operator
//! allows it. The plain region and the catalog are only on the medium, so they may be as old as the
//! medium is. Their users are killed with the unit and start again.
//!
//! One of several units may lose its medium or go back to a copy, and nothing at all may be lost.

use std::time::Duration;

use super::actor::Actor;
use super::client::Clients;
use super::copies;
use super::judge::{Judge, violation};
use super::ledger::Ledger;
use super::pair::connect;
use super::region_churn::RegionChurn;
use super::script::World;
use super::unit::{Left, UnitHost};
use crate::machine;

/// How long to wait for an answer, which proves that a member has the whole state.
const ANSWERED_WITHIN: Duration = Duration::from_millis(150);
/// A pair that refuses requests gets help from an operator after this time.
const OPERATOR_COMES_AFTER: Duration = Duration::from_millis(1500);
const REHOMED_WITHIN: Duration = Duration::from_secs(10);

/// A medium while its unit was not running, and what the checks knew at that time.
#[derive(Default)]
pub(super) struct Copy {
    unit: Left,
    ledger: Ledger,
    made: RegionChurn,
    judge: Judge,
}

/// Replacements of the unit's medium in this run.
#[derive(Default)]
pub(super) struct Fates {
    /// The latest copy. Only made if the plan needs one.
    copy: Option<Copy>,
    /// The same for one of several units, with its number.
    copy_of_member: Option<(u8, Left)>,
    /// When the unit's medium was last replaced by an empty or older one.
    replaced: Option<Duration>,
    pub(super) lost: u64,
    pub(super) older: u64,
    pub(super) rehomed: u64,
}

impl World {
    /// Copies the medium. The unit must not be running.
    pub(super) fn copy_medium(&mut self) {
        self.fates.copy = Some(Copy {
            unit: self.units[0].left(),
            ledger: self.plain.ledger.copy(),
            made: self.plain.made.copy(),
            judge: self.networks.judge.copy(),
        });
    }

    /// Ends the unit and replaces its medium with an empty one.
    pub(super) fn lose_medium(&mut self) {
        if self.replace_medium(&Copy::default()) {
            self.fates.lost += 1;
        }
    }

    /// Gives one of several units an empty medium, if the regions promise to survive that.
    pub(super) fn lose_medium_of(&mut self, number: usize) {
        if self.fates.lost > 0 || !copies::can_do_without(&self.units, number) {
            machine::trace(|| format!("unit {number} keeps its medium: no other one can stand in"));
            return;
        }
        self.units[number].replace(&Left::default());
        self.fates.lost += 1;
    }

    /// Copies the medium of one of several units, as a snapshot of a running machine does.
    pub(super) fn copy_medium_of(&mut self, number: u8) {
        self.fates.copy_of_member = Some((number, self.units[usize::from(number)].left()));
    }

    /// Ends that unit and gives it the copy. With `site`, everything restarts immediately.
    pub(super) fn revert(&mut self, site: bool) {
        let Some((number, copy)) = self.fates.copy_of_member.take() else {
            return;
        };
        if site {
            Actor::users()
                .chain([Actor::Manager])
                .for_each(|place| self.kill(place));
            self.units.iter_mut().for_each(|unit| unit.kill(None));
        }
        let index = usize::from(number);
        self.units[index].kill(None);
        if copies::can_do_without(&self.units, index) {
            self.units[index].replace(&copy);
            self.networks.judge.forget_incarnation(number);
            self.fates.older += 1;
        }
        if site {
            self.units.iter_mut().for_each(UnitHost::start);
            self.start(Actor::Manager);
            self.await_all_units();
            Actor::users().for_each(|place| self.start(place));
        }
    }

    fn await_all_units(&self) {
        let session = connect(&self.networks, Actor::Clients);
        let are_reached =
            |pair: outlive::status::RegionView| pair.members.iter().all(|member| member.reachable);
        while !session.describe("pair").is_ok_and(are_reached) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Ends the unit and replaces its medium with the copy, if there is one.
    pub(super) fn return_older_medium(&mut self) {
        let Some(copy) = self.fates.copy.take() else {
            return;
        };
        if self.replace_medium(&copy) {
            self.fates.older += 1;
        }
    }

    /// Replaces the medium, unless the pair does not answer: then perhaps no member has the whole
    /// state in memory. Returns whether the medium was replaced.
    fn replace_medium(&mut self, copy: &Copy) -> bool {
        let (now, deadline) = (machine::now(), machine::now() + ANSWERED_WITHIN);
        while !self.clients.have_answer_since(now) {
            if machine::now() > deadline {
                machine::trace(|| "the medium stays: the pair serves no client".to_owned());
                return false;
            }
            std::thread::sleep(Duration::from_micros(100));
        }
        self.units[0].kill(None);
        for place in Actor::users().filter(|place| !matches!(place, Actor::Member(_))) {
            self.kill(place);
        }
        self.units[0].replace(&copy.unit);
        self.plain.ledger.return_to(&copy.ledger);
        self.plain.made.return_to(&copy.made);
        self.networks.judge.return_to(&copy.judge);
        self.fates.replaced = Some(machine::now());
        for place in Actor::users().filter(|place| !matches!(place, Actor::Member(_))) {
            self.start(place);
        }
        true
    }

    /// Whether the pair's state is only in the memory of its members. They must not be killed then,
    /// since the state would rightly be lost.
    pub(super) fn is_pair_homeless(&self) -> bool {
        let replaced = self.fates.replaced;
        replaced.is_some_and(|replaced| !self.clients.have_answer_since(replaced))
    }

    /// Acts as the operator: if the pair waits for one, has it write its state to the unit's
    /// current medium.
    pub(super) fn rehome_if_needed(&mut self, rested: Duration, clients: &Clients) {
        if machine::now() < rested + OPERATOR_COMES_AFTER || !self.pair.is_holding() {
            return;
        }
        if let Some(replaced) = self.fates.replaced
            && clients.have_answer_since(replaced)
            && self.fates.rehomed == 0
            && self.fates.lost > 0
        {
            violation(
                "pair-moved-unasked",
                "the unit lost its medium, and the pair served before an operator said so",
            );
        }
        match connect(&self.networks, Actor::Clients).rehome("pair", REHOMED_WITHIN) {
            Ok(done) => {
                machine::trace(|| format!("rehomed: {done:?}"));
                self.fates.rehomed += 1;
            }
            Err(error) => machine::trace(|| format!("cannot rehome: {error}")),
        }
    }
}
