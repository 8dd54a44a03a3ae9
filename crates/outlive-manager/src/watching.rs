//! Streams of a region's events.

use std::sync::Arc;

use outlive_fabric::RegionId;
use outlive_identity::Caller;
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{Opened, RegionEvent, Successor, WatchRegionRequest};
use tokio::sync::broadcast::error::RecvError;
use tokio::time::Instant;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::access::Want;
use crate::limits;
use crate::managed_unit::ManagedUnit;
use crate::parts::KnownRegion;
use crate::shared::ManagerState;

/// Events that wait for gRPC's flow control. Further ones wait in the broadcast channel, which is
/// bounded.
const STREAM_QUEUE: usize = 1;

/// The state of a watcher that stands by as a successor.
struct Standby {
    successor: Successor,
    /// For which attachments to the region's units, and which generations there, its tickets were
    /// made.
    stands_for: Option<Vec<(u64, u64)>>,
    /// When it gets its next ticket.
    renewal: Instant,
}

impl Standby {
    fn new(successor: Successor) -> Self {
        Self {
            successor,
            stands_for: None,
            renewal: Instant::now(),
        }
    }
}

/// Waits until `then`, or forever.
async fn at(then: Option<Instant>) {
    match then {
        Some(then) => tokio::time::sleep_until(then).await,
        None => std::future::pending().await,
    }
}

impl ManagerState {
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
        let share = self.share(&self.watchers, &caller)?;
        // Subscribe before the access check, so that a right that is lost in between is noticed.
        let mut rights = self.units.rights();
        let region = self.units.authorised(&caller, &Want::See(&name))?;
        let successor = successor.filter(|_| mirrors || region.members.is_none());
        let region = region.id;
        let mut kinds = self.regions.watch(region);
        let mut standby = successor.map(Standby::new);
        let (events, stream) = tokio::sync::mpsc::channel(STREAM_QUEUE);
        tokio::spawn(async move {
            let _share = share;
            let mut kind = Kind::Present;
            let mut last = None;
            while let Some(event) = self.region_event(region, kind, &mut last) {
                if let Err(error) = self.still_sees(&caller, &name, region) {
                    drop(events.send(Err(error.into())).await);
                    return;
                }
                let is_last = kind == Kind::Deleted;
                if events.send(Ok(event)).await.is_err() || is_last {
                    return;
                }
                // The ticket comes after the event, which does not wait for it.
                if let Some(standby) = &mut standby
                    && let Some(opened) = self.renew_standby_ticket(&caller, &name, region, standby).await
                    && let Some(event) = self.region_event(region, Kind::Present, &mut last)
                {
                    let successor = Some(opened);
                    if events.send(Ok(RegionEvent { successor, ..event })).await.is_err() {
                        return;
                    }
                }
                let renewal = standby.as_ref().map(|standby| standby.renewal);
                let next = loop {
                    let lost = tokio::select! {
                        next = kinds.recv() => break next,
                        () = at(renewal) => break Ok(Kind::Present),
                        changed = rights.changed() => changed.is_err(),
                        () = events.closed() => return,
                    };
                    match self.still_sees(&caller, &name, region) {
                        Ok(()) if !lost => {}
                        Ok(()) => return,
                        Err(error) => {
                            drop(events.send(Err(error.into())).await);
                            return;
                        }
                    }
                };
                kind = match next {
                    Ok(kind) => kind,
                    Err(RecvError::Lagged(_)) => Kind::Present,
                    Err(RecvError::Closed) => Kind::Deleted,
                };
            }
        });
        Ok(ReceiverStream::new(stream))
    }

    /// Another ticket for a successor, if its present one is void or will soon expire.
    async fn renew_standby_ticket(
        &self,
        caller: &Caller,
        name: &str,
        region: RegionId,
        standby: &mut Standby,
    ) -> Option<Opened> {
        let is_due = Instant::now() >= standby.renewal;
        if is_due {
            standby.renewal = Instant::now() + limits::SUCCESSOR_RENEWAL;
        }
        let known = self.units.identified(region)?;
        let stands_for = |known: &KnownRegion| {
            let on = |unit: &Arc<ManagedUnit>| {
                let generation = unit.catalog.identified(region).map_or(0, |part| part.generation);
                let attachment = unit.attached();
                (
                    attachment.map_or(0, |attachment| attachment.manager_generation()),
                    generation,
                )
            };
            Some(known.units.iter().map(on).collect::<Vec<_>>())
        };
        if !is_due && standby.stands_for == stands_for(&known) {
            return None;
        }
        match self
            .issue_standby_ticket(caller, name, standby.successor.clone())
            .await
        {
            Ok(opened) => {
                standby.stands_for = self.units.identified(region).as_ref().and_then(stands_for);
                Some(opened)
            }
            Err(error) => {
                tracing::debug!(name, caller = %caller.name, %error, "a successor has to ask when it takes over");
                None
            }
        }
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
                region: Some(self.region_of(&region)),
                // Of a region with several copies, no unit's restart concerns all.
                incarnation: match &region.members {
                    None => region.units.first().map_or(0, |unit| unit.incarnation()),
                    Some(_) => 0,
                },
                kind: kind.into(),
                successor: None,
                reports_takeover: self.takeovers.is_kept(),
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
