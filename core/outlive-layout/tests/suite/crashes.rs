//! Random histories of appends, saves, clears, crashes and takeovers. Every acknowledged set must
//! be found, in order, and no torn, stale or void set may be served.

use crate::region::primary::{Primary, SAVE_PHASES, apply, state_of};
use crate::region::{REGION, Region};
use outlive_layout::{Cursor, Fresh, Geometry, Reader, Start, WriteError};
use proptest::prelude::*;

#[derive(Clone, Debug)]
enum Step {
    Append(usize),
    Clear,
    Save,
    Beat,
    Land(u64),
    Commit,
    Follow,
    /// The primary is killed, possibly during a save, and a successor takes over.
    Kill {
        save: Option<u8>,
        seed: u64,
    },
    /// Like a kill, and the unit loses power, too.
    PowerCut {
        save: Option<u8>,
        seed: u64,
    },
    /// The successor is killed while its takeover set is in flight.
    KillTwice {
        seed: u64,
    },
    /// The region is expanded. The power may fail at one of its two control blocks.
    Expand {
        ring_words: u64,
        cut: Option<(usize, u64)>,
    },
    /// The follower takes over at its cursor.
    FollowerTakesOver {
        stands_by: bool,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let save = prop::option::of(0..SAVE_PHASES);
    prop_oneof![
        12 => (0usize..3000).prop_map(Step::Append),
        4 => (0usize..40).prop_map(Step::Append),
        1 => Just(Step::Clear),
        1 => (0..100_u64, prop::option::of((0..2_usize, any::<u64>()))).prop_map(|(ring_words, cut)| Step::Expand { ring_words, cut }),
        2 => Just(Step::Save),
        2 => Just(Step::Beat),
        3 => any::<u64>().prop_map(Step::Land),
        5 => Just(Step::Commit),
        6 => Just(Step::Follow),
        2 => (save.clone(), any::<u64>()).prop_map(|(save, seed)| Step::Kill { save, seed }),
        2 => (save, any::<u64>()).prop_map(|(save, seed)| Step::PowerCut { save, seed }),
        1 => any::<u64>().prop_map(|seed| Step::KillTwice { seed }),
        2 => any::<bool>().prop_map(|stands_by| Step::FollowerTakesOver { stands_by }),
    ]
}

/// A backup that applies every set that it reads.
struct Follower {
    reader: Reader,
    cursor: Cursor,
    items: Vec<u32>,
    /// The unit's incarnation at the last complete read. In a later incarnation some of that data
    /// may be lost.
    incarnation: u64,
}

impl Follower {
    fn start(region: &mut Region) -> Self {
        let length = region.placed.len() as u64;
        let reader = Reader::open(region, REGION, length).expect("formatted");
        let mut follower = Self {
            reader,
            cursor: Cursor::beginning(),
            items: Vec::new(),
            incarnation: 0,
        };
        follower.reload(region);
        follower
    }

    fn reload(&mut self, region: &mut Region) {
        let reading = self
            .reader
            .read(region, &Default::default())
            .expect("not damaged");
        self.items = state_of(reading.snapshot.as_ref(), &reading.updates);
        self.cursor = reading.cursor;
        self.incarnation = region.incarnation;
    }

    fn follow(&mut self, region: &mut Region) {
        match self.reader.follow(region, &mut self.cursor).expect("not damaged") {
            Fresh::Sets { sets, more } => {
                apply(&mut self.items, &sets);
                if more {
                    self.follow(region);
                }
            }
            Fresh::Overrun { from, to } => {
                assert!(from < to, "overrun from {from} to {to}");
                self.reload(region);
            }
            Fresh::Diverged { .. } => self.reload(region),
        }
    }
}

fn run(geometry: &Geometry, steps: &[Step]) {
    let mut primary = Primary::create(geometry);
    let mut follower = Follower::start(&mut primary.region);
    for step in steps {
        match step {
            Step::Append(length) => match primary.append(*length) {
                Ok(_) => {}
                Err(WriteError::JournalFull {
                    used,
                    capacity,
                    needed,
                }) => {
                    assert!(used + needed > capacity);
                    let found = primary.read();
                    primary.assert_allowed(&state_of(found.snapshot.as_ref(), &found.updates));
                    save(&mut primary);
                    primary.append(*length).expect("a save makes room");
                }
                Err(error) => panic!("{error}"),
            },
            Step::Clear => clear(&mut primary),
            Step::Save => save(&mut primary),
            Step::Beat => primary.beat(),
            Step::Land(seed) => primary.region.land_some(*seed),
            Step::Commit => primary.commit(),
            Step::Follow => follow(&mut primary, &mut follower),
            Step::Kill { save, seed } => {
                stop_in_save(&mut primary, *save, *seed);
                primary.region.land_some(*seed);
                primary.taken_over(Start::Everything);
            }
            Step::PowerCut { save, seed } => {
                stop_in_save(&mut primary, *save, *seed);
                primary.region.land_some(*seed);
                primary.region.lose_power(seed.rotate_left(7));
                primary.taken_over(Start::Everything);
            }
            Step::Expand { ring_words, cut } => {
                primary.expand(8 * ring_words, cut.map(|(copy, _)| copy));
                follower.reader.grown(primary.region.placed.len() as u64);
                if let Some((_, seed)) = cut {
                    primary.region.land_some(*seed);
                    primary.region.lose_power(seed.rotate_left(7));
                    primary.taken_over(Start::Everything);
                }
            }
            Step::KillTwice { seed } => {
                primary.taken_over(Start::Everything);
                primary.region.land_some(*seed);
                primary.region.lose_power(*seed);
                primary.taken_over(Start::Everything);
            }
            Step::FollowerTakesOver { stands_by } => take_over_by(&mut primary, &mut follower, *stands_by),
        }
    }
    primary.commit();
    let found = primary.read();
    assert_eq!(state_of(found.snapshot.as_ref(), &found.updates), primary.items);
    follow(&mut primary, &mut follower);
    assert_eq!(follower.items, primary.items);
}

fn clear(primary: &mut Primary) {
    if primary.clear().is_err() {
        save(primary);
        primary.clear().expect("a save makes room");
    }
}

fn save(primary: &mut Primary) {
    primary.save(SAVE_PHASES, &mut |primary| {
        let _ = primary.append(100);
    });
}

fn stop_in_save(primary: &mut Primary, phases: Option<u8>, seed: u64) {
    if let Some(phases) = phases {
        primary.save(phases, &mut |primary| {
            let _ = primary.append(10);
            primary.region.land_some(seed);
        });
    }
}

/// After following, the follower must have the same state as a reader of everything. There is one
/// exception: it may keep sets that a power cut took until the next generation's first writes have
/// landed, because it cannot know of the loss before.
fn follow(primary: &mut Primary, follower: &mut Follower) {
    let before = follower.items.clone();
    follower.follow(&mut primary.region);
    let reading = primary.read();
    let all = state_of(reading.snapshot.as_ref(), &reading.updates);
    primary.assert_allowed(&all);
    let may_not_know = follower.incarnation != primary.region.incarnation && primary.region.is_busy();
    if !(may_not_know && follower.items == before) {
        assert_eq!(follower.items, all);
    }
}

/// The follower takes over at its cursor, or reads everything if the unit may have lost sets before
/// the cursor.
fn take_over_by(primary: &mut Primary, follower: &mut Follower, stands_by: bool) {
    follower.follow(&mut primary.region);
    primary.region.fence();
    let restarted = follower.incarnation != primary.region.incarnation;
    let start = if restarted {
        Start::Again(&follower.cursor)
    } else {
        Start::Cursor(&follower.cursor)
    };
    let recovery = if stands_by {
        primary.succeeded(start)
    } else {
        primary.taken_over(start)
    };
    if restarted || recovery.overrun.is_some() {
        follower.items = state_of(recovery.snapshot.as_ref(), &recovery.updates);
    } else {
        if recovery.cleared.is_some() {
            follower.items.clear();
        }
        apply(&mut follower.items, &recovery.updates);
    }
    primary.assert_allowed(&follower.items);
    primary.continue_from(follower.items.clone());
    follower.cursor = recovery.cursor;
    follower.incarnation = primary.region.incarnation;
}

proptest! {
    #[test]
    fn every_acknowledged_set_survives(steps in prop::collection::vec(step(), 1..80), slots in 2u32..4) {
        let slot_bytes = u64::from(slots) * (4096 + 8192);
        let geometry = Geometry::new(3 * 4096 + slot_bytes + 16 * 1024 + 8, slots, 8192).expect("fits");
        run(&geometry, &steps);
    }
}

#[test]
fn hundreds_of_laps() {
    let geometry = Geometry::new(64 * 1024, 2, 8192).expect("fits");
    let steps: Vec<_> = (0..1500)
        .map(|n| match n % 13 {
            12 => Step::Clear,
            3 | 7 => Step::Follow,
            5 => Step::Commit,
            _ => Step::Append(n * 37 % 2900),
        })
        .chain([Step::Kill { save: None, seed: 5 }, Step::Append(1)])
        .collect();
    run(&geometry, &steps);
}

/// A takeover set in flight completes the torn set that it overwrites, exactly when the follower
/// looks.
#[test]
fn a_takeover_that_was_whole_for_a_moment() {
    let geometry = Geometry::new(3 * 4096 + 2 * (4096 + 8192) + 16 * 1024 + 8, 2, 8192).expect("fits");
    let steps = [
        Step::Land(8_420_822_457_919_631_234),
        Step::FollowerTakesOver { stands_by: false },
        Step::Land(15_703_570_653_666_047_500),
        Step::PowerCut {
            save: Some(4),
            seed: 3_782_687_540_741_450_753,
        },
        Step::Append(0),
        Step::Append(0),
        Step::Append(0),
        Step::Append(0),
        Step::PowerCut {
            save: Some(4),
            seed: 8_859_964_054_706_364_999,
        },
        Step::Commit,
        Step::Append(2501),
        Step::Append(29),
        Step::Append(549),
        Step::Land(5_250_972_817_158_532_586),
        Step::Save,
        Step::KillTwice {
            seed: 15_031_145_850_796_695_550,
        },
        Step::Kill {
            save: Some(0),
            seed: 16_209_418_771_126_702_922,
        },
        Step::Land(16_681_867_327_605_670_114),
        Step::Follow,
        Step::Append(0),
    ];
    run(&geometry, &steps);
}

/// The follower has read a set that a power cut then takes. It looks again before any write of the
/// next generation lands.
#[test]
fn a_set_that_only_the_follower_still_has() {
    let geometry = Geometry::new(3 * 4096 + 2 * (4096 + 8192) + 16 * 1024 + 8, 2, 8192).expect("fits");
    let begin = [
        Step::Append(0),
        Step::Kill {
            save: Some(4),
            seed: 7_754_468_441_270_036_178,
        },
        Step::Follow,
        Step::PowerCut { save: None, seed: 87 },
    ];
    for end in [Step::Follow, Step::FollowerTakesOver { stands_by: true }] {
        let steps: Vec<_> = begin.iter().cloned().chain([end, Step::Append(0)]).collect();
        run(&geometry, &steps);
    }
}
