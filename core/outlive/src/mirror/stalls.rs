//! Tells a lossy network from a clean one: no I/O and no clock.
//!
//! A *stall* is a short silence of a member that ends by itself, as when TCP repeats a lost packet
//! or a busy host runs the unit late. Where stalls are frequent, a silence is more likely another
//! stall than a death, and several connections will sometimes stall together. The owner and its
//! standbys then wait longer.

use std::time::{Duration, Instant};

use outlive_layout::bugs::is_made;
use outlive_proto::timing::{CUT_OFF, LONG_SILENCE, LOSS_ALLOWANCE};

/// So many stalls make a network lossy. A few blips must not delay the next takeover.
const LOSSY_FROM: u32 = 4;
/// After this time without a stall, all are forgotten. At 3 % loss, the probes of an idle witness
/// alone stall every four seconds.
const FORGET_AFTER: Duration = Duration::from_secs(20);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// The longest silence since all members were last heard.
    peak: Duration,
    count: u32,
    last: Option<Instant>,
}

impl Stalls {
    /// Takes the longest present silence of any member. Stalls that overlap count once.
    pub(super) fn observe(&mut self, silent: Duration, now: Instant) {
        if self.last.take_if(|last| now - *last >= FORGET_AFTER).is_some() {
            self.count = 0;
        }
        if silent >= CUT_OFF {
            self.peak = self.peak.max(silent);
        } else if (CUT_OFF..LONG_SILENCE).contains(&std::mem::take(&mut self.peak)) {
            (self.count, self.last) = (self.count.saturating_add(1), Some(now));
        }
    }

    pub(super) fn is_lossy(&self) -> bool {
        self.count >= LOSSY_FROM && !is_made("stalls-are-not-counted")
    }

    /// How much longer than usual a member may be silent.
    pub(super) fn allowance(&self) -> Duration {
        if self.is_lossy() {
            LOSS_ALLOWANCE
        } else {
            Duration::ZERO
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the network is lossy after these silences, each followed by a quiet time.
    fn is_lossy_after(silences_ms: &[u64], quiet: Duration) -> bool {
        let (mut stalls, mut now) = (Stalls::default(), Instant::now());
        for ms in silences_ms {
            for silent in (0..=*ms).chain([0]) {
                stalls.observe(Duration::from_millis(silent), now);
            }
            now += quiet;
        }
        stalls.observe(Duration::ZERO, now);
        stalls.is_lossy()
    }

    #[test]
    fn only_frequent_short_stalls_make_a_network_lossy() {
        assert!(is_lossy_after(&[200, 400, 200, 800], FORGET_AFTER / 2));
        assert!(!is_lossy_after(&[200; 3], Duration::ZERO), "a few blips");
        assert!(!is_lossy_after(&[200; 9], FORGET_AFTER), "rare stalls");
        assert!(!is_lossy_after(&[100; 9], Duration::ZERO), "a far member");
        assert!(!is_lossy_after(&[1500; 9], Duration::ZERO), "outages");
    }
}
