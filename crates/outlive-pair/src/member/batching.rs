//! Decides how many of the waiting calls go into the next set.
//!
//! If costly calls such as scripts all share one set, then the primary, the units and the clients
//! work in turns. With several sets, the first is committed and answered while the later ones are
//! carried out.

use std::time::Duration;

use crate::FlowBounds;

/// The work for one set: a few times what its commit costs the processors.
const WORK: Duration = Duration::from_millis(1);
/// So many calls share a set, however costly they are.
const LEAST_CALLS: usize = 12;

/// The size and the time of the last batch that was large enough to judge by.
#[derive(Default)]
pub(super) struct Batching {
    last: Option<(usize, Duration)>,
}

impl Batching {
    pub(super) fn note(&mut self, calls: usize, took: Duration) {
        if calls >= LEAST_CALLS {
            self.last = Some((calls, took));
        }
    }

    /// While many sets are `in_flight`, the units are the limit, and large sets serve them best.
    pub(super) fn most_calls(&self, flow: FlowBounds, in_flight: usize) -> usize {
        let last = self.last.filter(|_| in_flight < flow.batches_in_flight / 2);
        let fitting = last.and_then(|(calls, took)| {
            usize::try_from((WORK.as_nanos() * calls as u128).checked_div(took.as_nanos())?).ok()
        });
        fitting
            .unwrap_or(usize::MAX)
            .max(LEAST_CALLS)
            .min(flow.batch_requests)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_costly_calls_are_split_and_only_while_the_units_keep_up() {
        let (mut batching, flow) = (Batching::default(), FlowBounds::default());
        assert_eq!(batching.most_calls(flow, 0), 1024);
        for (calls, took, most) in [
            (50, 2 * WORK, 25),
            (1, 100 * WORK, 25),
            (25, 100 * WORK, LEAST_CALLS),
            (LEAST_CALLS, WORK / 100, 1024),
            (50, Duration::ZERO, 1024),
        ] {
            batching.note(calls, took);
            assert_eq!(batching.most_calls(flow, 3), most);
            assert_eq!(batching.most_calls(flow, 4), 1024);
        }
    }
}
