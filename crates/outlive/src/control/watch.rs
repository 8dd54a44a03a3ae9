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

/// Pause before a broken event stream is requested again.
const PAUSE: Duration = Duration::from_millis(100);
/// Longest pause while the manager refuses the client, since a retry alone cannot change that.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// What the events have told about a region.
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
    /// The manager wants a report of a takeover, for its console.
    pub(crate) reports_takeover: bool,
    /// Number of events, so that a waiting thread can detect a new one.
    pub(crate) events: u64,
}

/// Follows a region's events in the background until dropped.
pub(crate) struct Watch {
    shared: Arc<Shared>,
    task: AbortHandle,
}

struct Shared {
    state: Mutex<Watched>,
    standby_ticket: Mutex<StandbyTicket>,
    changed: Condvar,
}

impl Watch {
    pub(super) fn start(handle: &Handle, client: Client, request: WatchRegionRequest) -> Self {
        let shared = Arc::new(Shared {
            state: Mutex::default(),
            standby_ticket: Mutex::default(),
            changed: Condvar::new(),
        });
        let task = handle
            .spawn(follow(client, request, Arc::clone(&shared)))
            .abort_handle();
        Self { shared, task }
    }

    /// The last known state.
    pub(crate) fn now(&self) -> Watched {
        self.shared.lock().clone()
    }

    /// The owner that a takeover would replace now. `None` if the manager wants no report.
    pub(crate) fn predecessor(&self, is_suspected: bool) -> Option<Predecessor> {
        let state = self.shared.lock();
        let region = state.region.as_ref().filter(|_| state.reports_takeover)?;
        let cause = match region.owner_alive {
            true if is_suspected => TakeoverCause::Silent,
            true => TakeoverCause::Asked,
            false if region.owner.is_empty() => TakeoverCause::Closed,
            false => TakeoverCause::Lost,
        };
        let owner = region.owner.clone();
        Some(Predecessor { owner, cause })
    }

    /// Takes the standby ticket for the owner of `generation`, if the manager has sent one.
    pub(crate) fn take_standby_ticket(&self, generation: u64) -> Option<v1::Opened> {
        let mut ticket = self.shared.standby_ticket();
        ticket.0.take_if(|opened| opened.generation == generation)
    }

    /// Whether there is a ticket to [take](Self::take_standby_ticket).
    pub(crate) fn has_standby_ticket(&self, generation: u64) -> bool {
        let ticket = self.shared.standby_ticket();
        let opened = ticket.0.as_ref();
        opened.is_some_and(|opened| opened.generation == generation)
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

/// The ticket for taking the region over at the unit, if there is one. It holds the only copy of
/// the ticket's secret, and wipes it on drop.
#[derive(Default)]
struct StandbyTicket(Option<v1::Opened>);

impl Drop for StandbyTicket {
    fn drop(&mut self) {
        let Some(opened) = &mut self.0 else { return };
        for opened in std::iter::once(&mut opened.ticket_secret)
            .chain(opened.members.iter_mut().map(|member| &mut member.ticket_secret))
        {
            drop(TicketSecret::take_from(std::mem::take(opened)));
        }
    }
}

impl Shared {
    fn standby_ticket(&self) -> MutexGuard<'_, StandbyTicket> {
        self.standby_ticket.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, Watched> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn apply(&self, event: RegionEvent) {
        let mut state = self.lock();
        let kind = event.kind();
        if event.successor.is_some() {
            *self.standby_ticket() = StandbyTicket(event.successor);
        }
        let region = event.region.unwrap_or_default();
        let absent = !region.owner.is_empty() && !region.owner_alive;
        let now = Instant::now();
        state.absent = if absent { state.absent.or(Some(now)) } else { None };
        match kind {
            Kind::OwnerLost => state.owner_lost = Some((now, event.incarnation)),
            _ if absent => {}
            _ => state.owner_lost = None,
        }
        state.closed = kind == Kind::OwnerClosed;
        state.deleted = kind == Kind::Deleted;
        state.incarnation = event.incarnation;
        state.reports_takeover = event.reports_takeover;
        state.region = Some(region);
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
