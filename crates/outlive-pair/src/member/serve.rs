//! The task of a member that is not a backup: it serves calls, or waits for its role.
//!
//! If the member was given its clients' runtime, the task runs there, so that a request need not
//! cross threads between its socket and its reply. Without one, and for everything that may block
//! on the manager or the unit, it runs on the member's own thread.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::time::{Sleep, sleep_until, timeout};

use crate::lease::RENEW_EVERY;
use crate::machine::{Effect, Event};
use crate::{Role, Service};

use super::clocks::since_boot;
use super::core::{Core, Due, Link};
use super::shared::{Input, Queued};
use super::turns::Turns;

/// How often an idle primary checks whether it was fenced. No reply depends on this check. It keeps
/// the published role up to date.
const IDLE_CHECK: Duration = Duration::from_millis(50);
/// After so many checks without a call, a primary waits for its fence instead.
const CHECKS_BEFORE_REST: u32 = 20;
/// It then checks so often for damage, and for a snapshot that is due.
const REST: Duration = Duration::from_millis(800);

/// What ended a wait.
enum Woken {
    Input(Option<Input>),
    Call(Option<Queued>),
    /// An operation is complete, or the alarm is due.
    Other,
}

impl<S: Service> Core<S> {
    /// Serves on the clients' runtime if the member is primary and has one, else on this thread.
    pub(super) fn serve_somewhere(mut self: Box<Self>) -> (Box<Self>, Due) {
        if matches!(self.link, Link::Primary(..))
            && let Some(clients) = self.clients.take()
        {
            let due;
            (self, due) = self.serve_among(&clients);
            if let Some(due) = due {
                self.clients = Some(clients);
                return (self, due);
            }
        }
        let waiting = Arc::clone(&self.waiting);
        let due = waiting.block_on(self.serve(false));
        (self, due)
    }

    /// Accepts calls and releases answers until other work is due.
    ///
    /// Between two polls for completions the thread's other tasks run, which receive calls and send
    /// replies. So all calls that arrive at about the same time go into one set.
    async fn serve(&mut self, is_among_clients: bool) -> Due {
        // One timer for all waits, because setting it again costs a system call.
        let mut alarm = pin!(sleep_until(self.deadline().into()));
        let mut checks_left = CHECKS_BEFORE_REST;
        let turns = Turns::of_this_runtime();
        loop {
            if let Ok(input) = self.inputs.try_recv() {
                return Due::Input(input);
            }
            // Checked here, because busy clients may never let the task wait.
            if alarm.deadline() <= tokio::time::Instant::now() {
                if let Some(event) = self.time() {
                    return event.into();
                }
                alarm.as_mut().reset(self.deadline().into());
                checks_left = checks_left.saturating_sub(1);
            }
            self.paced_until.take_if(|until| *until <= Instant::now());
            let has_calls = self.gather_waiting();
            if let Some(due) = has_calls.then(|| self.carry_out_gathered()).flatten() {
                return due;
            }
            let in_flight = self.in_flight();
            if in_flight > 0 || self.tick_at.is_some() {
                checks_left = CHECKS_BEFORE_REST;
            }
            if let Some(event) = self.land() {
                return event.into();
            }
            // Leased reads are answered without a flight.
            let has_replies = self.in_flight() < in_flight || has_calls && in_flight == 0;
            let polls = matches!(&self.link, Link::Primary(_, flights)
                if flights.is_near() || is_among_clients && flights.expects_call());
            if !polls {
                match self.wait(alarm.as_mut(), checks_left == 0).await {
                    Woken::Input(Some(input)) => return Due::Input(input),
                    Woken::Input(None) | Woken::Call(None) => return Due::Dropped,
                    Woken::Call(Some(call)) => self.gathered.push(call),
                    Woken::Other => continue,
                }
            } else if !has_replies {
                // The unit or a client may need this processor.
                thread::yield_now();
                turns.after_sockets().await;
                continue;
            }
            turns.after_ready_tasks().await;
        }
    }

    /// Returns whether there are calls to carry out now.
    fn gather_waiting(&mut self) -> bool {
        if !self.takes_calls() {
            return false;
        }
        let flow = self.config.flow;
        let mut bytes: usize = self.gathered.iter().map(|call| call.ask.bytes()).sum();
        while self.gathered.len() < flow.batch_requests
            && bytes < flow.batch_bytes
            && let Ok(call) = self.calls.try_recv()
        {
            bytes += call.ask.bytes();
            self.gathered.push(call);
        }
        !self.gathered.is_empty()
    }

    /// Carries out the calls, as far as that does not block.
    fn carry_out_gathered(&mut self) -> Option<Due> {
        let event = self.enter_gathered();
        let mut effects = VecDeque::from(self.node.handle(self.clock(), event));
        let mut events = VecDeque::new();
        while let Some(effect) = effects.pop_front_if(|effect| is_quick(effect)) {
            events.extend(self.perform(effect));
        }
        (!effects.is_empty() || !events.is_empty()).then_some(Due::Work(effects, events))
    }

    fn in_flight(&self) -> usize {
        match &self.link {
            Link::Primary(_, flights) => flights.len(),
            _ => 0,
        }
    }

    fn takes_calls(&self) -> bool {
        self.in_flight() < self.config.flow.batches_in_flight
            && self.paced_until.is_none()
            && (self.node.role() != Role::Primary || self.node.takes_calls())
    }

    fn land(&mut self) -> Option<Event> {
        match &mut self.link {
            Link::Primary(_, flights) => flights.land(|answers| self.node.act_on(answers)),
            _ => None,
        }
    }

    fn deadline(&self) -> Instant {
        let deadline = self.tick_at.unwrap_or_else(|| Instant::now() + IDLE_CHECK);
        match self.lease().is_some_and(|lease| lease.is_wanted(since_boot())) {
            true => deadline.min(Instant::now() + RENEW_EVERY),
            false => deadline,
        }
    }

    async fn wait(&mut self, alarm: Pin<&mut Sleep>, rests: bool) -> Woken {
        let takes_calls = self.gathered.is_empty() && self.takes_calls();
        let (primary, flights) = match &mut self.link {
            Link::Primary(primary, flights) => (Some(&*primary), Some(flights)),
            _ => (None, None),
        };
        let landing = async {
            match flights {
                Some(flights) => flights.landing().await,
                None => std::future::pending().await,
            }
        };
        let paced_until = self.paced_until;
        let alarm = async {
            if let Some(until) = paced_until {
                return sleep_until(until.into()).await;
            }
            if let Some(primary) = primary.filter(|_| rests) {
                // Either way, the next check is due.
                let _ = timeout(REST, primary.ending()).await;
            }
            alarm.await;
        };
        tokio::select! {
            biased;
            input = self.inputs.recv() => Woken::Input(input),
            () = landing => Woken::Other,
            call = self.calls.recv(), if takes_calls => Woken::Call(call),
            () = alarm => Woken::Other,
        }
    }

    /// Serves on the clients' runtime until other work is due. Returns `None` if that runtime has
    /// ended.
    fn serve_among(self: Box<Self>, clients: &Handle) -> (Box<Self>, Option<Due>) {
        let (home, returned) = sync_channel(1);
        let lent = Lent {
            core: Some(self),
            due: None,
            home,
        };
        clients.spawn(lent.serve());
        returned.recv().expect("it is sent back whatever happens")
    }
}

/// Whether the effect is carried out without blocking.
fn is_quick(effect: &Effect) -> bool {
    matches!(
        effect,
        Effect::Append { .. } | Effect::AppendDigest { .. } | Effect::Confirm { .. } | Effect::Answer(_)
    )
}

/// A member that serves on its clients' runtime. Dropping it returns the core, even if that runtime
/// ends or the service panics.
struct Lent<S: Service> {
    core: Option<Box<Core<S>>>,
    due: Option<Due>,
    home: SyncSender<(Box<Core<S>>, Option<Due>)>,
}

impl<S: Service> Lent<S> {
    async fn serve(mut self) {
        if let Some(core) = &mut self.core {
            self.due = Some(core.serve(true).await);
        }
    }
}

impl<S: Service> Drop for Lent<S> {
    fn drop(&mut self) {
        if let Some(core) = self.core.take() {
            let due = self
                .due
                .take()
                .or_else(|| thread::panicking().then_some(Due::Panicked));
            // The member's thread waits for this message.
            let _ = self.home.send((core, due));
        }
    }
}
