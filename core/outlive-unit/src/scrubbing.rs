//! What passes between a manager and the thread that scrubs beside the unit.

use std::collections::BTreeMap;
use std::thread::Thread;

use outlive_fabric::RegionId;
use outlive_proto::v1::ScrubState;

/// A manager's request to verify a region.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubRequest {
    /// The region.
    pub region: RegionId,
    number: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Scrubbing {
    pub(crate) state: Option<ScrubState>,
    /// Unparked at each request.
    pub(crate) thread: Option<Thread>,
    /// The number of the last request, for each region that has one.
    requests: BTreeMap<RegionId, u64>,
    last: u64,
}

impl Scrubbing {
    /// The last result, with the number of open requests.
    pub(crate) fn report(&self) -> Option<ScrubState> {
        let requested = self.requests.len() as u64;
        self.state.clone().map(|state| ScrubState { requested, ..state })
    }

    /// Does nothing in a process that does not scrub.
    pub(crate) fn request(&mut self, region: RegionId) {
        if let Some(thread) = &self.thread {
            self.last += 1;
            self.requests.insert(region, self.last);
            thread.unpark();
        }
    }

    pub(crate) fn requests(&self) -> Vec<ScrubRequest> {
        let request = |(&region, &number)| ScrubRequest { region, number };
        self.requests.iter().map(request).collect()
    }

    /// A later request for the same region stays: the scrub may have passed the damage already.
    pub(crate) fn finish(&mut self, request: ScrubRequest) {
        if self.requests.get(&request.region) == Some(&request.number) {
            self.requests.remove(&request.region);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_during_a_verification_needs_another_one() {
        let mut scrubbing = Scrubbing {
            thread: Some(std::thread::current()),
            ..Scrubbing::default()
        };
        scrubbing.request(RegionId([1; 16]));
        let first = scrubbing.requests()[0];
        scrubbing.request(RegionId([1; 16]));
        scrubbing.finish(first);
        let second = scrubbing.requests()[0];
        scrubbing.finish(second);
        assert_eq!(scrubbing.requests(), []);
    }
}
