//! Runs one input, and measures its time and memory.
//!
//! Memory is measured with the `peak_alloc` crate, for the whole process. A binary that uses this
//! module must make [`PeakAlloc`] its global allocator, and run one input at a time.

use std::time::{Duration, Instant};

use peak_alloc::PeakAlloc;
use thiserror::Error;

use crate::Target;

/// Longest time that one input may take. It allows for a machine that is busy with other work: an
/// input that takes longer is considered to hang.
pub const TIME_LIMIT: Duration = Duration::from_secs(20);

/// A limit that an input exceeded without a panic.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Excess {
    /// The input caused too much memory to be allocated.
    #[error("{peak_bytes} bytes were allocated for an input of {input_bytes}; at most {bound_bytes} may be")]
    Memory {
        /// Most bytes that were allocated at one time.
        peak_bytes: usize,
        /// Length of the input.
        input_bytes: usize,
        /// Most bytes that an input of this length may allocate.
        bound_bytes: usize,
    },
    /// It took too long.
    #[error("an input of {input_bytes} bytes took {taken:?}; at most {TIME_LIMIT:?} are allowed")]
    Time {
        /// The time taken.
        taken: Duration,
        /// Length of the input.
        input_bytes: usize,
    },
    /// Memory cannot be measured: the process has another global allocator.
    #[error("this process does not count what it allocates: make peak_alloc::PeakAlloc its global allocator")]
    Unmeasured,
}

/// Creates what a target creates once in a process, so that it does not count for any input.
///
/// # Errors
/// [`Excess::Unmeasured`].
pub fn prepare(target: &Target) -> Result<(), Excess> {
    if PeakAlloc.peak_usage() == 0 {
        return Err(Excess::Unmeasured);
    }
    (target.run)(&[]);
    Ok(())
}

/// Runs one input.
///
/// # Errors
/// [`Excess`] if the input exceeds a limit.
///
/// # Panics
/// If the target panics.
pub fn run(target: &Target, input: &[u8]) -> Result<(), Excess> {
    let before_bytes = PeakAlloc.current_usage();
    PeakAlloc.reset_peak_usage();
    let begun = Instant::now();
    (target.run)(input);
    let taken = begun.elapsed();
    let peak_bytes = PeakAlloc.peak_usage().saturating_sub(before_bytes);
    let (input_bytes, bound_bytes) = (input.len(), target.bound_bytes(input.len()));
    if peak_bytes > bound_bytes {
        return Err(Excess::Memory {
            peak_bytes,
            input_bytes,
            bound_bytes,
        });
    }
    if taken > TIME_LIMIT {
        return Err(Excess::Time { taken, input_bytes });
    }
    Ok(())
}
