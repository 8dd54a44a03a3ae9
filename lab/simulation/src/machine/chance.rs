//! The random numbers of a seed, in three streams. A number drawn from one does not change the
//! others.

use fastrand::Rng;

/// One wait of this many ends with a spurious wakeup. This is often enough to happen in every run,
/// and seldom enough for waiting to be useful.
const FOR_NOTHING_ONCE_IN: u64 = 128;

/// The random number generators of one run.
pub(super) struct Chance {
    /// Chooses the next thread, and how long actions take.
    pub(super) schedule: Rng,
    /// Random numbers that the operating system returns.
    pub(super) entropy: Rng,
    /// Random numbers that the simulated program's tests draw.
    pub(super) draws: Rng,
    /// At one of this many points, a thread loses its turn although it could continue.
    pub(super) preempt_once_in: u64,
}

impl Chance {
    pub(super) fn new(seed: u64) -> Self {
        let mut schedule = Rng::with_seed(seed);
        let entropy = schedule.fork();
        let draws = schedule.fork();
        // Some interleavings need long turns and others short ones, so each run has its own rate.
        let preempt_once_in = [2, 4, 16, 64][schedule.usize(..4)];
        Self {
            schedule,
            entropy,
            draws,
            preempt_once_in,
        }
    }

    /// Whether a futex wait ends without a wake, as futex(2) allows.
    pub(super) fn wakes_for_nothing(&mut self) -> bool {
        self.schedule.u64(..FOR_NOTHING_ONCE_IN) == 0
    }

    pub(super) fn preempts(&mut self) -> bool {
        self.schedule.u64(..self.preempt_once_in) == 0
    }
}
