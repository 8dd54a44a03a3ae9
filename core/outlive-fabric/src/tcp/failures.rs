//! Failed attempts to connect, rate-limited per source.
//!
//! A source that exceeds its rate no longer gets the reason, and its connections are not kept open
//! for it to read one. So each attempt costs a bounded moment and nothing more. A client with a
//! valid ticket is still admitted, since many clients may share an address.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::handshake::unfinished::Source;

/// Failed attempts of one source that are answered without delay: enough for a program that starts
/// with old tickets, or for a person who experiments.
const BURST: u32 = 32;
/// The time after which one more attempt is answered: eight a second.
const REFILL: Duration = Duration::from_millis(125);
/// The number of sources that are remembered. The source that failed longest ago is dropped first,
/// which only resets its allowance.
const MAX_SOURCES: usize = 1024;

/// The remaining allowance of each source.
#[derive(Debug, Default)]
pub(super) struct Failures {
    /// When a source has its full allowance again.
    whole_at: HashMap<Source, Instant>,
}

impl Failures {
    /// Records a failed attempt. Returns whether it is within the allowance.
    pub(super) fn note(&mut self, source: Source, now: Instant) -> bool {
        if !self.whole_at.contains_key(&source) && self.whole_at.len() >= MAX_SOURCES {
            self.make_room(now);
        }
        let whole_at = self.whole_at.entry(source).or_insert(now);
        let after = (*whole_at).max(now) + REFILL;
        if after > now + REFILL * BURST {
            return false;
        }
        *whole_at = after;
        true
    }

    fn make_room(&mut self, now: Instant) {
        self.whole_at.retain(|_, whole_at| *whole_at > now);
        if self.whole_at.len() < MAX_SOURCES {
            return;
        }
        let nearest = self.whole_at.iter().min_by_key(|(_, whole_at)| **whole_at);
        if let Some(source) = nearest.map(|(source, _)| *source) {
            self.whole_at.remove(&source);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    fn source(number: u32) -> Source {
        Source::of(IpAddr::from(number.to_be_bytes()))
    }

    #[test]
    fn a_source_has_a_burst_and_then_a_rate_and_others_have_theirs() {
        let (mut failures, now) = (Failures::default(), Instant::now());
        for _ in 0..BURST {
            assert!(failures.note(source(1), now));
        }
        assert!(!failures.note(source(1), now));
        assert!(failures.note(source(2), now));
        assert!(failures.note(source(1), now + REFILL));
        assert!(!failures.note(source(1), now + REFILL));
        for _ in 0..BURST {
            assert!(failures.note(source(1), now + REFILL * (BURST + 1)));
        }
    }

    #[test]
    fn the_table_is_bounded() {
        let (mut failures, now) = (Failures::default(), Instant::now());
        for number in 0..10_000 {
            assert!(failures.note(source(number), now));
            assert!(failures.whole_at.len() <= MAX_SOURCES);
        }
    }
}
