//! Repeated requests for the same region join the creation that is already running.
//!
//! Creating a large region can take longer than its caller waits, if the disk must write every
//! zero. The creation continues. When the same caller repeats the call, it waits for that creation
//! or gets its result, instead of the answer that the region exists. While the first caller still
//! waits, other calls get that answer: of two concurrent creations, one succeeds.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Mutex, MutexGuard, Weak};

use outlive_fabric::RegionId;
use outlive_proto::ControlError;
use outlive_proto::v1::{CreateRegionRequest, ErrorCode};
use tokio::sync::watch;

use crate::locks::lock;

/// How many creations are remembered that ended after their callers had given up. A caller may
/// never repeat its call, so this needs a bound. Beyond it the region is created all the same, and
/// a repeated call is told that it exists.
const UNCLAIMED_RESULTS: usize = 1_024;

/// Running creations, and finished ones whose callers have not learned the result.
#[derive(Debug, Default)]
pub(crate) struct Creations {
    known: Mutex<HashMap<String, Creation>>,
}

#[derive(Debug)]
struct Creation {
    caller: String,
    request: CreateRegionRequest,
    /// Whether the caller of the latest call still waits.
    awaited: Awaited,
    outcome: watch::Receiver<Option<Outcome>>,
}

impl Creation {
    /// An equal mark shows that the caller has given up its earlier attempt, even if the manager
    /// has not noticed the end of that connection.
    fn is_repeated_by(&self, caller: &str, request: &CreateRegionRequest) -> bool {
        let mark = self.request.mark.clone();
        let has_given_up = self.awaited.strong_count() == 0 || !mark.is_empty() && mark == request.mark;
        let alike = CreateRegionRequest {
            mark,
            // Each attempt measures them again.
            distances: self.request.distances.clone(),
            ..request.clone()
        };
        has_given_up && self.caller == caller && self.request == alike
    }
}

type Outcome = Result<RegionId, ControlError>;

/// Expires when the caller has given up on its call.
pub(crate) type Awaited = Weak<()>;

/// How a call continues.
pub(crate) enum Begun<'a> {
    /// It creates the region.
    First(Running<'a>),
    /// It waits for the creation that an earlier call began.
    Again(Waiting<'a>),
}

/// A running creation, until its [end](Self::end).
pub(crate) struct Running<'a> {
    creations: &'a Creations,
    name: String,
    outcome: watch::Sender<Option<Outcome>>,
}

/// Waits for a creation that another call began.
pub(crate) struct Waiting<'a> {
    creations: &'a Creations,
    name: String,
    outcome: watch::Receiver<Option<Outcome>>,
}

impl Creations {
    /// Begins a creation. If the same caller asked for the same one before and gave up waiting,
    /// joins that one instead.
    pub(crate) fn begin(&self, caller: &str, request: &CreateRegionRequest, awaited: &Awaited) -> Begun<'_> {
        let name = request.name.clone();
        let mut known = self.known();
        let broke_off = |creation: &Creation| {
            creation.outcome.has_changed().is_err() && creation.outcome.borrow().is_none()
        };
        if known.get(&name).is_some_and(broke_off) {
            known.remove(&name);
        }
        if let Some(creation) = known.get_mut(&name)
            && creation.is_repeated_by(caller, request)
        {
            creation.awaited = Awaited::clone(awaited);
            let outcome = creation.outcome.clone();
            return Begun::Again(Waiting {
                creations: self,
                name,
                outcome,
            });
        }
        let (outcome, receiver) = watch::channel(None);
        // An occupied entry belongs to another creation and stays: the catalog refuses the name
        // while it is taken.
        if let Entry::Vacant(place) = known.entry(name.clone()) {
            place.insert(Creation {
                caller: caller.to_owned(),
                request: request.clone(),
                awaited: Awaited::clone(awaited),
                outcome: receiver,
            });
        }
        Begun::First(Running {
            creations: self,
            name,
            outcome,
        })
    }

    /// Forgets the creation of this name.
    pub(crate) fn forget(&self, name: &str) {
        self.known().remove(name);
    }

    fn known(&self) -> MutexGuard<'_, HashMap<String, Creation>> {
        lock(&self.known)
    }
}

impl Running<'_> {
    /// Passes the outcome to the waiting caller. Without one, remembers a success.
    pub(crate) fn end(self, outcome: &Outcome) {
        let mut known = self.creations.known();
        self.outcome.send_replace(Some(outcome.clone()));
        let is_full = known.len() > UNCLAIMED_RESULTS;
        if let Entry::Occupied(creation) = known.entry(self.name.clone())
            && self.outcome.subscribe().same_channel(&creation.get().outcome)
            && (creation.get().awaited.strong_count() > 0 || outcome.is_err() || is_full)
        {
            creation.remove();
        }
    }
}

impl Waiting<'_> {
    /// Waits for the end.
    ///
    /// # Errors
    /// Those of the creation.
    pub(crate) async fn end(mut self, awaited: &Awaited) -> Outcome {
        let ended = self.outcome.wait_for(Option::is_some).await;
        let outcome = ended.ok().and_then(|ended| ended.clone());
        if awaited.strong_count() > 0 {
            self.creations.forget(&self.name);
        }
        let broken_off =
            || ControlError::new(ErrorCode::UnitUnreachable, "the creation broke off: try again");
        outcome.unwrap_or_else(|| Err(broken_off()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const REGION: RegionId = RegionId([7; 16]);

    fn request(size: u64) -> CreateRegionRequest {
        CreateRegionRequest {
            name: "big".into(),
            size,
            ..Default::default()
        }
    }

    fn first(begun: Begun<'_>) -> Running<'_> {
        match begun {
            Begun::First(running) => running,
            Begun::Again(_) => panic!("nothing to wait for"),
        }
    }

    fn again(begun: Begun<'_>) -> Waiting<'_> {
        match begun {
            Begun::Again(waiting) => waiting,
            Begun::First(_) => panic!("it is known"),
        }
    }

    #[tokio::test]
    async fn a_repeated_call_is_told_of_the_end_whenever_that_is() {
        for ends_before in [false, true] {
            let creations = Creations::default();
            let gone = Awaited::new();
            let running = first(creations.begin("me", &request(1), &gone));
            let end = |running: Running<'_>| running.end(&Ok(REGION));
            let mut running = Some(running);
            if ends_before {
                running.take().map(end);
            }
            let caller = Arc::new(());
            let waiting = again(creations.begin("me", &request(1), &Arc::downgrade(&caller)));
            running.take().map(end);
            assert_eq!(waiting.end(&Arc::downgrade(&caller)).await, Ok(REGION));
            assert!(creations.known().is_empty(), "it was told");
        }
    }

    #[test]
    fn only_the_same_call_of_a_caller_that_gave_up_finds_it() {
        let creations = Creations::default();
        let caller = Arc::new(());
        let running = first(creations.begin("me", &request(1), &Arc::downgrade(&caller)));
        first(creations.begin("me", &request(1), &Awaited::new()));
        drop(caller);
        first(creations.begin("you", &request(1), &Awaited::new()));
        first(creations.begin("me", &request(2), &Awaited::new()));
        drop(again(creations.begin("me", &request(1), &Awaited::new())));
        running.end(&Err(ControlError::new(ErrorCode::NoSpace, "full")));
        // Each of these creations is dropped, and so cancelled, immediately.
        for _ in 0..2 {
            first(creations.begin("me", &request(1), &Awaited::new()));
        }
    }

    #[test]
    fn a_retry_finds_it_while_its_first_attempt_still_seems_to_wait() {
        let (creations, caller) = (Creations::default(), Arc::new(()));
        let marked = |byte| CreateRegionRequest {
            mark: vec![byte; 6],
            ..request(1)
        };
        let _running = first(creations.begin("me", &marked(1), &Arc::downgrade(&caller)));
        first(creations.begin("me", &marked(2), &Awaited::new()));
        drop(again(creations.begin("me", &marked(1), &Awaited::new())));
        drop(again(creations.begin("me", &marked(2), &Awaited::new())));
    }
}
