//! The commits and confirmations that a primary has in flight, and the answers that wait for them.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use outlive::writing::Confirm;
use outlive::{Commit, Error};
use tracing::warn;

use crate::lease::Lease;
use crate::machine::Event;
use crate::output::{Answer, Output};

use super::lull::{LOOK, Lull};
use super::shared::Shared;

/// How long to poll if completions usually take at most half of this. Fast devices flush in that
/// time.
const LOOK_LONGEST: Duration = Duration::from_millis(1);

/// One operation in flight.
enum Flight {
    Commit(Commit),
    Confirm(Confirm, u64),
    /// Complete when every operation before it is.
    Drain,
}

/// The operations in flight of one tenure as primary.
pub(super) struct Flights {
    shared: Arc<Shared>,
    output: Output,
    pub(super) lease: Lease,
    /// In the order in which they were sent, each with its start.
    on_their_way: VecDeque<(Instant, Flight)>,
    /// Typical time to completion.
    usual: Duration,
    lull: Lull,
    lost: bool,
    lacks_set: bool,
}

impl Flights {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            output: Output::default(),
            lease: Lease::default(),
            on_their_way: VecDeque::new(),
            usual: LOOK_LONGEST / 2,
            lull: Lull::default(),
            lost: false,
            lacks_set: false,
        }
    }

    /// Holds answers until an appended set is committed.
    pub(super) fn hold_for_commit(&mut self, commit: Commit, answers: Vec<Answer>) {
        self.output.hold_for_commit(commit.sequence(), answers);
        self.depart(Flight::Commit(commit));
    }

    /// Holds answers for a confirmation that the caller posts next and passes to
    /// [`confirming`](Self::confirming).
    pub(super) fn hold_for_confirm(&mut self, answers: Vec<Answer>) -> u64 {
        self.output.hold_for_confirm(answers)
    }

    /// See [`Output::hold_leased`]. Reads that leave at once end one lull, and begin the next.
    pub(super) fn hold_leased(&mut self, answers: Vec<Answer>) -> Vec<Answer> {
        if self.on_their_way.is_empty() {
            let now = Instant::now();
            self.lull.end(now);
            self.lull.begin(now);
        }
        self.output.hold_leased(answers)
    }

    /// Adds the posted confirmation with this number.
    pub(super) fn confirming(&mut self, confirm: Confirm, number: u64) {
        self.depart(Flight::Confirm(confirm, number));
    }

    /// Reports [`Event::Drained`] when every operation so far is complete.
    pub(super) fn drain(&mut self) {
        self.depart(Flight::Drain);
    }

    /// A set could not be appended. No commit will release its answers. Later requests must not be
    /// journalled without it.
    pub(super) fn lose(&mut self, answers: Vec<Answer>) {
        self.output.hold_for_commit(u64::MAX, answers);
        (self.lost, self.lacks_set) = (true, true);
    }

    /// Whether the state has a change whose set was never appended.
    pub(super) fn lacks_set(&self) -> bool {
        self.lacks_set
    }

    fn depart(&mut self, flight: Flight) {
        let now = Instant::now();
        self.lull.end(now);
        self.on_their_way.push_back((now, flight));
    }

    /// Whether further appends are forbidden.
    pub(super) fn is_lost(&self) -> bool {
        self.lost
    }

    /// Ends the tenure and fails the answers that are held.
    pub(super) fn fail(mut self) {
        let answers = self.output.fail(None);
        self.shared.answer(answers);
    }

    /// Number of operations in flight.
    pub(super) fn len(&self) -> usize {
        self.on_their_way.len()
    }

    /// Number of answers that are held.
    pub(super) fn held(&self) -> usize {
        self.output.len()
    }

    /// Whether to keep polling because the next operation is about to complete. Otherwise
    /// [wait](Self::landing) for it.
    pub(super) fn is_near(&self) -> bool {
        let is_soon = self.usual <= LOOK_LONGEST / 2;
        let looks = if is_soon { LOOK_LONGEST } else { LOOK };
        let first = self.on_their_way.front();
        may_poll() && first.is_some_and(|(since, _)| since.elapsed() < looks)
    }

    /// Whether to keep polling because nothing is in flight, and a call is about to arrive.
    pub(super) fn expects_call(&self) -> bool {
        may_poll() && self.lull.ends_soon(Instant::now())
    }

    /// Releases the answers whose sets and confirmations are complete, without waiting. Returns the
    /// event for the node, if any. `act_on` sees the answers before their callers do.
    pub(super) fn land(&mut self, mut act_on: impl FnMut(&[Answer])) -> Option<Event> {
        while let Some((since, flight)) = self.on_their_way.front() {
            let landed = match flight {
                Flight::Commit(commit) => commit.wait_for(Duration::ZERO).map(|receipt| {
                    receipt.map(|receipt| {
                        let sequence = &self.shared.counters.sequence;
                        sequence.fetch_max(receipt.sequence, Ordering::Relaxed);
                        self.output.committed(receipt.sequence)
                    })
                }),
                Flight::Confirm(confirm, number) => confirm.wait_for(Duration::ZERO).map(|done| {
                    done.map(|()| {
                        self.lease.confirmed(*number);
                        self.output.confirmed(*number)
                    })
                }),
                Flight::Drain => {
                    self.on_their_way.pop_front();
                    return Some(Event::Drained);
                }
            };
            match landed {
                Ok(Some(answers)) => {
                    act_on(&answers);
                    self.shared.answer(answers);
                }
                Ok(None) => return None,
                Err(error) => return Some(self.end(&error)),
            }
            // A thread that waits sees a completion later than one that polls. This delay must not
            // make it wait the next time. So a shorter time counts immediately, and a longer one
            // only by 1/32.
            let took = since.elapsed();
            self.usual = took.min((self.usual * 31 + took) / 32);
            self.on_their_way.pop_front();
            if self.on_their_way.is_empty() {
                self.lull.begin(Instant::now());
            }
        }
        None
    }

    /// Waits until the first operation is complete; [`land`](Self::land) then processes it. Waits
    /// for ever if there is none.
    pub(super) async fn landing(&mut self) {
        match self.on_their_way.front_mut() {
            // `land` gets the result again.
            Some((_, Flight::Commit(commit))) => drop(commit.await),
            Some((_, Flight::Confirm(confirm, _))) => drop(confirm.await),
            Some((_, Flight::Drain)) => {}
            None => std::future::pending().await,
        }
    }

    fn end(&mut self, error: &Error) -> Event {
        warn!(%error, "the primary can no longer commit");
        self.on_their_way.clear();
        self.lost = true;
        Event::Lost {
            fenced: error.is_fenced(),
        }
    }
}

/// With a single processor, polling would delay what it waits for.
fn may_poll() -> bool {
    static CORES: OnceLock<usize> = OnceLock::new();
    *CORES.get_or_init(|| available_parallelism().map_or(1, usize::from)) > 1
}
