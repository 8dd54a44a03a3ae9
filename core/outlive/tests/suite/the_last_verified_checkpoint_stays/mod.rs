//! X6: the last verified checkpoint can always be read, after any sequence of saves, appends,
//! clears, growth, reused slots, crashes and full media. After a clear it can be loaded by name.
//!
//! Runs seeded lives of one region with the real library, unit and manager, on simulated memory
//! that loses power at a chosen store or persist. `OUTLIVE_X6_SEED` replays one seed,
//! `OUTLIVE_X6_SEEDS` sets the number of seeds. The threads are real, so a store that a seed
//! selects may differ from run to run: a failing seed may need several runs to fail again.

mod life;
mod promise;

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use life::Life;

const REGION: &str = "r";
const MEDIUM: u64 = 8 << 20;
const MAX_SNAPSHOT: u64 = 8192;
/// Steps of one life: enough for some laps of the journal and a few crashes.
const STEPS: u32 = 30;
/// Lives in `cargo verify`.
const LIVES: u64 = 8;
const CONCURRENT_LIVES: u64 = 4;

#[test]
fn whatever_happens_the_last_verified_checkpoint_can_be_read() {
    let number = |name: &str| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse().expect("a number"))
    };
    let (first, lives) = match number("OUTLIVE_X6_SEED") {
        Some(seed) => (seed, 1),
        None => (1, number("OUTLIVE_X6_SEEDS").unwrap_or(LIVES)),
    };
    // Lives mostly wait, so several run concurrently.
    let next = AtomicU64::new(first);
    thread::scope(|scope| {
        for _ in 0..CONCURRENT_LIVES.min(lives) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= first + lives {
                        return;
                    }
                    live(seed);
                }
            });
        }
    });
}

fn live(seed: u64) {
    println!("seed {seed} (replay: OUTLIVE_X6_SEED={seed})");
    let mut life = Life::begin(seed);
    for _ in 0..STEPS {
        life.step();
    }
}
