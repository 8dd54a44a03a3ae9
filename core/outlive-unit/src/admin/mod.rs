//! The admin service, with which a manager programs this unit.

mod convert;
pub(crate) mod network;
mod stream;

use std::sync::Arc;

use outlive_audit::{Act, Entry};
use outlive_identity::ServerTls;
use outlive_proto::v1::unit_admin_server::UnitAdmin;
use outlive_proto::v1::unit_watch_server::UnitWatch;
use outlive_proto::v1::{
    ActivityRequest, ActivityResponse, AdmitRequest, AdviseLeavingRequest, AttachRequest, AttachResponse,
    Build, CertifyRequest, CertifyResponse, ConnectionsRequest, ConnectionsResponse, DescribeRequest, Done,
    ErrorCode, EventsRequest, ExchangeHostsResponse, FenceRequest, GrowRequest, GrowResponse, HostList,
    ManagerStateRequest, ManagerStateResponse, PrepareRequest, ProgramRequest, RaiseFormatRequest,
    RecallRequest, RecallResponse, RevokeRequest, StopResponse, UnitStateRequest, UnitStateResponse,
    VerifyRequest, ViewsRequest, ViewsResponse, WithdrawRequest,
};
use outlive_proto::{ControlError, UnitEvents};
use tonic::{Request, Response, Status};

use crate::core::Core;
use crate::gate::Attached;
use crate::pages::Durable;
use crate::stop::Reach;
use stream::EventStream;

/// Implements `UnitAdmin`. A call runs on tokio's blocking threads if it may wait for a flush, for
/// connections to stop, or for a manager that is attaching.
#[derive(Clone)]
pub struct AdminService {
    core: Arc<Core>,
    /// Held during `Activity`, so that a stalled disk blocks one thread and not one for each call.
    probing: Arc<tokio::sync::Mutex<()>>,
    /// The runtime's threads also answer the manager's pings, so they must never wait for a disk.
    is_pinged: bool,
    /// The same for `Views`.
    viewing: Arc<tokio::sync::Mutex<()>>,
    /// The listener's certificate. `None` for a manager in this process.
    tls: Option<ServerTls>,
}

impl AdminService {
    pub(crate) fn new(core: Arc<Core>) -> Self {
        Self {
            core,
            probing: Arc::default(),
            is_pinged: false,
            viewing: Arc::default(),
            tls: None,
        }
    }

    /// Runs a call of the manager of `generation`. No other manager can attach until the call has
    /// ended.
    async fn call<T: Send + 'static>(
        &self,
        generation: u64,
        work: impl FnOnce(&Core) -> Result<T, ControlError> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        self.blocking(move |core| {
            let _present = core.gate.pass(generation)?;
            work(core)
        })
        .await
    }

    /// Like [`call`](Self::call), for work that never blocks: it runs on the current thread.
    /// Handing a few microseconds of work to another thread takes a hundred, and a takeover waits
    /// for several such calls.
    async fn call_inline<T: Send + 'static>(
        &self,
        generation: u64,
        work: impl FnOnce(&Core) -> Result<T, ControlError> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        if let Some(passed) = self.core.gate.try_pass(generation) {
            let _present = passed?;
            return Ok(Response::new(work(&self.core)?));
        }
        self.call(generation, work).await
    }

    /// Like [`call_inline`](Self::call_inline), for work that rarely blocks. `work` gets a flag
    /// that says whether it may block, and returns `None` if it would have to but may not.
    async fn call_inline_if_possible<T: Send + 'static>(
        &self,
        generation: u64,
        work: impl Fn(&Core, bool) -> Result<Option<T>, ControlError> + Send + Sync + 'static,
    ) -> Result<Option<T>, Status> {
        let work = Arc::new(work);
        let first = Arc::clone(&work);
        let done = match self.is_pinged {
            true => None,
            false => self
                .call_inline(generation, move |core| first(core, false))
                .await?
                .into_inner(),
        };
        match done {
            Some(done) => Ok(Some(done)),
            None => Ok(self
                .call(generation, move |core| work(core, true))
                .await?
                .into_inner()),
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Core) -> Result<T, ControlError> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        let core = Arc::clone(&self.core);
        let outcome = tokio::task::spawn_blocking(move || work(&core)).await;
        let outcome =
            outcome.map_err(|error| Status::internal(format!("the unit's call did not end: {error}")))?;
        Ok(Response::new(outcome?))
    }
}

#[tonic::async_trait]
impl UnitAdmin for AdminService {
    type EventsStream = UnitEvents;

    async fn attach(&self, request: Request<AttachRequest>) -> Result<Response<AttachResponse>, Status> {
        let vouched = request.extensions().get::<network::Vouched>().cloned();
        let AttachRequest {
            proof,
            manager,
            instance,
            again,
            after,
            keep_standby_tickets,
            build,
        } = request.into_inner();
        let is_proven = vouched.is_some() || self.core.options.secret.accepts(&proof);
        // A manager with a certificate sends its epoch in place of the secret.
        let is_of_other_epoch =
            vouched.is_some() && self.core.hosts.get().is_some_and(|hosts| !hosts.admits(&proof));
        let manager = vouched.map_or(manager, |network::Vouched(name)| name.to_string());
        let audit = self.core.options.audit.clone();
        if !is_proven {
            tracing::warn!(%manager, "a manager without the secret tried to attach");
            let reason = "this manager cannot prove that it may program the unit";
            audit.record(&Entry::refused(Act::Attach, reason).by(manager));
            return Err(ControlError::new(ErrorCode::NoAccess, reason).into());
        }
        if is_of_other_epoch {
            let reason = "the site was recovered, and only one of this manager and this unit belongs to it";
            audit.record(&Entry::refused(Act::Attach, reason).by(manager));
            return Err(ControlError::new(ErrorCode::NoAccess, reason).into());
        }
        // Dropped with this call, when the manager has given up on it.
        let awaited = Arc::new(());
        let is_awaited = {
            let awaited = Arc::downgrade(&awaited);
            move || awaited.strong_count() > 0
        };
        let name = manager.clone();
        let attached = self.blocking(move |core| {
            let mut attached = core.gate.close();
            // An older manager would fence the active one, and then fail to read the catalog.
            let build = build.unwrap_or_default();
            build.check_supports(core.volume.format_level(), "this manager")?;
            let is_late = after.is_some_and(|after| after != attached.generation);
            if is_late || again && core.presence.is_succeeded(&instance) {
                let reason = "another manager has attached meanwhile";
                let superseded = ControlError::new(ErrorCode::Superseded, reason);
                return Err(superseded.at_generation(attached.generation));
            }
            core.attach(&mut attached, &name, instance, keep_standby_tickets, is_awaited)
        });
        let attached = attached.await;
        drop(awaited);
        let entry = match &attached {
            Ok(attached) => Entry::done(Act::Attach).generation(attached.get_ref().manager_generation),
            Err(status) => Entry::failed(Act::Attach, status.message()),
        };
        audit.record(&entry.by(manager));
        attached
    }

    async fn raise_format(&self, request: Request<RaiseFormatRequest>) -> Result<Response<Done>, Status> {
        const { assert!(outlive_media::superblock::VERSION == outlive_proto::formats::NEWEST) };
        let request = request.into_inner();
        self.call(request.manager_generation, move |core| {
            Build::current().check_supports(request.format_level, "this unit")?;
            let raised = core.volume.raise_format_level(request.format_level);
            raised.map(|()| Done {}).map_err(|error| core.media_error(&error))
        })
        .await
    }

    async fn grow(&self, request: Request<GrowRequest>) -> Result<Response<GrowResponse>, Status> {
        let request = request.into_inner();
        self.call(request.manager_generation, move |core| {
            for free in convert::extents(request.free.as_slice()) {
                core.trim(free)?;
            }
            for held in convert::extents(request.held.as_slice()) {
                core.allocate(held)?;
            }
            let grown = core.volume.make_room(request.allocatable_len);
            grown.map_err(|error| core.media_error(&error))?;
            Ok(GrowResponse {
                allocatable_len: core.volume.geometry().allocatable_len,
                growable_bytes: core.volume.growable_bytes().unwrap_or(0),
                shortfall_bytes: core.volume.shortfall_bytes(),
            })
        })
        .await
    }

    async fn prepare(&self, request: Request<PrepareRequest>) -> Result<Response<Done>, Status> {
        let PrepareRequest {
            manager_generation,
            extents,
            writes,
        } = request.into_inner();
        let extents = convert::extents(&extents);
        let writes: Vec<_> = writes
            .into_iter()
            .map(|write| (write.offset, write.bytes))
            .collect();
        self.call(manager_generation, move |core| {
            core.prepare(&extents, &writes).map(|()| Done {})
        })
        .await
    }

    async fn program(&self, request: Request<ProgramRequest>) -> Result<Response<Done>, Status> {
        let ProgramRequest {
            manager_generation,
            region,
            extents,
            data_len,
            min_generation,
        } = request.into_inner();
        let region = convert::region(&region)?;
        let extents = convert::extents(&extents);
        self.call(manager_generation, move |core| {
            core.program(region, &extents, data_len, min_generation)
                .map(|()| Done {})
        })
        .await
    }

    async fn withdraw(&self, request: Request<WithdrawRequest>) -> Result<Response<StopResponse>, Status> {
        let WithdrawRequest {
            manager_generation,
            region,
        } = request.into_inner();
        let region = convert::region(&region)?;
        self.call(manager_generation, move |core| {
            Ok(StopResponse {
                stopped: core.withdraw(region)?,
            })
        })
        .await
    }

    async fn admit(&self, request: Request<AdmitRequest>) -> Result<Response<Done>, Status> {
        let request = request.into_inner();
        let manager_generation = request.manager_generation;
        let grant = convert::grant(request)?;
        self.call_inline(manager_generation, move |core| {
            core.store_ticket(grant).map(|()| Done {})
        })
        .await
    }

    async fn fence(&self, request: Request<FenceRequest>) -> Result<Response<StopResponse>, Status> {
        let FenceRequest {
            manager_generation,
            region,
            min_generation,
            including_current,
        } = request.into_inner();
        let region = convert::region(&region)?;
        let reach = if including_current {
            Reach::Through
        } else {
            Reach::Below
        };
        let fence = self.call_inline(manager_generation, move |core| {
            core.begin_fence(region, min_generation, reach)
        });
        let fence = fence.await?.into_inner();
        let stops_nobody = fence.stops_nobody();
        let confirm = move |core: &Core| {
            Ok(StopResponse {
                stopped: core.await_fence_and_audit(fence)?,
            })
        };
        if stops_nobody && !self.is_pinged {
            self.call_inline(manager_generation, confirm).await
        } else {
            self.call(manager_generation, confirm).await
        }
    }

    async fn revoke(&self, request: Request<RevokeRequest>) -> Result<Response<StopResponse>, Status> {
        let request = request.into_inner();
        let manager_generation = request.manager_generation;
        let revocation = convert::revocation(request)?;
        self.call(manager_generation, move |core| {
            Ok(StopResponse {
                stopped: core.revoke(&revocation)?,
            })
        })
        .await
    }

    async fn describe(&self, request: Request<DescribeRequest>) -> Result<Response<Done>, Status> {
        let DescribeRequest {
            manager_generation,
            region,
            page,
            placed_only,
        } = request.into_inner();
        let region = convert::region(&region)?;
        let durable = match placed_only {
            true => Durable::WithNext,
            false => Durable::AtOnce,
        };
        let write = move |core: &Core, may_wait| core.write_page(region, &page, durable, may_wait);
        if placed_only {
            self.call_inline_if_possible(manager_generation, write).await?;
        } else {
            self.call(manager_generation, move |core| write(core, true))
                .await?;
        }
        Ok(Response::new(Done {}))
    }

    async fn recall(&self, request: Request<RecallRequest>) -> Result<Response<RecallResponse>, Status> {
        let RecallRequest {
            manager_generation,
            region,
            keep_tickets,
        } = request.into_inner();
        let region = convert::region(&region)?;
        let recall = move |core: &Core, may_wait| core.recall(region, keep_tickets, may_wait);
        let page = self.call_inline_if_possible(manager_generation, recall).await?;
        Ok(Response::new(RecallResponse {
            page: page.unwrap_or_default(),
        }))
    }

    async fn connections(
        &self,
        request: Request<ConnectionsRequest>,
    ) -> Result<Response<ConnectionsResponse>, Status> {
        let ConnectionsRequest {
            manager_generation,
            region,
        } = request.into_inner();
        let region = convert::region_or_all(&region)?;
        self.call_inline(manager_generation, move |core| {
            Ok(ConnectionsResponse {
                connections: core.live(region),
            })
        })
        .await
    }

    async fn events(&self, request: Request<EventsRequest>) -> Result<Response<UnitEvents>, Status> {
        let generation = request.into_inner().manager_generation;
        // Subscribe while the manager is known to be the current one, so that the event that
        // supersedes it is not missed.
        self.call(generation, move |core| {
            let presence_guard = core.presence.begin(generation);
            let events = EventStream::new(core.events.subscribe(), presence_guard);
            Ok(Box::pin(events) as UnitEvents)
        })
        .await
    }

    async fn activity(
        &self,
        request: Request<ActivityRequest>,
    ) -> Result<Response<ActivityResponse>, Status> {
        let request = request.into_inner();
        let busy = |_| ControlError::new(ErrorCode::Limit, "an earlier call still reads the medium");
        let turn = Arc::clone(&self.probing).try_lock_owned().map_err(busy)?;
        self.blocking(move |core| {
            let _turn = turn;
            // The call programs nothing, so the next manager need not wait for its end.
            drop(core.gate.pass(request.manager_generation)?);
            let regions = request
                .probes
                .into_iter()
                .filter_map(|probe| core.activity(probe));
            Ok(ActivityResponse {
                regions: regions.collect(),
            })
        })
        .await
    }

    async fn views(&self, request: Request<ViewsRequest>) -> Result<Response<ViewsResponse>, Status> {
        let request = request.into_inner();
        let turn = Arc::clone(&self.viewing).lock_owned().await;
        self.blocking(move |core| {
            let _turn = turn;
            drop(core.gate.pass(request.manager_generation)?);
            let views = request.probes.iter().map(|probe| core.view(probe));
            let floors = request.probes.iter().map(|probe| core.floor(probe));
            Ok(ViewsResponse {
                views: views.map(Option::unwrap_or_default).collect(),
                floors: floors.map(Option::unwrap_or_default).collect(),
            })
        })
        .await
    }

    async fn advise_leaving(&self, request: Request<AdviseLeavingRequest>) -> Result<Response<Done>, Status> {
        let request = request.into_inner();
        self.call_inline(request.manager_generation, |core| {
            core.advice.send_replace(crate::advice::Advice {
                awaited: request.awaited,
                lack: request.lack.map(|lack| (lack, tokio::time::Instant::now())),
            });
            Ok(Done {})
        })
        .await
    }

    async fn verify(&self, request: Request<VerifyRequest>) -> Result<Response<Done>, Status> {
        let request = request.into_inner();
        self.call_inline(request.manager_generation, move |core| {
            let region = convert::region(&request.region)?;
            let known = core
                .registry()
                .regions
                .get(&region)
                .map(|known| Arc::clone(&known.translation));
            match known {
                Some(translation) if request.by_client => {
                    for extent in translation.extents() {
                        core.volume.medium().distrust_cache(extent.range());
                    }
                }
                Some(_) => core.scrub().request(region),
                // This bounds the open requests.
                None => {}
            }
            Ok(Done {})
        })
        .await
    }

    async fn certify(&self, request: Request<CertifyRequest>) -> Result<Response<CertifyResponse>, Status> {
        let (request, tls) = (request.into_inner(), self.tls.clone());
        self.blocking(move |core| {
            // Not held while files are written: a slow disk must not delay the next manager.
            drop(core.gate.pass(request.manager_generation)?);
            let Some(tls) = tls else {
                return Ok(CertifyResponse::default());
            };
            let installed = match request.certificate.as_str() {
                "" => Ok(()),
                certificate => tls.install(certificate, &request.authorities),
            };
            let installed = installed.and_then(|()| match request.predecessors.as_str() {
                "" => Ok(()),
                predecessors => tls.set_predecessors(predecessors),
            });
            let installed = installed.and_then(|()| tls.installed());
            let installed =
                installed.map_err(|error| ControlError::new(ErrorCode::Invalid, error.to_string()))?;
            let (certificate, authorities) = installed.unwrap_or_default();
            Ok(CertifyResponse {
                certificate,
                authorities,
                predecessors: tls.predecessors().pem(),
            })
        })
        .await
    }

    async fn unit_state(
        &self,
        request: Request<UnitStateRequest>,
    ) -> Result<Response<UnitStateResponse>, Status> {
        self.call(request.into_inner().manager_generation, |core| Ok(core.state()))
            .await
    }
}

#[tonic::async_trait]
impl UnitWatch for AdminService {
    async fn manager_state(
        &self,
        request: Request<ManagerStateRequest>,
    ) -> Result<Response<ManagerStateResponse>, Status> {
        let mut state = self.core.presence.state();
        if let Some(standby) = request.into_inner().standby {
            state.absent_ms = state
                .absent_ms
                .map(|ms| ms.saturating_sub(self.core.standbys.delay_ms(&standby)));
            self.core.standbys.record(standby);
        }
        Ok(Response::new(ManagerStateResponse {
            data_address: self.core.data_address(),
            standbys: Some(self.core.standbys.heard()),
            ..state
        }))
    }

    async fn exchange_hosts(
        &self,
        request: Request<HostList>,
    ) -> Result<Response<ExchangeHostsResponse>, Status> {
        let known = self.core.hosts.get_or_init(Default::default);
        known.offer(request.into_inner());
        Ok(Response::new(ExchangeHostsResponse {
            hosts: Some(known.list()),
            unit: self.core.volume.geometry().unit.0.to_vec(),
        }))
    }
}

impl Core {
    /// Makes the caller the only manager, once the calls in progress have ended. Stops the previous
    /// manager's connection to the catalog, and voids its tickets except for those to keep. Changes
    /// nothing if the caller gave up while this waited: that caller has called again, and its first
    /// call would supersede the second.
    fn attach(
        &self,
        attached: &mut Attached,
        manager: &str,
        instance: Vec<u8>,
        keep_standby_tickets: bool,
        is_awaited: impl FnOnce() -> bool,
    ) -> Result<AttachResponse, ControlError> {
        if !is_awaited() {
            tracing::warn!(%manager, "a manager gave up attaching");
            return Err(ControlError::new(
                ErrorCode::TimedOut,
                "the manager gave up attaching",
            ));
        }
        attached.served = false;
        let generation = self
            .volume
            .raise_manager_generation()
            .map_err(|error| self.media_error(&error))?;
        attached.generation = generation;
        attached.has_new_medium |= generation == 1;
        self.presence.expect(generation, instance);
        let ticket_holders = self.registry().change_manager(keep_standby_tickets);
        self.fence(self.catalog_id(), generation, Reach::Below)?;
        attached.served = true;
        self.events.send(crate::events::Event::Attached(generation));
        tracing::info!(%manager, generation, "manager attached");
        let geometry = self.volume.geometry();
        let (data_tls, data_certificate) = self.data_tls();
        Ok(AttachResponse {
            manager_generation: generation,
            incarnation: self.volume.incarnation(),
            unit: geometry.unit.0.to_vec(),
            allocatable_start: geometry.allocatable_start,
            allocatable_len: geometry.allocatable_len,
            catalog_region: geometry.catalog_region.to_vec(),
            catalog_len: geometry.catalog_data_len(),
            data_address: self.data_address(),
            data_tls: data_tls.into(),
            data_certificate,
            strongest: convert::level(self.volume.medium().persistence()).into(),
            connections: self.live(None),
            zone: self.zone.get().cloned().unwrap_or_default(),
            ticket_holders,
            has_rdma_memory: self.loader.get().is_some(),
            has_new_medium: attached.has_new_medium,
            build: Some(Build::current()),
            format_level: self.volume.format_level(),
            growable_bytes: self.volume.growable_bytes(),
        })
    }

    fn state(&self) -> UnitStateResponse {
        let totals = self.totals();
        let medium = self.volume.medium();
        let connections = self.registry().connections.len();
        UnitStateResponse {
            connections: u32::try_from(connections).unwrap_or(u32::MAX),
            bytes_written: totals.bytes_written,
            bytes_read: totals.bytes_read,
            writes: totals.writes,
            reads: totals.reads,
            persists: totals.persists,
            flushes: medium.flushes(),
            flushing_s: medium.flushing_for().as_secs(),
            refusals: totals.refusals,
            poisoned: medium.failure().unwrap_or_default(),
            media: medium.describe(),
            media_bytes: medium.len(),
            growable_bytes: self.volume.growable_bytes(),
            shortfall_bytes: self.volume.shortfall_bytes(),
            superblock: self.volume.superblock_problems(),
            scrub: self.scrub().report(),
            method: convert::method(medium.persistence()).into(),
            rdma: Some(crate::rdma::state(self)),
            standbys: Some(self.standbys.heard()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AttachSecret, UnitOptions};

    #[test]
    fn a_manager_is_not_superseded_by_its_own_call_that_it_gave_up() {
        let spec: outlive_media::MediaSpec = "memory:size=16MiB".parse().unwrap();
        let options = UnitOptions::new(AttachSecret::new(*b"secret"));
        let service = AdminService::new(Arc::new(Core::new(spec.open_volume().unwrap(), options)));
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let begin = || {
            let (service, proof) = (service.clone(), b"secret".to_vec());
            let manager = "test".into();
            runtime.spawn(async move {
                service
                    .attach(Request::new(AttachRequest {
                        proof,
                        manager,
                        build: Some(outlive_proto::v1::Build::current()),
                        ..AttachRequest::default()
                    }))
                    .await
            })
        };
        let attach = || {
            let attached = runtime.block_on(begin()).unwrap().unwrap();
            attached.into_inner().manager_generation
        };
        let gate = &service.core.gate;
        let first = attach();

        let in_progress = gate.pass(first).unwrap();
        let given_up = begin();
        while !gate.is_awaited() {
            std::thread::yield_now();
        }
        given_up.abort();
        let ended = runtime.block_on(given_up);
        assert!(ended.is_err_and(|error| error.is_cancelled()));
        drop(in_progress);
        // The abandoned attach has the gate to itself from here on. Wait until it has.
        while gate.is_awaited() {
            std::thread::yield_now();
        }
        assert_eq!(attach(), first + 1);
    }
}
