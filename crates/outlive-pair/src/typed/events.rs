//! The readers and consumers of a state's events.

use std::collections::VecDeque;
use std::fmt::Display;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use tokio::time::sleep;
use tracing::warn;

use super::{Emits, Event, Pair, PairError, format};
use crate::CallError;
use crate::ledger::Page;

/// First and longest wait before a consumer that has failed is called again; it doubles in between.
const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));

tokio::task_local! {
    /// Set while a consumer's handler runs.
    pub(super) static IN_CONSUMER: ();
}

impl<S: Emits> Pair<S> {
    /// The committed events behind the id `after`, in order. With 0 the stream begins at the oldest
    /// event that is [kept](super::State::EVENT_BYTES), and with `None` at the next new one.
    ///
    /// The stream ends when this member stops being primary. Pass the last id to the next primary
    /// to go on without a gap. It also ends after an error.
    ///
    /// # Errors
    /// As for [`query`](Self::query). The call or the stream fails with [`CallError::EventsGone`]
    /// if the next event is no longer kept.
    pub async fn events(
        &self,
        after: Option<u64>,
    ) -> Result<impl Stream<Item = Result<Event<S::Event>, PairError>> + Send + Unpin + use<S>, PairError>
    {
        let first = self.handle.first_page(after).await?;
        let reader = (
            self.handle.clone(),
            first.end(),
            VecDeque::from_iter(decode::<S>(&first)),
        );
        let events = stream::unfold(Some(reader), async |reader| {
            let (handle, mut after, mut ready) = reader?;
            if ready.is_empty() {
                match handle.next_page(after).await.transpose()? {
                    Ok(page) => (after, ready) = (page.end(), decode::<S>(&page).collect()),
                    Err(error) => return Some((Err(error.into()), None)),
                }
            }
            let event = ready.pop_front()?;
            let reader = event.is_ok().then_some((handle, after, ready));
            Some((event, reader))
        });
        Ok(Box::pin(events.fuse()))
    }

    /// The id of the last event, or 0 before the first. A reader that begins behind it can go on at
    /// the next primary even if it has got no event yet.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn last_event_id(&self) -> Result<u64, CallError> {
        self.handle.last_event().await
    }

    /// Runs the consumer with this name whenever this member is primary. It passes each event to
    /// `handle` at least once, in order, and up to 100 at a time.
    ///
    /// The consumer's position is part of the state. It advances when `handle` has succeeded, or
    /// [acknowledges](Self::acknowledge) an event. If `handle` fails, or the role ends and cancels
    /// it, the other events are passed again. After a failure it gets one event, and twice as many
    /// with each success. A new consumer begins at the oldest event that is kept. On a restored or
    /// copied region, it waits for `outlive activate`.
    ///
    /// No event is dropped before every consumer has handled it. So while one is behind by
    /// [`EVENT_BYTES`](super::State::EVENT_BYTES), timers wait, and all commands are refused except
    /// those that a `handle` submits in its own task.
    ///
    /// # Errors
    /// It returns as [`while_primary`](Self::while_primary) does.
    pub async fn consume<F, E>(
        &self,
        name: &str,
        mut handle: impl FnMut(Vec<Event<S::Event>>) -> F,
    ) -> Result<(), CallError>
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        while let Some(generation) = self.handle.member().tenure().await {
            let deliver = async {
                let mut wait = RETRY.0;
                loop {
                    let Err(why) = self.deliver(name, &mut handle).await else {
                        wait = RETRY.0;
                        continue;
                    };
                    warn!(
                        consumer = name,
                        why, "the consumer has failed, and is tried again"
                    );
                    self.handle.note_failed(name, &why);
                    sleep(wait).await;
                    wait = RETRY.1.min(2 * wait);
                }
            };
            self.handle.member().during(generation, deliver).await;
        }
        self.ending()
    }

    /// Commits that a consumer has handled the events up to this id, so that it does not get them
    /// again if its handler fails at a later one.
    ///
    /// # Errors
    /// [`CallError`]; [`CallError::Failed`] if the state has no such consumer.
    pub async fn acknowledge(&self, consumer: &str, id: u64) -> Result<(), CallError> {
        self.handle.note_handled(consumer, id).await
    }

    /// Keeps no more events for a consumer that the program no longer runs.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn forget_consumer(&self, name: &str) -> Result<(), CallError> {
        self.handle.forget_consumer(name).await
    }

    /// For `outlive-testing`: as [`events`](Self::events), without waiting for new ones.
    #[doc(hidden)]
    pub async fn events_so_far(&self, mut after: u64) -> Result<Vec<Event<S::Event>>, PairError> {
        let mut events = Vec::new();
        loop {
            let page = self.handle.first_page(Some(after)).await?;
            if page.is_empty() {
                return events.into_iter().collect();
            }
            events.extend(decode::<S>(&page));
            after = page.end();
        }
    }

    async fn deliver<F, E>(
        &self,
        name: &str,
        handle: impl FnOnce(Vec<Event<S::Event>>) -> F,
    ) -> Result<(), String>
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let page = self.handle.unhandled(name).await.map_err(text)?;
        let events = decode::<S>(&page).collect::<Result<_, _>>().map_err(text)?;
        IN_CONSUMER.scope((), handle(events)).await.map_err(text)?;
        self.handle.note_handled(name, page.end()).await.map_err(text)
    }
}

fn decode<S: Emits>(page: &Page) -> impl Iterator<Item = Result<Event<S::Event>, PairError>> {
    page.events().map(|(id, bytes)| {
        let data =
            format::read_bare::<S, _>("event", bytes).map_err(|error| PairError::Event { id, error })?;
        Ok(Event { id, data })
    })
}

fn text(error: impl Display) -> String {
    error.to_string()
}
