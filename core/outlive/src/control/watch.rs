//! Follows a region's events and keeps the last known state.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use outlive_fabric::TicketSecret;
use outlive_identity::ConnectError;
use outlive_proto::FromStatus;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{self, ErrorCode, RegionEvent, TakeoverCause, WatchRegionRequest};
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use super::Client;
use super::takeover_report::Predecessor;
use crate::locks::lock;

/// Pause before a broken event stream is requested again.
const PAUSE: Duration = Duration::from_millis(100);
/// Longest pause while the manager refuses the client, since a retry alone cannot change that.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// A region's state according to its events.
#[derive(Clone, Debug, Default)]
pub(crate) struct Watched {
    /// The region's state in the last event.
    pub(crate) region: Option<v1::Region>,
    /// The unit's incarnation in the last event.
    pub(crate) incarnation: u64,
    /// When the manager reported that the owner's connection broke, and the unit's incarnation in
    /// that event.
    pub(crate) owner_lost: Option<(Instant, u64)>,
    /// Since when the region has had an owner without a connection. The owner has not connected
    /// yet, or is gone.
    pub(crate) absent: Option<Instant>,
    /// The owner closed the region.
    pub(crate) closed: bool,
    /// The region was deleted.
    pub(crate) deleted: bool,
    /// The manager wants a report of a takeover, for its log and its console.
    pub(crate) reports_takeover: bool,
    /// A manager sends the events now, as far as is known.
    pub(crate) has_manager: bool,
    /// Number of events, so that a waiting thread can detect a new one.
    pub(crate) events: u64,
}

/// Follows a region's events in the background until dropped.
pub(crate) struct Watch {
    shared: Arc<Shared>,
    task: AbortHandle,
}

#[derive(Default)]
struct Shared {
    state: Mutex<Watched>,
    standby_ticket: Mutex<StandbyTickets>,
    changed: Condvar,
}

impl Watch {
    pub(super) fn start(handle: &Handle, client: Client, request: WatchRegionRequest) -> Self {
        let shared = Arc::new(Shared::default());
        let task = handle
            .spawn(follow(client, request, Arc::clone(&shared)))
            .abort_handle();
        Self { shared, task }
    }

    /// The last known state.
    pub(crate) fn now(&self) -> Watched {
        self.shared.lock().clone()
    }

    /// How many events have arrived. Unlike [`now`](Self::now), this allocates nothing.
    pub(crate) fn events(&self) -> u64 {
        self.shared.lock().events
    }

    /// The owner that a takeover would replace now. `None` before the first event.
    pub(crate) fn predecessor(&self, is_suspected: bool) -> Option<Predecessor> {
        let state = self.shared.lock();
        let region = state.region.as_ref()?;
        let cause = match region.owner_alive {
            true if is_suspected => TakeoverCause::Silent,
            true => TakeoverCause::Asked,
            false if region.owner.is_empty() => TakeoverCause::Closed,
            false => TakeoverCause::Lost,
        };
        let owner = region.owner.clone();
        Some(Predecessor {
            owner,
            cause,
            is_reported: state.reports_takeover,
        })
    }

    /// The standby ticket for the owner of `generation`, if the manager has sent one.
    pub(crate) fn standby_ticket(&self, generation: u64) -> Option<v1::Opened> {
        let successors = &self.shared.standby_ticket().successors;
        successors
            .iter()
            .find(|opened| opened.generation == generation)
            .cloned()
    }

    /// Forgets the ticket for `generation`, which was used or refused. Those for others stay.
    pub(crate) fn spend_standby_ticket(&self, generation: u64) {
        let successors = &mut self.shared.standby_ticket().successors;
        let spent = successors.extract_if(.., |opened| opened.generation == generation);
        drop(StandbyTickets {
            successors: spent.collect(),
            reader: None,
        });
    }

    /// Whether there is a [ticket](Self::standby_ticket).
    pub(crate) fn has_standby_ticket(&self, generation: u64) -> bool {
        let successors = &self.shared.standby_ticket().successors;
        successors.iter().any(|opened| opened.generation == generation)
    }

    /// A handle to the ticket with which a standby backup reads without the manager.
    pub(crate) fn standby_reader(&self) -> StandbyReader {
        StandbyReader(Arc::clone(&self.shared))
    }

    /// A unit names an owner of a later generation than the events have reported. It counts as
    /// alive: what the manager has said of its predecessor does not apply to it.
    pub(crate) fn learn_owner(&self, generation: u64, owner: &str) {
        let state = &mut *self.shared.lock();
        if let Some(region) = state
            .region
            .as_mut()
            .filter(|region| region.generation < generation)
        {
            (region.generation, region.owner, region.owner_alive) = (generation, owner.to_owned(), true);
            (state.owner_lost, state.absent, state.closed) = (None, None, false);
        }
    }

    /// Waits up to `timeout` for an event after number `seen`.
    pub(crate) fn wait(&self, seen: u64, timeout: Duration) -> Watched {
        let state = self.shared.lock();
        let (state, _) = self
            .shared
            .changed
            .wait_timeout_while(state, timeout, |state| state.events == seen)
            .unwrap_or_else(PoisonError::into_inner);
        state.clone()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// See [`Watch::standby_reader`].
pub(crate) struct StandbyReader(Arc<Shared>);

impl StandbyReader {
    /// The newest such ticket, if the manager has sent one.
    pub(crate) fn ticket(&self) -> Option<v1::Opened> {
        self.0.standby_ticket().reader.clone()
    }
}

/// The tickets with which a backup works without the manager. Their secrets are wiped on drop.
#[derive(Default)]
struct StandbyTickets {
    /// For taking the region over at its units: one for each of the next generations.
    successors: Vec<v1::Opened>,
    /// For reading the region, any number of times.
    reader: Option<v1::Opened>,
}

impl Drop for StandbyTickets {
    fn drop(&mut self) {
        for opened in self.successors.iter_mut().chain(&mut self.reader) {
            let members = opened.members.iter_mut().map(|member| &mut member.ticket_secret);
            for secret in members.chain([&mut opened.ticket_secret]) {
                drop(TicketSecret::take_from(std::mem::take(secret)));
            }
        }
    }
}

impl Shared {
    fn standby_ticket(&self) -> MutexGuard<'_, StandbyTickets> {
        lock(&self.standby_ticket)
    }

    fn lock(&self) -> MutexGuard<'_, Watched> {
        lock(&self.state)
    }

    fn apply(&self, event: RegionEvent) {
        let mut state = self.lock();
        let kind = event.kind();
        if event.successor.is_some() {
            *self.standby_ticket() = StandbyTickets {
                successors: event
                    .successor
                    .into_iter()
                    .chain(event.later_successors)
                    .collect(),
                reader: event.standby_reader,
            };
        }
        let region = event.region.unwrap_or_default();
        let absent = !region.owner.is_empty() && !region.owner_alive;
        let now = Instant::now();
        // A new owner is in the catalog a moment before it may connect. What was said of its
        // predecessor, also by an event that is sent only now, does not count against it.
        let is_next = (state.region.as_ref()).is_some_and(|known| known.generation != region.generation);
        if is_next {
            (state.owner_lost, state.absent) = (None, None);
        }
        let is_gone = !region.owner_alive && !is_next;
        state.absent = if absent { state.absent.or(Some(now)) } else { None };
        match kind {
            Kind::OwnerLost if is_gone => state.owner_lost = Some((now, event.incarnation)),
            _ if absent => {}
            _ => state.owner_lost = None,
        }
        state.closed = kind == Kind::OwnerClosed && is_gone;
        state.deleted = kind == Kind::Deleted;
        state.incarnation = event.incarnation;
        state.reports_takeover = event.reports_takeover;
        state.region = Some(region);
        state.has_manager = true;
        state.events += 1;
        drop(state);
        self.changed.notify_all();
    }
}

async fn follow(client: Client, request: WatchRegionRequest, shared: Arc<Shared>) {
    let mut pause = PAUSE;
    loop {
        match client.clone().watch_region(request.clone()).await {
            Ok(stream) => {
                pause = PAUSE;
                let mut stream = stream.into_inner();
                while let Ok(Some(event)) = stream.message().await {
                    shared.apply(event);
                }
                shared.lock().has_manager = false;
            }
            Err(status) => {
                let code = status.control_error().map(|error| error.code);
                if code == Some(ErrorCode::NoSuchRegion) {
                    shared.apply(RegionEvent {
                        kind: Kind::Deleted.into(),
                        ..RegionEvent::default()
                    });
                }
                let refused = std::error::Error::source(&status)
                    .and_then(ConnectError::find)
                    .map_or(code == Some(ErrorCode::NoAccess), ConnectError::is_final);
                pause = if refused {
                    (pause * 2).min(LONGEST_PAUSE)
                } else {
                    PAUSE
                };
                tracing::debug!(region = request.name, %status, "cannot watch, trying again");
            }
        }
        tokio::time::sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loss_of_an_owner_does_not_count_against_a_successor_that_has_yet_to_connect() {
        for late in [Kind::Present, Kind::OwnerLost, Kind::OwnerClosed] {
            let shared = Shared::default();
            let is_suspected = |kind: Kind, generation| {
                shared.apply(RegionEvent {
                    kind: kind.into(),
                    region: Some(v1::Region {
                        owner: "somebody".to_owned(),
                        generation,
                        ..v1::Region::default()
                    }),
                    ..RegionEvent::default()
                });
                let state = shared.lock();
                state.closed || state.owner_lost.is_some()
            };
            assert!(is_suspected(Kind::OwnerLost, 1));
            assert!(!is_suspected(late, 2), "{late:?}");
            assert!(is_suspected(Kind::OwnerLost, 2));
        }
    }

    #[test]
    fn a_late_event_about_an_owner_does_not_count_against_its_living_successor() {
        for kind in [Kind::OwnerClosed, Kind::OwnerLost] {
            for owner_alive in [false, true] {
                let shared = Shared::default();
                let region = v1::Region {
                    owner: "next".to_owned(),
                    owner_alive,
                    ..v1::Region::default()
                };
                shared.apply(RegionEvent {
                    kind: kind.into(),
                    region: Some(region),
                    ..RegionEvent::default()
                });
                let state = shared.lock();
                assert_eq!(
                    state.closed || state.owner_lost.is_some(),
                    !owner_alive,
                    "{kind:?}"
                );
            }
        }
    }
}
