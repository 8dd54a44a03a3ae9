//! How long a leader spins for a completion before it blocks, or leaves it to the driver.
//!
//! A spin that ends just before the completion costs both: the processor's time and the wake-up. So
//! it either covers nearly every wait, or is short.

use std::time::Duration;

use crate::primary::bounds::{SPIN, SPIN_LONGEST};

/// A spin lasts this many typical waits. The flushes of one device vary by that factor.
const USUAL_WAITS: u32 = 4;

/// See the module.
#[derive(Debug, Default)]
pub(in crate::primary) struct Patience {
    /// How long a leader lately waited for the next completion.
    usual: Duration,
}

impl Patience {
    /// A leader waited this long for a completion. One stall of a fast device does not make it
    /// count as a slow one.
    pub(in crate::primary) fn waited(&mut self, time: Duration) {
        self.usual = (self.usual * 7 + time.min(SPIN_LONGEST)) / 8;
    }

    pub(in crate::primary) fn spin_for(&self) -> Duration {
        match self.usual <= SPIN_LONGEST / 2 {
            true => (self.usual * USUAL_WAITS).clamp(SPIN, SPIN_LONGEST),
            false => SPIN,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAST_FLUSH: Duration = Duration::from_micros(300);

    fn accustomed(to: Duration) -> Patience {
        let mut patience = Patience::default();
        (0..100).for_each(|_| patience.waited(to));
        patience
    }

    #[test]
    fn a_fast_device_is_waited_for_also_after_it_has_stalled_once() {
        let mut patience = accustomed(FAST_FLUSH);
        assert!(patience.spin_for() >= 3 * FAST_FLUSH);
        patience.waited(Duration::from_secs(1));
        assert_eq!(patience.spin_for(), SPIN_LONGEST);
    }

    #[test]
    fn a_slow_device_and_a_quick_answer_get_a_short_spin() {
        for usual in [SPIN / 10, SPIN_LONGEST, Duration::from_secs(1)] {
            assert_eq!(accustomed(usual).spin_for(), SPIN, "{usual:?}");
        }
    }
}
