//! A model of owners and restores, in which a state is simply the set of all its commits.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::RegionId;

const REGION: RegionId = RegionId([7; 16]);

#[derive(Clone, Default)]
struct Medium {
    records: Vec<u8>,
    generation: u64,
    end: (u64, u64),
    commits: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// An owner opens the region, and makes so many commits.
    Own(u8),
    /// The same for one that holds an earlier state, and writes it back if the region lacks it.
    WriteBack(usize, u8),
    /// An owner dies between its record and its takeover set.
    DieEarly,
    Restore(usize),
    /// An owner of an earlier release commits, or one whose record is lost with the power.
    OwnWithoutRecord,
    Damage(usize),
}

#[derive(Default)]
struct World {
    medium: Medium,
    /// Every state that the medium has had, and the lineage that a reader saw in it.
    past: Vec<(Medium, Lineage)>,
}

impl Medium {
    fn records(&self) -> Records {
        Records::decode(REGION, &self.records)
    }

    fn lineage(&self) -> Lineage {
        self.records().lineage(self.end)
    }
}

impl World {
    fn after(steps: &[Step]) -> Self {
        let mut world = Self::default();
        world.medium.records = vec![0; RECORDS.count()];
        world.remember();
        steps.iter().for_each(|step| world.take(*step));
        world
    }

    fn remember(&mut self) {
        self.past.push((self.medium.clone(), self.medium.lineage()));
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Own(commits) => {
                self.record(None);
                self.write(commits, &BTreeSet::new());
            }
            Step::WriteBack(at, commits) => {
                let (held, lineage) = self.past[at % self.past.len()].clone();
                if self.medium.lineage().relate(&lineage).is_missing() {
                    self.medium.generation = self.medium.generation.max(held.generation);
                    self.record(Some(&lineage));
                    self.write(commits, &held.commits);
                }
            }
            Step::DieEarly => self.record(None),
            Step::Restore(at) => self.medium = self.past[at % self.past.len()].0.clone(),
            Step::OwnWithoutRecord => {
                self.medium.generation += 1;
                self.write(1, &BTreeSet::new());
            }
            Step::Damage(at) => self.medium.records[at % 2 * RECORDS.count() / 2 + at % 61] ^= 1,
        }
    }

    fn record(&mut self, held: Option<&Lineage>) {
        let medium = &mut self.medium;
        medium.generation += 1;
        let epoch = Epoch::new(self.past.len() as u64, medium.generation, medium.end.1 + 1);
        let record = medium.records().next(medium.end, epoch, true);
        let (offset, bytes) = held.into_iter().fold(record, Record::writing_back).write(REGION);
        medium.records[(RECORDS.start..offset).count()..][..bytes.len()].copy_from_slice(&bytes);
        self.remember();
    }

    fn write(&mut self, commits: u8, held: &BTreeSet<u64>) {
        self.medium.end = (self.medium.generation, self.medium.end.1 + 1);
        self.remember();
        for _ in 0..commits {
            self.medium.end.1 += 1;
            self.medium.commits.extend(held);
            self.medium.commits.insert(self.past.len() as u64);
            self.remember();
        }
    }

    /// For any two states: what the lineages say, and what is true.
    fn verdicts(&self) -> impl Iterator<Item = (Relation, Relation)> {
        self.past.iter().flat_map(|(region, of_region)| {
            self.past.iter().map(move |(held, of_held)| {
                let truth = match (
                    held.commits.is_subset(&region.commits),
                    held.commits.is_superset(&region.commits),
                ) {
                    (true, _) => Relation::Contained,
                    (false, true) => Relation::Lost,
                    (false, false) => Relation::Forked,
                };
                (of_region.relate(of_held), truth)
            })
        })
    }
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..3u8).prop_map(Step::Own),
        2 => (any::<usize>(), 0..3u8).prop_map(|(at, commits)| Step::WriteBack(at, commits)),
        1 => Just(Step::DieEarly),
        2 => any::<usize>().prop_map(Step::Restore),
    ]
}

fn step_or_fault() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => step(),
        1 => Just(Step::OwnWithoutRecord),
        1 => any::<usize>().prop_map(Step::Damage),
    ]
}

proptest! {
    #[test]
    fn lineages_say_exactly_how_any_two_states_relate(steps in prop::collection::vec(step(), 0..MAX_EPOCHS)) {
        for (said, truth) in World::after(&steps).verdicts() {
            prop_assert_eq!(said, truth);
        }
    }

    /// A state that has forgotten the region's last epoch cannot rule a fork out.
    #[test]
    fn missing_records_never_make_an_answer_wrong(steps in prop::collection::vec(step_or_fault(), 0..80)) {
        for (said, truth) in World::after(&steps).verdicts() {
            let is_cautious = said == Relation::Unknown || (said, truth) == (Relation::Forked, Relation::Lost);
            prop_assert!(said == truth || is_cautious, "{said:?} in place of {truth:?}");
        }
    }
}

#[test]
fn only_owners_that_write_make_a_region_forget() {
    let mut world = World::after(&[Step::Own(1)]);
    let held = world.medium.lineage();
    (0..3 * MAX_EPOCHS).for_each(|_| world.take(Step::Own(0)));
    assert_eq!(world.medium.lineage(), held);
    (1..MAX_EPOCHS).for_each(|_| world.take(Step::Own(1)));
    assert_eq!(world.medium.lineage().relate(&held), Relation::Contained);
    world.take(Step::Own(1));
    assert_eq!(world.medium.lineage().relate(&held), Relation::Unknown);
}
