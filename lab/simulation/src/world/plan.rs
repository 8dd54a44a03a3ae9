//! The faults of a run and their times: drawn from a seed, stored, and shrunk.

mod chance;

use std::ops::Range;
use std::time::Duration;

use outlive::Level;
use outlive_media::simulated::{Random, Survival};
use outlive_media::{Authority, Persistence};
use serde::{Deserialize, Serialize};

use self::chance::Chance;
use super::actor::{Actor, MEMBERS, UNITS, WRITERS};
use super::adapter::Pinning;

/// Working time of a long run, in microseconds of virtual time. It is enough for many takeovers.
const LONG_WORK_US: u64 = 1_500_000;
/// Shortest working time of a short run, in microseconds of virtual time. Up to
/// [`SHORT_WORK_SPREAD_US`] is added, which is enough for one or two takeovers. Most runs are
/// short, since many starts find more bugs than a few long runs do.
const SHORT_WORK_US: u64 = 100_000;
const SHORT_WORK_SPREAD_US: u64 = 250_000;
/// One run of this many is long.
const LONG_EVERY: u64 = 16;
/// Most faults in the plan of a long run, and of a short run.
const MOST_FAULTS: u64 = 14;
const MOST_FAULTS_OF_SHORT: u64 = 5;
/// One run of this many cuts each member of the pair off from the unit in turn, for longer than the
/// other members wait before a takeover. The old primary continues without noticing, and must not
/// answer any request. Random faults rarely cause this.
const IN_TURN_EVERY: u64 = 8;
const CUT_OFF_US: u64 = 240_000;
const BETWEEN_US: u64 = 20_000;
/// Earliest time of a fault, so that the system has something to lose.
const FIRST_FAULT_US: u64 = 20_000;
/// One run of this many has a slow disk for a while.
const SLOW_DISK_EVERY: u64 = 6;
/// Longest flush of a slow disk. It is several times longer than a backup waits for a silent
/// primary.
const SLOWEST_FLUSH_US: u64 = 300_000;
/// One run of this many has a power failure of the whole site: of the unit's host and of all
/// members of the pair. If only the unit loses power, its members still have the lost data in
/// memory. This would hide writes that were acknowledged too early.
const SITE_EVERY: u64 = 8;
/// In one run of this many, one of several units returns with an older copy of its medium.
const REVERT_EVERY: u64 = 4;
/// Of the runs whose commits are placed on a file, one of this many loses power when the unit must
/// have flushed them all.
const QUIET_CUT_EVERY: u64 = 4;
/// Of the runs whose commits are placed, one of this many loses power again and again.
const MANY_CUTS_EVERY: u64 = 11;
/// Some seeds in each block of this many have a fixed plan. They are neighbours, so that the search
/// for a deliberate bug soon reaches the next one.
const SEED_BLOCK: u64 = 1000;
/// In these, the units pin memory for RDMA.
const PINNED_SEEDS: Range<u64> = 800..900;
/// These have slow snapshots, if their commits are placed.
const SLOW_SNAPSHOT_SEEDS: Range<u64> = 900..950;
/// These have a writer whose tickets arrive late.
const LATE_TICKET_SEEDS: Range<u64> = 950..960;
/// With several units, these lose the only unit that the writers reach.
const LAST_UNIT_SEEDS: Range<u64> = 950..960;
/// A unit flushes placed commits within two seconds.
pub(super) const FLUSHED_WITHIN_US: u64 = 2_100_000;
/// The number for which [`survival`] keeps no word that was only placed.
const NOTHING_SURVIVES: u64 = 0;
/// Shortest working time to which a run is shrunk.
const LEAST_WORK_US: u64 = 50_000;

/// The faults of one run. Any part of a plan is a valid plan, since each fault ends by itself or at
/// the end of the working time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Number of units. With several, the regions have copies on two of them.
    #[serde(default = "one")]
    pub units: u8,
    /// Working time, in microseconds of virtual time. All faults end after it.
    pub work_us: u64,
    /// The faults, sorted by time.
    pub events: Vec<Planned>,
}

/// One fault and its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Planned {
    /// When it begins, in microseconds of virtual time after the pair began to serve.
    pub at_us: u64,
    /// The fault.
    pub fault: Fault,
}

fn one() -> u8 {
    1
}

/// How one of several units ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UnitEnd {
    /// Its process is killed.
    Killed,
    /// Its host loses power. See [`Fault::CutPower`].
    Power(u64),
    /// It starts again with an empty medium, unless it has the only complete copy of a region, or
    /// another unit has lost its medium.
    Medium,
}

/// All possible faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// The unit's process is killed and restarted.
    KillUnit {
        /// Whether the manager is killed too, as with `serve`.
        and_manager: bool,
        /// How long it is down.
        down_us: u64,
    },
    /// One of several units ends and starts again.
    EndUnit {
        /// Its number.
        unit: u8,
        /// What it loses.
        how: UnitEnd,
        /// How long it is down.
        down_us: u64,
    },
    /// The unit's host loses power.
    CutPower {
        /// Which of the words that were only placed survive: one of the adversarial choices, or a
        /// random sample.
        survival: u64,
        /// How long it is down.
        down_us: u64,
    },
    /// The unit's host loses power right after an actor was told that it owns a region, or that a
    /// region was created or deleted.
    CutPowerWhenTold {
        /// See [`CutPower`](Self::CutPower).
        survival: u64,
        /// How long it is down.
        down_us: u64,
    },
    /// The unit's process ends, and restarts with an empty medium.
    LostMedium {
        /// How long it is down.
        down_us: u64,
    },
    /// The unit's process ends, and restarts with its medium as it was when the unit last ended
    /// before.
    OlderMedium {
        /// How long it is down.
        down_us: u64,
    },
    /// The medium of one of several units is copied while the unit runs.
    CopyMedium {
        /// The unit's number.
        unit: u8,
    },
    /// That unit restarts with the copy, unless it has the only complete mirror of a region.
    Revert {
        /// Whether all other processes restart with it, so that none remembers anything.
        site: bool,
        /// How long it is down.
        down_us: u64,
    },
    /// A process is killed and restarted.
    Kill {
        /// Any actor except the unit.
        place: Actor,
        /// How long it is down.
        down_us: u64,
    },
    /// A process is stopped and continued.
    Pause {
        /// Any actor except the unit.
        place: Actor,
        /// For how long.
        for_us: u64,
    },
    /// No data reaches one actor from another.
    Block {
        /// The sender.
        from: Actor,
        /// The receiver.
        to: Actor,
        /// Whether the opposite direction is blocked too.
        both: bool,
        /// For how long.
        for_us: u64,
    },
    /// Data connections break in the middle of an operation.
    LoseLinks {
        /// The affected actor.
        place: Actor,
        /// How many more bytes they carry first.
        after_bytes: u64,
    },
    /// Control connections break. Calls in progress may have arrived or not.
    CutCalls {
        /// The affected actor.
        from: Actor,
        /// The server at the other end.
        to: Actor,
    },
    /// Each flush of the unit's disk is slow.
    SlowDisk {
        /// Length of each flush.
        flush_us: u64,
        /// How long the disk is slow.
        for_us: u64,
    },
    /// From now on, the new connections of an owner reach the first unit late.
    LateTickets {
        /// The affected actor.
        place: Actor,
        /// How long each ticket takes.
        delay_us: u64,
    },
    /// A further writer takes the plain region over, commits at a slow pace, and is killed.
    SteadyWriter {
        /// How long it lives.
        for_us: u64,
    },
    /// A host's wall clock jumps.
    JumpClock {
        /// The affected actor.
        place: Actor,
        /// New offset from the true time.
        offset_ms: i64,
    },
    /// A host's clocks run fast or slow.
    SkewClock {
        /// The affected actor.
        place: Actor,
        /// By how many millionths they run faster, or slower if negative.
        ppm: i64,
    },
}

impl Plan {
    /// The plan that this seed gives.
    pub fn draw(seed: u64) -> Self {
        let (level, medium) = level_and_medium(seed);
        if level == Level::Placed && SLOW_SNAPSHOT_SEEDS.contains(&(seed % SEED_BLOCK)) {
            return Self::slow_snapshots();
        }
        if LATE_TICKET_SEEDS.contains(&(seed % SEED_BLOCK)) {
            return Self::late_tickets();
        }
        let mut chance = Chance(Random::new(seed ^ 0x706c_616e));
        if chance.below(IN_TURN_EVERY) == 0 {
            return Self::cut_off_in_turn();
        }
        if level == Level::Placed && seed % MANY_CUTS_EVERY == MANY_CUTS_EVERY / 2 {
            return Self::many_cuts();
        }
        let mut quiet = Chance(Random::new(seed ^ 0x7175_6965));
        if (level, medium) == (Level::Placed, Persistence::AfterFlush) && quiet.below(QUIET_CUT_EVERY) == 0 {
            return Self::quiet_cut(&mut quiet);
        }
        let (work_us, most_faults) = if chance.below(LONG_EVERY) == 0 {
            (LONG_WORK_US, MOST_FAULTS)
        } else {
            (
                SHORT_WORK_US + chance.below(SHORT_WORK_SPREAD_US),
                MOST_FAULTS_OF_SHORT,
            )
        };
        // Some runs have only one fault, to test its effect alone.
        let count = match chance.below(6) {
            0 => 1,
            1 => 0,
            _ => 1 + chance.below(most_faults),
        };
        let mut events: Vec<_> = (0..count)
            .map(|_| Planned {
                at_us: FIRST_FAULT_US + chance.below(work_us - FIRST_FAULT_US),
                fault: chance.fault(),
            })
            .collect();
        // A random stream of its own, so that the seeds' other faults do not depend on it.
        let mut disk = Chance(Random::new(seed ^ 0x6469_736b));
        if disk.below(SLOW_DISK_EVERY) == 0 {
            events.push(Planned {
                at_us: FIRST_FAULT_US + disk.below(work_us - FIRST_FAULT_US),
                fault: Fault::SlowDisk {
                    flush_us: 1 + disk.below(SLOWEST_FLUSH_US),
                    for_us: disk.while_us(),
                },
            });
        }
        let mut site = Chance(Random::new(seed ^ 0x7369_7465));
        if site.below(SITE_EVERY) == 0 {
            let at_us = FIRST_FAULT_US + site.below(work_us - FIRST_FAULT_US);
            events.extend(site.loses_power(at_us));
        }
        let mut medium = Chance(Random::new(seed ^ 0x6d65_6469));
        events.extend(medium.medium_is_replaced(work_us));
        events.sort_by_key(|planned| planned.at_us);
        Self {
            units: 1,
            work_us,
            events,
        }
    }

    /// The plan that this seed gives to several units. Each run begins with the end of a unit,
    /// since that is what it is about.
    pub fn draw_mirrored(seed: u64) -> Self {
        if LAST_UNIT_SEEDS.contains(&(seed % SEED_BLOCK)) {
            return Self::last_unit_in_turn();
        }
        let mut older = Chance(Random::new(seed ^ 0x6f6c_6465));
        if older.below(REVERT_EVERY) == 0 {
            return Self::revert(&mut older);
        }
        let mut chance = Chance(Random::new(seed ^ 0x6d69_7272));
        let work_us = if chance.below(LONG_EVERY) == 0 {
            LONG_WORK_US
        } else {
            SHORT_WORK_US + chance.below(2 * SHORT_WORK_SPREAD_US)
        };
        let count = 1 + chance.below(MOST_FAULTS_OF_SHORT);
        let mut events: Vec<_> = (0..count)
            .map(|number| Planned {
                at_us: FIRST_FAULT_US + chance.below(work_us - FIRST_FAULT_US),
                fault: match chance.below(5) {
                    0 | 1 => chance.fault_beside_units(),
                    _ if number > 0 => chance.fault_beside_units(),
                    _ => chance.end_of_unit(),
                },
            })
            .collect();
        if chance.below(2) == 0 {
            let at_us = FIRST_FAULT_US + chance.below(work_us - FIRST_FAULT_US);
            let fault = chance.end_of_unit();
            events.push(Planned { at_us, fault });
        }
        events.sort_by_key(|planned| planned.at_us);
        Self {
            units: UNITS,
            work_us,
            events,
        }
    }

    /// The writers reach only one unit for a moment, and then end with it. Their successors must
    /// find every commit on the other mirror.
    fn last_unit_in_turn() -> Self {
        const TURN_US: u64 = 400_000;
        const TURNS: u8 = 2 * UNITS;
        let writers = || (0..WRITERS).map(Actor::Writer);
        let mut events = Vec::new();
        for turn in 0..TURNS {
            let (at_us, unit) = (TURN_US * u64::from(turn), turn % UNITS);
            for from in writers() {
                for to in (0..UNITS).filter(|other| *other != unit).map(Actor::Unit) {
                    let fault = Fault::Block {
                        from,
                        to,
                        both: false,
                        for_us: 2 * BETWEEN_US,
                    };
                    events.push(Planned { at_us, fault });
                }
            }
            let kills = writers().map(|place| Fault::Kill {
                place,
                down_us: BETWEEN_US,
            });
            let end = Fault::EndUnit {
                unit,
                how: UnitEnd::Killed,
                down_us: CUT_OFF_US,
            };
            let at_us = at_us + BETWEEN_US;
            events.extend(kills.chain([end]).map(|fault| Planned { at_us, fault }));
        }
        Self {
            units: UNITS,
            work_us: TURN_US * u64::from(TURNS),
            events,
        }
    }

    /// The other two units stay reachable, since an older medium counts as a fault of its own.
    fn revert(chance: &mut Chance) -> Self {
        let copied_us = FIRST_FAULT_US + chance.below(SHORT_WORK_SPREAD_US);
        let reverted_us = copied_us + 1 + chance.while_us();
        let work_us = reverted_us + SHORT_WORK_US + chance.below(SHORT_WORK_SPREAD_US);
        let (site, place) = (chance.below(3) > 0, chance.user());
        let mut events = [
            (
                copied_us,
                Fault::CopyMedium {
                    unit: chance.number(UNITS),
                },
            ),
            (
                reverted_us,
                Fault::Revert {
                    site,
                    down_us: chance.while_us(),
                },
            ),
            (
                chance.below(work_us),
                Fault::Kill {
                    place,
                    down_us: chance.while_us(),
                },
            ),
        ];
        events.sort_by_key(|(at_us, _)| *at_us);
        Self {
            units: UNITS,
            work_us,
            events: events.map(|(at_us, fault)| Planned { at_us, fault }).into(),
        }
    }

    /// The writers end with each power cut, so that none of them saves its state again.
    fn many_cuts() -> Self {
        const APART_US: u64 = 200_000;
        const CUTS: u64 = 6;
        let cut = |at_us| {
            let kill = |writer| Planned {
                at_us,
                fault: Fault::Kill {
                    place: Actor::Writer(writer),
                    down_us: 2000,
                },
            };
            let fault = Fault::CutPower {
                survival: 0,
                down_us: 1,
            };
            [
                kill(0),
                kill(1),
                Planned {
                    at_us: at_us + 1,
                    fault,
                },
            ]
        };
        Self {
            units: 1,
            work_us: CUTS * APART_US + APART_US / 2,
            events: (1..=CUTS).flat_map(|number| cut(number * APART_US)).collect(),
        }
    }

    /// All users end, so that only the unit can flush what they have placed. A steady writer makes
    /// the last commits, because the others flush the whole medium every few milliseconds: with
    /// each snapshot, takeover, change of the catalog and commit of the pair.
    fn quiet_cut(chance: &mut Chance) -> Self {
        const STEADY_US: u64 = 150_000;
        let at_us = SHORT_WORK_US + chance.below(SHORT_WORK_SPREAD_US);
        let down_us = STEADY_US + FLUSHED_WITHIN_US + BETWEEN_US;
        let kills = Actor::users().map(|place| Fault::Kill { place, down_us });
        let faults = kills.chain([Fault::SteadyWriter { for_us: STEADY_US }]);
        let cut = Planned {
            at_us: at_us + STEADY_US + FLUSHED_WITHIN_US,
            fault: Fault::CutPower {
                survival: NOTHING_SURVIVES,
                down_us: 1,
            },
        };
        Self {
            units: 1,
            work_us: at_us + down_us,
            events: faults
                .map(|fault| Planned { at_us, fault })
                .chain([cut])
                .collect(),
        }
    }

    /// Placed commits do not wait for a slow disk, but snapshots do. So readers and new owners
    /// often meet an unfinished snapshot.
    fn slow_snapshots() -> Self {
        Self::throughout(Fault::SlowDisk {
            flush_us: 30_000,
            for_us: LONG_WORK_US,
        })
    }

    /// The other writer has time to take over between the grant of a ticket and its use.
    fn late_tickets() -> Self {
        Self::throughout(Fault::LateTickets {
            place: Actor::Writer(0),
            delay_us: CUT_OFF_US,
        })
    }

    fn throughout(fault: Fault) -> Self {
        Self {
            units: 1,
            work_us: LONG_WORK_US,
            events: vec![Planned { at_us: 0, fault }],
        }
    }

    fn cut_off_in_turn() -> Self {
        let turn_us = CUT_OFF_US + BETWEEN_US;
        let cut_off = |member| Planned {
            at_us: FIRST_FAULT_US + turn_us * u64::from(member),
            fault: Fault::Block {
                from: Actor::Member(member),
                to: Actor::Unit(0),
                both: false,
                for_us: CUT_OFF_US,
            },
        };
        Self {
            units: 1,
            work_us: FIRST_FAULT_US + turn_us * u64::from(MEMBERS),
            events: (0..MEMBERS).map(cut_off).collect(),
        }
    }

    /// The plan with only the selected events.
    pub fn keep(&self, kept: &[bool]) -> Self {
        let kept = self.events.iter().zip(kept).filter(|(_, kept)| **kept);
        Self {
            units: self.units,
            work_us: self.work_us,
            events: kept.map(|(event, _)| event.clone()).collect(),
        }
    }

    /// The plan with a shorter working time, if possible.
    pub fn shorter(&self) -> Option<Self> {
        let work_us = self.work_us * 3 / 4;
        let last_us = self.events.last().map_or(0, |last| last.at_us);
        (work_us >= LEAST_WORK_US.max(last_us)).then(|| Self {
            units: self.units,
            work_us,
            events: self.events.clone(),
        })
    }
}

/// The level of the plain region, and the kind of all media, in the run with this seed.
pub(super) fn level_and_medium(seed: u64) -> (Level, Persistence) {
    let mut chance = Random::new(seed);
    let level = match chance.below(4) {
        0 => Level::Placed,
        _ => Level::Persistent,
    };
    match chance.below(2) {
        0 => (level, Persistence::AfterFlush),
        _ => (level, Persistence::AfterWriteBack(Authority::Platform)),
    }
}

/// How a unit pins memory in the run with this seed. In a third of these runs, the budget is drawn
/// so low that regions compete for it.
pub(super) fn pinning(seed: u64) -> Option<Pinning> {
    PINNED_SEEDS.contains(&(seed % SEED_BLOCK)).then(|| Pinning {
        budget_bytes: match seed % 3 {
            0 => (128 << 10) << Random::new(seed).below(4),
            _ => 8 << 20,
        },
        is_mixed: !seed.is_multiple_of(2),
        writes: Default::default(),
    })
}

/// The words that survive a loss of power, as this random number selects them.
pub(super) fn survival(number: u64) -> Survival {
    let adversarial = Survival::ADVERSARIAL;
    let choice = usize::try_from(number % 24).expect("small");
    adversarial
        .get(choice)
        .copied()
        .unwrap_or(Survival::Sampled(number))
}

pub(super) fn micros(us: u64) -> Duration {
    Duration::from_micros(us)
}
