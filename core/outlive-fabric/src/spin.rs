//! Spin for a bounded time, then block.
//!
//! Spinning saves two wake-ups per round trip, but keeps a core busy. So it is limited in two ways.
//! In the whole process, the number of spinning threads leaves one core free. The TCP provider
//! spins only while the other side has answered quickly of late, so never for an idle connection.
//! A spinning thread yields after each poll, which costs a commit up to 1 µs.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// After this many quick waits in a row, the next wait spins. One is not enough: a reader that now
/// and then makes two requests in a row is quick once and then silent.
const QUICK_WAITS: u8 = 2;

/// Limits how many threads of one process spin at a time: all cores but one.
#[derive(Debug)]
pub struct SpinBudget {
    spinning: AtomicUsize,
}

/// Threads that serve connections.
pub(crate) static TARGET_SPINNERS: SpinBudget = SpinBudget::new();
/// Threads that wait for completions, of any provider. Counted apart from the target's threads,
/// which may run in the same process.
pub static INITIATOR_SPINNERS: SpinBudget = SpinBudget::new();

impl SpinBudget {
    const fn new() -> Self {
        Self {
            spinning: AtomicUsize::new(0),
        }
    }

    /// Reserves a permit for a spinning thread, if one is free.
    pub fn enter(&'static self) -> Option<Spinning> {
        static CORES: OnceLock<usize> = OnceLock::new();
        let cores = *CORES.get_or_init(|| std::thread::available_parallelism().map_or(1, usize::from));
        let entered = self
            .spinning
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |spinning| {
                (spinning + 1 < cores).then_some(spinning + 1)
            });
        // Created only if a permit was reserved, because dropping it returns one.
        entered.is_ok().then(|| Spinning { budget: self })
    }
}

/// A permit to spin. Dropping it returns the permit.
#[derive(Debug)]
#[must_use = "the place is given back when this is dropped"]
pub struct Spinning {
    budget: &'static SpinBudget,
}

impl Drop for Spinning {
    fn drop(&mut self) {
        self.budget.spinning.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Decides when one connection spins.
#[derive(Debug)]
pub struct Spinner {
    spin: Duration,
    budget: &'static SpinBudget,
    quick_in_a_row: u8,
}

impl Spinner {
    /// For a connection that spins for at most `spin`.
    pub fn new(spin: Duration, budget: &'static SpinBudget) -> Self {
        Self {
            spin,
            budget,
            quick_in_a_row: QUICK_WAITS,
        }
    }

    /// Permission to spin during a wait of at most `timeout`. `None` if spinning is not worthwhile
    /// or the budget is used up.
    pub fn turn(&self, begun: Instant, timeout: Duration) -> Option<Turn> {
        if self.quick_in_a_row < QUICK_WAITS || self.spin.is_zero() {
            return None;
        }
        Some(Turn {
            _spinning: self.budget.enter()?,
            until: begun + self.spin.min(timeout),
        })
    }

    /// Whether the last wait was long, so that the next one probably is too.
    pub(crate) fn is_quiet(&self) -> bool {
        self.quick_in_a_row == 0
    }

    /// Records how long the last wait took. Up to twice the spin time counts as quick, because a
    /// blocked wait includes its wake-up.
    pub fn observe(&mut self, waited: Duration) {
        self.quick_in_a_row = if waited < self.spin * 2 {
            (self.quick_in_a_row + 1).min(QUICK_WAITS)
        } else {
            0
        };
    }
}

/// Permission to spin; ends when dropped.
#[derive(Debug)]
#[must_use = "spinning ends when this is dropped"]
pub struct Turn {
    _spinning: Spinning,
    until: Instant,
}

impl Turn {
    /// Yields the core to other threads, then returns the current time for the next check. `None`
    /// when the time to spin is over.
    pub fn next_look(&self) -> Option<Instant> {
        std::thread::yield_now();
        Some(Instant::now()).filter(|now| *now < self.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static BUDGET: SpinBudget = SpinBudget::new();

    #[test]
    fn at_most_all_cores_but_one_spin() {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let spinner = Spinner::new(Duration::from_micros(1), &BUDGET);
        let turns: Vec<_> = (0..2 * cores)
            .filter_map(|_| spinner.turn(Instant::now(), Duration::MAX))
            .collect();
        assert_eq!(turns.len(), cores - 1);
        drop(turns);
        assert_eq!(BUDGET.spinning.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_slow_answer_ends_spinning_until_two_quick_ones() {
        static ALONE: SpinBudget = SpinBudget::new();
        let mut spinner = Spinner::new(Duration::from_micros(100), &ALONE);
        spinner.observe(Duration::from_millis(5));
        assert!(spinner.turn(Instant::now(), Duration::MAX).is_none());
        spinner.observe(Duration::from_micros(150));
        assert!(
            spinner.turn(Instant::now(), Duration::MAX).is_none(),
            "two reads now and then"
        );
        spinner.observe(Duration::from_micros(150));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        assert_eq!(spinner.turn(Instant::now(), Duration::MAX).is_some(), cores > 1);
    }
}
