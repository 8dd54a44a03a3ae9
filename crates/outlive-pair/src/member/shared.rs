//! Data shared by the handles and the threads of one member.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use outlive::membership::Membership;
use outlive::status::{HeldState, LedgerView, RegionId};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};

use crate::machine::{Ask, Event};
use crate::output::{Answer, CallId};
use crate::{CallError, MemberMetrics, Role, RoleView};

use super::set_aside::SetAside;

/// A call in the queue to the core.
pub(super) struct Queued {
    pub(super) ask: Ask,
    pub(super) reply: Reply,
    /// Held by a long request while it is queued.
    pub(super) _long_place: Option<OwnedSemaphorePermit>,
}

/// Channel for the answer.
pub(super) type Reply = oneshot::Sender<Result<Vec<u8>, CallError>>;

/// Messages to the core, except for calls.
#[derive(Debug)]
pub(super) enum Input {
    /// An event of work that the core began in this epoch. It is ignored in a later epoch.
    Event { epoch: u64, event: Event },
    /// The state that was frozen in this epoch takes `bytes`, for which the region has no room.
    Outgrown { epoch: u64, bytes: u64 },
    /// An operator or the manager asks for a handover.
    Switchover,
    /// The predecessor's snapshot is verified, so the link of this epoch can save its own.
    Verified { epoch: u64 },
    /// The sender is dropped when no snapshot is under way that a successor needs.
    AwaitSnapshot(oneshot::Sender<()>),
    /// An operator tells the member to write its state to the region that the unit has now.
    Rehome,
    /// A test moves the pair's time forward to this one. The sender is dropped afterwards.
    SkipTo(u64, oneshot::Sender<()>),
    /// The member is asked to stop.
    Leave,
    /// The last handle was dropped.
    Dropped,
}

/// The data that every thread of a member can reach.
pub(super) struct Shared {
    pub(super) advertise: String,
    pub(super) view: watch::Sender<RoleView>,
    /// Unbounded, because messages are few and small: commands, and one event for each operation in
    /// progress.
    pub(super) inputs: mpsc::UnboundedSender<Input>,
    /// An input that ends the member was sent. A core that is loading does not read its inputs.
    pub(super) is_ending: AtomicBool,
    /// A primary of this service ends with a snapshot.
    pub(super) saves_final: bool,
    /// Each thread that holds a frozen state has a clone of this.
    pub(super) frozen: Arc<()>,
    pub(super) callers: Callers,
    pub(super) counters: Counters,
    pub(super) state: Mutex<State>,
    pub(super) membership: Membership,
    /// Why the region cannot grow, while the state needs that.
    pub(super) warning: Mutex<String>,
    /// What [`Member::warn`](crate::Member::warn) has set.
    pub(super) outside_warning: Mutex<Option<String>>,
    pub(super) service_addresses: Mutex<Vec<std::net::IpAddr>>,
    /// What [`Member::warn_of_listener`](crate::Member::warn_of_listener) has set.
    pub(super) listener_warning: Mutex<Option<String>>,
    /// The [warning](crate::Service::status_warning) of a primary's service.
    pub(super) service_warning: Mutex<Option<String>>,
    /// The timers and consumers of a primary's service.
    pub(super) ledger: Mutex<Option<LedgerView>>,
    /// The region that is known not to [wait for an
    /// operator](outlive::status::PurposeView::is_inactive). The manager is asked only if this has
    /// a receiver.
    pub(super) active_region: watch::Sender<Option<RegionId>>,
    /// The pair's time less the monotonic one, as a primary has last found it. It wraps around.
    pub(super) clock_offset_ms: AtomicU64,
    /// The last state of which this member has dropped a part.
    pub(super) set_aside: Mutex<Option<SetAside>>,
}

/// What the manager is told about the state in the member's memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    pub(super) held: Option<HeldState>,
    /// Why the member cannot use its region.
    pub(super) missing: Option<String>,
    /// The reason is [`Condition::Forked`](outlive::status::Condition::Forked).
    pub(super) is_forked: bool,
    /// Why it is still starting.
    pub(super) waits_for: Option<String>,
    /// What is wrong, if its state has diverged from the primary's.
    pub(super) divergence: Option<String>,
    /// What the checks of its snapshots have found.
    pub(super) findings: Vec<String>,
    /// Why a backup's state is not known to be the primary's.
    pub(super) unchecked: Option<outlive::status::Condition>,
    /// Until then a takeover would end the pair as a crash loop; milliseconds since 1970.
    pub(super) refuses_takeover_until_ms: Option<u64>,
    /// The region that the member belongs to.
    pub(super) region: Option<RegionId>,
    pub(super) generation: u64,
    pub(super) is_volatile: bool,
}

impl Shared {
    /// Sends a command to the core.
    pub(super) fn tell(&self, input: Input) {
        let ends = matches!(input, Input::Leave | Input::Dropped);
        // The receiver is gone only when the member has stopped.
        let _ = self.inputs.send(input);
        self.is_ending.fetch_or(ends, Ordering::Release);
    }

    /// Notes that a load makes progress, and returns whether it is to go on. A primary finishes its
    /// rollback if its successor needs a final snapshot.
    pub(super) fn keeps_loading(&self) -> bool {
        self.counters.pulse.fetch_add(1, Ordering::Relaxed);
        !self.is_ending.load(Ordering::Acquire)
            || self.saves_final && self.view.borrow().role == Role::Primary
    }

    /// The pair's time, while this member is primary.
    pub(super) fn now_ms(&self) -> u64 {
        super::clocks::boot_ms().wrapping_add(self.clock_offset_ms.load(Ordering::Relaxed))
    }

    /// Sends each answer to its caller.
    pub(super) fn answer(&self, answers: Vec<Answer>) {
        if answers.is_empty() {
            return;
        }
        let taken = self.callers.take(answers);
        let count = |wanted: fn(&Result<Vec<u8>, CallError>) -> bool| {
            taken.iter().filter(|(_, result)| wanted(result)).count() as u64
        };
        let unknown = count(|result| matches!(result, Err(CallError::OutcomeUnknown { .. })));
        self.counters
            .replies
            .fetch_add(count(Result::is_ok), Ordering::Relaxed);
        self.counters
            .outcomes_unknown
            .fetch_add(unknown, Ordering::Relaxed);
        for (reply, result) in taken {
            // The caller may have gone, which changes nothing.
            let _ = reply.send(result);
        }
    }

    /// Adds the primary's address to an error without one, if another member is known to be
    /// primary.
    pub(super) fn name_primary(&self, error: CallError) -> CallError {
        let known = || {
            self.view
                .borrow()
                .primary
                .clone()
                .filter(|at| *at != self.advertise)
        };
        match error {
            CallError::NotPrimary { primary: None } => CallError::NotPrimary { primary: known() },
            CallError::OutcomeUnknown { primary: None } => CallError::OutcomeUnknown { primary: known() },
            other => other,
        }
    }
}

/// The callers that wait for an answer, by call number.
#[derive(Default)]
pub(super) struct Callers(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    /// Number of the first slot.
    first: u64,
    /// Answers leave nearly in order, so the slots at the front become free first.
    slots: VecDeque<Option<Reply>>,
}

impl Callers {
    /// Assigns consecutive numbers to callers, and returns the first.
    pub(super) fn enter(&self, replies: impl Iterator<Item = Reply>) -> u64 {
        let mut waiting = lock(&self.0);
        let first = waiting.first + waiting.slots.len() as u64;
        waiting.slots.extend(replies.map(Some));
        first
    }

    /// Answers all callers that the outcome is unknown.
    pub(super) fn give_up(&self) {
        let mut waiting = lock(&self.0);
        waiting.first += waiting.slots.len() as u64;
        waiting.slots.clear();
    }

    fn take(&self, answers: Vec<Answer>) -> Vec<(Reply, Result<Vec<u8>, CallError>)> {
        let mut waiting = lock(&self.0);
        let mut taken = Vec::with_capacity(answers.len());
        for Answer {
            call: CallId(id),
            result,
            ..
        } in answers
        {
            let first = waiting.first;
            let slot = id
                .checked_sub(first)
                .and_then(|index| usize::try_from(index).ok());
            if let Some(reply) = slot
                .and_then(|index| waiting.slots.get_mut(index))
                .and_then(Option::take)
            {
                taken.push((reply, result));
            }
        }
        while waiting.slots.pop_front_if(|slot| slot.is_none()).is_some() {
            waiting.first += 1;
        }
        taken
    }
}

/// Counters behind [`MemberMetrics`].
#[derive(Default)]
pub(super) struct Counters {
    /// Rises at least once a second while the core of a primary runs.
    pub(super) pulse: AtomicU64,
    pub(super) requests: AtomicU64,
    pub(super) reads: AtomicU64,
    pub(super) batches: AtomicU64,
    pub(super) confirms: AtomicU64,
    pub(super) replies: AtomicU64,
    pub(super) outcomes_unknown: AtomicU64,
    pub(super) held_replies: AtomicU64,
    pub(super) applied: AtomicU64,
    pub(super) snapshots: AtomicU64,
    pub(super) takeovers: AtomicU64,
    pub(super) sequence: AtomicU64,
    pub(super) journal_used_bytes: AtomicU64,
    pub(super) journal_capacity_bytes: AtomicU64,
    pub(super) state_bytes: AtomicU64,
    pub(super) max_state_bytes: AtomicU64,
    pub(super) has_leased_reads: AtomicBool,
}

impl Counters {
    pub(super) fn read(&self) -> MemberMetrics {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        MemberMetrics {
            requests: read(&self.requests),
            reads: read(&self.reads),
            batches: read(&self.batches),
            confirms: read(&self.confirms),
            replies: read(&self.replies),
            outcomes_unknown: read(&self.outcomes_unknown),
            held_replies: read(&self.held_replies),
            applied: read(&self.applied),
            snapshots: read(&self.snapshots),
            takeovers: read(&self.takeovers),
            sequence: read(&self.sequence),
            journal_used_bytes: read(&self.journal_used_bytes),
            journal_capacity_bytes: read(&self.journal_capacity_bytes),
            state_bytes: read(&self.state_bytes),
            max_state_bytes: read(&self.max_state_bytes),
        }
    }
}

/// Locks the mutex, even if another thread panicked while it held it. The data behind these locks
/// is consistent after every statement.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_get_their_own_answers_and_slots_are_freed() {
        let callers = Callers::default();
        let (senders, mut receivers): (Vec<_>, Vec<_>) = (0..4).map(|_| oneshot::channel()).unzip();
        let first = callers.enter(senders.into_iter());
        let answer = |i: u64| Answer {
            call: CallId(first + i),
            result: Ok(vec![u8::try_from(i).expect("small")]),
            journalled: false,
        };
        for i in [2, 0, 1, 1, 9] {
            for (reply, result) in callers.take(vec![answer(i)]) {
                reply.send(result).expect("received");
            }
        }
        for i in 0..3u8 {
            assert_eq!(receivers[usize::from(i)].try_recv(), Ok(Ok(vec![i])));
        }
        assert!(receivers[3].try_recv().is_err());
        assert_eq!(lock(&callers.0).slots.len(), 1, "only the one that waits");
        let (sender, _receiver) = oneshot::channel();
        assert_eq!(callers.enter(std::iter::once(sender)), first + 4);
        callers.give_up();
        assert!(matches!(
            receivers[3].try_recv(),
            Err(oneshot::error::TryRecvError::Closed)
        ));
        let (sender, _receiver) = oneshot::channel();
        assert_eq!(callers.enter(std::iter::once(sender)), first + 5);
    }
}
