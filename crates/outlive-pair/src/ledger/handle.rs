//! A member whose service has a ledger, as the interfaces for Rust and Python use it.
//!
//! Callers need no runtime. The timers are fired by a task on the member's own thread.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use outlive::Session;
use outlive::status::{RegionId, TimerView};
use serde::de::DeserializeOwned;
use serde_bytes::ByteBuf;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::hosted::{Hosted, Signals};
use super::request::{Found, Request, Start};
use super::{Program, Retention, whole_ms};
use crate::batch::Body;
use crate::request::MAX_KEY_BYTES;
use crate::{CallError, Member, PairConfig, Role, StartError};

/// A primary looks at its next timer this often, because the pair's time may run 1 % fast.
const LOOK_EVERY_MS: u64 = 1000;
/// Most timers in one round, so that they share commits and leave most of the queue to clients.
const BURST: usize = 256;
/// Wait after a timer was refused.
const RETRY: Duration = Duration::from_millis(100);

/// Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    member: Member,
    signals: Arc<Signals>,
    activation: watch::Receiver<Option<RegionId>>,
    /// See [`Retention::tick_ms`].
    tick_ms: u64,
}

/// Consecutive events that are committed.
#[derive(Debug)]
pub struct Page {
    after: u64,
    /// The id of the first event.
    first: u64,
    events: Vec<ByteBuf>,
}

impl Page {
    /// The events with their ids.
    pub fn events(&self) -> impl Iterator<Item = (u64, &[u8])> {
        (self.first..).zip(self.events.iter().map(|event| &event[..]))
    }

    /// Whether it has no events.
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// The id behind which the next page begins.
    pub fn end(&self) -> u64 {
        match self.events.len() as u64 {
            0 => self.after,
            count => self.first + count - 1,
        }
    }
}

impl Handle {
    /// As [`Member::start`].
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(
        session: Session,
        config: PairConfig,
        program: impl Program,
        retention: Retention,
    ) -> Result<Self, StartError> {
        let service = Hosted::new(program, retention);
        let signals = Arc::clone(&service.signals);
        let member = Member::start(session, config, service)?;
        let handle = Self {
            activation: member.watch_activation(),
            member,
            signals,
            tick_ms: retention.tick_ms(),
        };
        handle.member.accompany(|member| {
            Self {
                member,
                ..handle.clone()
            }
            .keep_timers()
        });
        Ok(handle)
    }

    /// The member, which takes the program's own requests.
    pub fn member(&self) -> &Member {
        &self.member
    }

    /// Carries out a command of the program, at most once for its `key`.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn submit(
        &self,
        command: Vec<u8>,
        key: Option<&str>,
        is_from_consumer: bool,
    ) -> Result<Vec<u8>, CallError> {
        match key.map(str::len) {
            None if !is_from_consumer => self.member.call(crate::Request::plain(command)).await,
            Some(bytes) if !(1..=MAX_KEY_BYTES).contains(&bytes) => Err(CallError::BadKey { bytes }),
            _ => {
                let command = Body(&command);
                self.call(Request::Command {
                    key,
                    is_from_consumer,
                    command,
                })
                .await
            }
        }
    }

    /// The first page of a reader, which may be empty. It begins behind the id `after`, for 0 with
    /// the oldest event that is kept, and for `None` with the next new one.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn first_page(&self, after: Option<u64>) -> Result<Page, CallError> {
        let start = match after {
            None => Start::Last,
            Some(0) => Start::Dropped,
            Some(id) => Start::Id(id),
        };
        page(self.ask(Request::Read(start)).await?)
    }

    /// Waits for events behind this id. `None` once this member is not primary.
    ///
    /// # Errors
    /// [`CallError::EventsGone`].
    pub async fn next_page(&self, after: u64) -> Result<Option<Page>, CallError> {
        let mut last = self.signals.last_event.subscribe();
        let read = async {
            loop {
                // This handle keeps the sender.
                drop(last.wait_for(|last| *last != after).await);
                let Ok(found) = self.ask(Request::Read(Start::Id(after))).await else {
                    // A read fails only if the role has ended.
                    return Ok(None);
                };
                let page = page(found)?;
                if !page.is_empty() {
                    return Ok(Some(page));
                }
            }
        };
        tokio::select! {
            page = read => page,
            _ = self.member.wait_until(|view| view.role != Role::Primary) => Ok(None),
        }
    }

    /// Waits for events that this consumer has not handled. From its first call on, the pair keeps
    /// them for it. On a restored or copied region, it also waits for an operator.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn unhandled(&self, consumer: &str) -> Result<Page, CallError> {
        let mut last = self.signals.last_event.subscribe();
        loop {
            let found: Found = self.ask(Request::Read(Start::Consumer(consumer))).await?;
            match found.after {
                None => self.note_handled(consumer, 0).await?,
                Some(id) if found.events.is_empty() => drop(last.wait_for(|last| *last != id).await),
                Some(_) => {
                    self.activated().await;
                    return page(found);
                }
            }
        }
    }

    /// Commits that a consumer has handled the events up to this id.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn note_handled(&self, consumer: &str, id: u64) -> Result<(), CallError> {
        self.call(Request::Handled { consumer, id }).await?;
        self.signals.oversight().consumer_succeeded(consumer);
        Ok(())
    }

    /// Shows a consumer's failure in the status, and makes its next pages short.
    pub fn note_failed(&self, consumer: &str, why: &str) {
        self.signals.oversight().consumer_failed(consumer, why);
    }

    /// Keeps no more events for this consumer.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn forget_consumer(&self, consumer: &str) -> Result<(), CallError> {
        self.call(Request::Forget { consumer }).await?;
        self.signals.oversight().forget_consumer(consumer);
        Ok(())
    }

    /// The id of the last event, or 0 before the first.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn last_event(&self) -> Result<u64, CallError> {
        Ok(self.first_page(None).await?.end())
    }

    /// All timers, beginning with those that have failed.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn timers(&self) -> Result<Vec<TimerView>, CallError> {
        self.ask(Request::Timers).await
    }

    /// For tests: moves the pair's time forward, and stops at each timer until it has fired.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn advance(&self, by: Duration) -> Result<(), CallError> {
        let until_ms = self.member.now_ms().saturating_add(whole_ms(by));
        let mut is_there = false;
        loop {
            let due_ms: Option<u64> = self.ask(Request::NextTimer).await?;
            let now_ms = self.member.now_ms();
            let tick_ms = (now_ms < self.keys_end_ms()).then(|| now_ms.saturating_add(self.tick_ms));
            match due_ms
                .into_iter()
                .chain(tick_ms)
                .min()
                .filter(|due_ms| *due_ms <= until_ms)
            {
                Some(due_ms) => {
                    self.member.skip_to(due_ms).await;
                    self.signals.end_round();
                    self.call(Request::Fire).await?;
                }
                None if is_there => return Ok(()),
                None => {
                    self.member.skip_to(until_ms).await;
                    is_there = true;
                }
            }
        }
    }

    async fn keep_timers(self) {
        while let Some(generation) = self.member.tenure().await {
            let tasks = async { _ = tokio::join!(self.fire_when_due(), self.commit_time()) };
            self.member.during(generation, tasks).await;
        }
    }

    /// Commits the pair's time at each tick, until that is behind the end of the last key.
    async fn commit_time(&self) {
        let mut committed_ms = 0;
        loop {
            sleep(Duration::from_millis(self.tick_ms)).await;
            let now_ms = self.member.now_ms();
            if committed_ms < self.keys_end_ms() && self.call(Request::NextTimer).await.is_ok() {
                committed_ms = now_ms;
            }
        }
    }

    fn keys_end_ms(&self) -> u64 {
        self.signals.keys_end_ms.load(Ordering::Relaxed)
    }

    async fn activated(&self) {
        self.member.activated(self.activation.clone()).await;
    }

    async fn fire_when_due(&self) {
        self.activated().await;
        let (mut next, mut burst) = (self.signals.next_timer_ms.subscribe(), 1);
        loop {
            let due_ms = *next.borrow_and_update();
            match due_ms.map(|due_ms| due_ms.saturating_sub(self.member.now_ms())) {
                Some(0) => {
                    burst = match self.fire(burst).await {
                        Ok(()) => BURST.min(2 * burst),
                        Err(_) => {
                            sleep(RETRY).await;
                            1
                        }
                    };
                    continue;
                }
                Some(wait_ms) => {
                    let wait = Duration::from_millis(wait_ms.min(LOOK_EVERY_MS));
                    drop(timeout(wait, next.changed()).await);
                }
                None => drop(next.changed().await),
            }
            burst = 1;
        }
    }

    /// Fires a round of up to so many timers. A request for which none is due, or for which the
    /// round has no time left, changes nothing.
    async fn fire(&self, count: usize) -> Result<(), CallError> {
        let began = Instant::now();
        let mut replies = Vec::with_capacity(count);
        for _ in 0..count {
            replies.push(
                self.member
                    .send(crate::Request::plain(Request::Fire.encode()))
                    .await?,
            );
        }
        let mut result = Ok(());
        for reply in replies {
            result = result.and(reply.await.map(drop));
        }
        if self.signals.end_round() {
            // This call waits for the load. Clients then get as much time as the failure has taken.
            self.call(Request::NextTimer).await?;
            sleep(began.elapsed()).await;
        }
        result
    }

    async fn call(&self, request: Request<'_>) -> Result<Vec<u8>, CallError> {
        self.member.call(crate::Request::plain(request.encode())).await
    }

    async fn ask<T: DeserializeOwned>(&self, request: Request<'_>) -> Result<T, CallError> {
        let reply = self.call(request).await?;
        Ok(postcard::from_bytes(&reply).expect("this member has just written it"))
    }
}

fn page(found: Found) -> Result<Page, CallError> {
    let Found { dropped, last, .. } = found;
    let after = found.after.unwrap_or(dropped);
    Ok(Page {
        after,
        first: found
            .first
            .ok_or(CallError::EventsGone { after, dropped, last })?,
        events: found.events,
    })
}
