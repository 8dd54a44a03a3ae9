//! Concurrent writers on a medium with a redo log, each in its own part, with power losses and
//! kills at random times.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;

use outlive_media::redo::{self, Settling, with_log};
use outlive_media::simulated::{Image, Random, SimulatedMedia, Survival};
use outlive_media::{Medium, Stored};

const PARTS: usize = 4;
/// Longer than the longest note, and than the longest range that is logged.
const PART_BYTES: usize = 160 << 10;
const LEN: u64 = (PARTS * PART_BYTES) as u64;
const LENGTHS: [usize; 8] = [8, 8, 24, 200, 4096, 4096, 20_000, 100_000];
/// Most stores in one part.
const STORES: usize = 5000;
const CUTS: u64 = 30;

/// The history of one writer. Each store has its own value.
#[derive(Clone, Default)]
struct History {
    stores: Vec<Range<usize>>,
    /// Number of acknowledged stores.
    placed: usize,
    /// Persisted ranges, each with the number of stores that were acknowledged before.
    persistent: Vec<(Range<usize>, usize)>,
}

fn value(store: usize) -> u8 {
    u8::try_from(store % 251 + 1).unwrap()
}

fn lock(history: &Mutex<History>) -> MutexGuard<'_, History> {
    history.lock().unwrap_or_else(PoisonError::into_inner)
}

impl History {
    /// For each byte, the oldest store that may be left, counted from 1.
    fn least(&self, is_kill: bool) -> Vec<usize> {
        let mut promised = vec![if is_kill { self.placed } else { 0 }; PART_BYTES];
        if !is_kill {
            for (range, stores) in &self.persistent {
                promised[range.clone()]
                    .iter_mut()
                    .for_each(|byte| *byte = (*byte).max(*stores));
            }
        }
        let mut least = vec![0; PART_BYTES];
        for (number, store) in self.stores.iter().enumerate() {
            for at in store.clone().filter(|at| number < promised[*at]) {
                least[at] = number + 1;
            }
        }
        least
    }
}

fn write(medium: &Medium, part: usize, seed: u64, history: &Mutex<History>, stop: &AtomicBool) {
    let mut random = Random::new(seed * 100 + part as u64);
    let mut below = |bound: usize| usize::try_from(random.below(bound as u64)).unwrap();
    let on_medium = |range: &Range<usize>| {
        let base = part * PART_BYTES;
        (base + range.start) as u64..(base + range.end) as u64
    };
    while !stop.load(Ordering::Relaxed) && lock(history).stores.len() < STORES {
        let len = LENGTHS[below(LENGTHS.len())];
        let at = below((PART_BYTES - len) / 8) * 8;
        let at = if len < 4096 && below(2) == 0 {
            at % 3000 / 8 * 8
        } else {
            at
        };
        let range = at..at + len;
        if below(3) > 0 {
            let number = lock(history).stores.len();
            lock(history).stores.push(range.clone());
            medium
                .store(on_medium(&range).start, &vec![value(number); len])
                .unwrap();
            lock(history).placed = number + 1;
            continue;
        }
        let placed = lock(history).placed;
        let ranges = if below(4) == 0 {
            [0..3000, range]
        } else {
            [range.clone(), range]
        };
        medium.persist_ranges(ranges.each_ref().map(on_medium)).unwrap();
        lock(history)
            .persistent
            .extend(ranges.map(|range| (range, placed)));
    }
}

/// Checks that each byte comes from the store that was promised for it, or from a later one.
fn check(image: Image, before: &[History], after: &[History], is_kill: bool) -> Result<(), String> {
    let opened = redo::open(
        Box::new(SimulatedMedia::of(image)),
        Stored::Before,
        Settling::Inline,
    );
    let opened = opened.map_err(|error| error.to_string())?;
    for (part, (before, after)) in before.iter().zip(after).enumerate() {
        let mut found = vec![0; PART_BYTES];
        opened
            .load((part * PART_BYTES) as u64, &mut found)
            .map_err(|error| error.to_string())?;
        let least = before.least(is_kill);
        let is_least = |at: usize| found[at] == least[at].checked_sub(1).map_or(0, value);
        let mut allowed: Vec<bool> = (0..PART_BYTES).map(is_least).collect();
        for (number, store) in after.stores.iter().enumerate() {
            for at in store.clone().filter(|at| number >= least[*at]) {
                allowed[at] |= found[at] == value(number);
            }
        }
        if let Some(at) = allowed.iter().position(|allowed| !allowed) {
            let (found, least) = (found[at], least[at]);
            return Err(format!(
                "byte {at} of part {part} is {found}, and not of store {least} or later"
            ));
        }
    }
    Ok(())
}

#[test]
fn writers_side_by_side_lose_nothing() {
    for seed in 0..3 {
        let media = SimulatedMedia::new(with_log(LEN));
        let opened = redo::open(Box::new(media.clone()), Stored::New, Settling::Aside);
        let medium = Medium::new(opened.unwrap());
        let histories: [Mutex<History>; PARTS] = Default::default();
        let all = || histories.each_ref().map(|history| lock(history).clone());
        let stop = AtomicBool::new(false);
        let outcome = thread::scope(|scope| {
            for (part, history) in histories.iter().enumerate() {
                let (medium, stop) = (&medium, &stop);
                scope.spawn(move || write(medium, part, seed, history, stop));
            }
            let outcome = (0..CUTS).try_for_each(|cut| {
                let (is_kill, before) = (cut % 2 == 0, all());
                let image = match cut % 3 {
                    _ if is_kill => media.placed(),
                    0 => media.survivors(Survival::None),
                    _ => media.survivors(Survival::Sampled(seed << 8 | cut)),
                };
                let checked = check(image, &before, &all(), is_kill);
                checked.map_err(|what| format!("seed {seed}, cut {cut}, killed {is_kill}: {what}"))
            });
            stop.store(true, Ordering::Relaxed);
            outcome
        });
        outcome.unwrap_or_else(|what| panic!("{what}"));
    }
}
