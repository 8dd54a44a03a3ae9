//! Streams of a region's events.

use std::sync::Arc;

use outlive_fabric::RegionId;
use outlive_identity::Caller;
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{RegionEvent, Successor, WatchRegionRequest};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::access::quota::Quota;
use crate::access::rights::Want;
use crate::limits;
use crate::ownership::successors::{StandbyTickets, issue_standby_tickets};
use crate::site::units::Units;
use crate::status::Inspector;
use crate::unit::managed_unit::ManagedUnit;
use crate::unit::region_table::LockFor;

/// Events that wait for gRPC's flow control. Further ones wait in the broadcast channel, which is
/// bounded.
const STREAM_QUEUE: usize = 1;

type Events = mpsc::Sender<Result<RegionEvent, Status>>;

/// A stream of one caller about one region.
struct Watcher {
    watches: Arc<Watches>,
    caller: Caller,
    name: String,
    region: RegionId,
    events: Events,
}

/// Serves the streams of all watchers.
#[derive(Debug)]
pub(crate) struct Watches {
    pub(crate) units: Arc<Units>,
    pub(crate) inspector: Arc<Inspector>,
    pub(crate) quota: Arc<Quota>,
}

impl Watches {
    /// Streams the events of a region, beginning with its current state. The stream ends after
    /// `DELETED`, and as soon as the caller may not see the region any more.
    ///
    /// # Errors
    /// `NO_SUCH_REGION`; `LIMIT` when too many streams watch regions.
    pub(crate) async fn watch(
        self: Arc<Self>,
        caller: Caller,
        request: WatchRegionRequest,
    ) -> Result<impl Stream<Item = Result<RegionEvent, Status>> + Send + 'static, ControlError> {
        let WatchRegionRequest {
            name,
            successor,
            mirrors,
        } = request;
        self.units.ready().await?;
        let share = self.units.share(&self.quota, &caller)?;
        // Subscribe before the access check, so that a right that is lost in between is noticed.
        let rights = self.units.rights();
        let region = self.units.authorised(&caller, &Want::See(&name))?;
        let successor = successor.filter(|_| mirrors || region.members.is_none());
        let region = region.id;
        let kinds = self.units.regions.watch(region);
        let standby = successor.map(|successor| (successor, self.units.regions.watch(region)));
        let (events, stream) = mpsc::channel(STREAM_QUEUE);
        let watcher = Watcher {
            watches: self,
            caller,
            name,
            region,
            events,
        };
        tokio::spawn(async move {
            let _share = share;
            let (telling, ended) = oneshot::channel::<()>();
            // Concurrently, so that no event waits for a unit that is slow to take a ticket.
            let events = async {
                let _telling = telling;
                watcher.send_events(kinds, rights).await;
            };
            let tickets = async {
                if let Some((successor, kinds)) = standby {
                    watcher.renew_standby_tickets(&successor, kinds, ended).await;
                }
            };
            tokio::join!(biased; events, tickets);
        });
        Ok(ReceiverStream::new(stream))
    }

    /// Checks that a watcher may still see its region. A region that is gone passes: its watchers
    /// are told of the deletion.
    fn still_sees(&self, caller: &Caller, name: &str, region: RegionId) -> Result<(), ControlError> {
        if self.units.identified(region).is_none() {
            return Ok(());
        }
        self.units.authorise(caller, &Want::See(name))
    }

    /// An event with the region's current state. `last` keeps that state for the event that reports
    /// the deletion. Returns `None` only if the region was deleted before its first event.
    fn region_event(
        &self,
        region: RegionId,
        kind: Kind,
        last: &mut Option<RegionEvent>,
    ) -> Option<RegionEvent> {
        let event = match self.units.identified(region) {
            Some(region) => RegionEvent {
                region: Some(self.inspector.region_of(&region)),
                // Of a region with several mirrors, no unit's restart concerns all.
                incarnation: match &region.members {
                    None => region.units.first().map_or(0, |unit| unit.incarnation()),
                    Some(_) => 0,
                },
                kind: kind.into(),
                reports_takeover: true,
                ..RegionEvent::default()
            },
            None => RegionEvent {
                kind: Kind::Deleted.into(),
                ..last.take()?
            },
        };
        *last = Some(event.clone());
        Some(event)
    }
}

impl Watcher {
    /// Sends the region's events until the stream is to end.
    async fn send_events(&self, mut kinds: Receiver<Kind>, mut rights: watch::Receiver<u64>) {
        let (mut kind, mut last) = (Some(Kind::Present), None);
        loop {
            // First, so that the event has a newer state than any that went before it.
            let Ok(place) = self.events.reserve().await else {
                return;
            };
            if let Err(error) = self.watches.still_sees(&self.caller, &self.name, self.region) {
                return place.send(Err(error.into()));
            }
            match kind.map(|kind| self.watches.region_event(self.region, kind, &mut last)) {
                None => drop(place),
                Some(None) => return,
                Some(Some(event)) if event.kind() == Kind::Deleted => return place.send(Ok(event)),
                Some(Some(event)) => place.send(Ok(event)),
            }
            kind = tokio::select! {
                next = kinds.recv() => Some(match next {
                    Ok(kind) => kind,
                    Err(RecvError::Lagged(_)) => Kind::Present,
                    Err(RecvError::Closed) => Kind::Deleted,
                }),
                changed = rights.changed() => match changed {
                    Ok(()) => None,
                    Err(_ended) => return,
                },
                () = self.events.closed() => return,
            };
        }
    }

    /// Sends a successor its tickets, and new ones when those are void, will soon expire, or lack a
    /// unit. Returns after the events have `ended`.
    async fn renew_standby_tickets(
        &self,
        successor: &Successor,
        mut kinds: Receiver<Kind>,
        mut ended: oneshot::Receiver<()>,
    ) {
        let (mut reason, mut pause) = (LockFor::Change, limits::SUCCESSOR_RETRY);
        let mut recalls = self.watches.units.regions.recalls(self.region);
        loop {
            // First, so that a change during the calls to the units counts as one.
            recalls.mark_unchanged();
            let stands_for = self.circumstances();
            let (caller, name) = (&self.caller, self.name.as_str());
            let Watches { units, inspector, .. } = &*self.watches;
            let issued = issue_standby_tickets(units, inspector, caller, name, successor.clone(), reason);
            let (is_complete, is_refused) = match issued.await {
                Ok(tickets) => (self.send_tickets(tickets).await, false),
                Err(error) => {
                    tracing::debug!(name, caller = %caller.name, %error, "a successor has to ask when it takes over");
                    (false, true)
                }
            };
            let mut due = Instant::now()
                + if is_complete {
                    limits::SUCCESSOR_RENEWAL
                } else {
                    pause
                };
            (reason, pause) = match is_complete {
                true => (LockFor::Change, limits::SUCCESSOR_RETRY),
                false => (LockFor::Background, (pause * 2).min(limits::SUCCESSOR_RENEWAL)),
            };
            loop {
                if self.circumstances() != stands_for {
                    (due, reason, pause) = (Instant::now(), LockFor::Change, limits::SUCCESSOR_RETRY);
                }
                tokio::select! {
                    biased;
                    _ = &mut ended => return,
                    () = sleep_until(due) => break,
                    recalled = recalls.changed() => match recalled {
                        Ok(()) => break,
                        Err(_deleted) => return,
                    },
                    next = kinds.recv() => match next {
                        Err(RecvError::Closed) => return,
                        _ if is_refused => break,
                        _ => {}
                    },
                }
            }
        }
    }

    /// Returns whether they are complete.
    async fn send_tickets(&self, tickets: StandbyTickets) -> bool {
        if let Ok(place) = self.events.reserve().await
            && let Some(event) = self.watches.region_event(self.region, Kind::Present, &mut None)
        {
            let mut successors = tickets.successors.into_iter();
            place.send(Ok(RegionEvent {
                successor: successors.next(),
                later_successors: successors.collect(),
                standby_reader: Some(tickets.reader),
                ..event
            }));
        }
        tickets.is_complete
    }

    /// What standby tickets are valid for: the attachment to each of the region's units, and the
    /// region's generation there; `None` for a unit that has no part yet. The revision of the
    /// members tells a part from an earlier one, whose tickets went with it.
    fn circumstances(&self) -> Vec<(u64, Option<(u64, u64)>)> {
        let on = |unit: &Arc<ManagedUnit>| {
            let attachment = unit.attached();
            let part = unit.catalog.part(self.region);
            (
                attachment.map_or(0, |attachment| attachment.manager_generation()),
                part.map(|(part, members)| (part.generation, members.map_or(0, |members| members.revision))),
            )
        };
        let known = self.watches.units.identified(self.region);
        known.iter().flat_map(|known| &known.units).map(on).collect()
    }
}
