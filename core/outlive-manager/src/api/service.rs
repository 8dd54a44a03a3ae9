//! The gRPC service: limits each call, checks access, and runs the operation.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use outlive_identity::Caller;
use outlive_proto::ControlError;
use outlive_proto::events;
use outlive_proto::v1::archives_server::Archives;
use outlive_proto::v1::manager_server::Manager;
use outlive_proto::v1::takeovers_server::Takeovers;
use outlive_proto::v1::{
    self, AddressContextRequest, AddressContextResponse, AdmitIdentityRequest, ChangeAccessRequest,
    CloseRegionRequest, CloseRegionResponse, CreateRegionRequest, DeleteRegionRequest, DeleteRegionResponse,
    DescribeRegionRequest, IssueIdentityRequest, IssueIdentityResponse, ListIdentitiesRequest,
    ListIdentitiesResponse, ListRegionsRequest, ListRegionsResponse, OpenCatalogRequest, OpenRegionRequest,
    Opened, ReconnectRegionRequest, Region, RegionEvent, RenameRegionRequest, ReportMemberRequest,
    ReportMemberResponse, ReportTakeoverRequest, ReportTakeoverResponse, ResizeRegionRequest,
    RevokeIdentityRequest, RevokeIdentityResponse, StatusRequest, StatusResponse, SwitchoverRequest,
    SwitchoverResponse, TakeoverRegionRequest, WatchRegionRequest, WhoAmIRequest,
};
use tokio_stream::Stream;
use tonic::{Request, Response, Status, async_trait};

use crate::access::auth;
use crate::access::call::Call;
use crate::access::rights::Want;
use crate::api::act_audit;
use crate::api::failure_audit::CallAudit;
use crate::api::pairs_service::carry_out;
use crate::api::state::ManagerState;
use crate::label;
use crate::site::certificates::ms_between;
use crate::site::parts::KnownRegion;
use crate::site::units::Units;
use crate::unit::managed_unit::ManagedUnit;

/// Serves `outlive.v1.Manager`.
#[derive(Clone)]
pub(crate) struct Service {
    shared: Arc<ManagerState>,
}

impl Service {
    pub(crate) fn new(shared: Arc<ManagerState>) -> Self {
        Self { shared }
    }

    /// Runs an operation to its end even if the caller disconnects. An operation that stopped
    /// halfway would leave the unit working on extents that are not reserved.
    pub(crate) async fn run<Q, A, F>(
        &self,
        request: Request<Q>,
        operation: impl FnOnce(Arc<ManagerState>, Caller, Q) -> F + Send + 'static,
    ) -> Result<Response<A>, Status>
    where
        Q: Call + Send + 'static,
        F: Future<Output = Result<A, ControlError>> + Send + 'static,
        A: Send + 'static,
    {
        let caller = auth::caller(&request)?;
        let share = self.shared.units.share(&self.shared.calls, &caller)?;
        let shared = Arc::clone(&self.shared);
        let running = tokio::spawn(async move {
            let _share = share;
            // While the unit is unreachable, the catalog may lack changes that were made.
            shared.units.ready().await?;
            check_and_run(shared, caller, request.into_inner(), operation).await
        });
        match running.await {
            Ok(answer) => Ok(Response::new(answer?)),
            Err(error) => Err(Status::internal(format!("the operation was broken off: {error}"))),
        }
    }

    /// Runs an operation that may wait for a long time and can stop at any point without harm. It
    /// does not count as a call in progress, and it ends when its caller disconnects.
    pub(super) async fn wait<Q, A, F>(
        &self,
        request: Request<Q>,
        operation: impl FnOnce(Arc<ManagerState>, Caller, Q) -> F,
    ) -> Result<Response<A>, Status>
    where
        Q: Call,
        F: Future<Output = Result<A, ControlError>>,
    {
        let caller = auth::caller(&request)?;
        let answer = check_and_run(Arc::clone(&self.shared), caller, request.into_inner(), operation).await;
        Ok(Response::new(answer?))
    }
}

/// Checks access, runs the operation, and records a refusal or failure. Every call passes through
/// here.
async fn check_and_run<Q, A, F>(
    shared: Arc<ManagerState>,
    caller: Caller,
    request: Q,
    operation: impl FnOnce(Arc<ManagerState>, Caller, Q) -> F,
) -> Result<A, ControlError>
where
    Q: Call,
    F: Future<Output = Result<A, ControlError>>,
{
    let audit = CallAudit::of(&caller, &request);
    let want = wanted(&shared, &caller, &request);
    let outcome = match shared.units.authorise(&caller, &want) {
        Ok(()) => {
            let operation = operation(Arc::clone(&shared), caller, request);
            match Q::ACT.is_administrative() {
                true => act_audit::recorded(&shared.units.audit, operation).await,
                false => operation.await,
            }
        }
        Err(error) => Err(error),
    };
    outcome.map_err(|error| audit.record_failure(&shared.failures, error))
}

/// What the caller wants. If the region of a pair is gone, administrators may still make calls
/// about the pair's members: they see every region anyway. For other callers the region stays
/// hidden.
pub(super) fn wanted<'a, Q: Call>(shared: &ManagerState, caller: &Caller, request: &'a Q) -> Want<'a> {
    let want = request.want();
    let is_gone = || {
        want.region()
            .is_some_and(|region| shared.units.named(region).is_none())
    };
    if Q::OUTLIVES_REGION && shared.units.is_administrator(caller) && is_gone() {
        return Want::Administer;
    }
    want
}

#[async_trait]
impl Manager for Service {
    async fn create_region(&self, request: Request<CreateRegionRequest>) -> Result<Response<Region>, Status> {
        let waiting = Arc::new(());
        let awaited = Arc::downgrade(&waiting);
        let created = self.run(request, |shared, caller, request| async move {
            shared.regions.create(&caller, request, &awaited).await
        });
        let created = created.await;
        drop(waiting);
        created
    }

    async fn delete_region(
        &self,
        request: Request<DeleteRegionRequest>,
    ) -> Result<Response<DeleteRegionResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.regions.delete(&caller, &request).await
        })
        .await
    }

    async fn resize_region(&self, request: Request<ResizeRegionRequest>) -> Result<Response<Region>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.regions.resize(&caller, &request).await
        })
        .await
    }

    async fn rename_region(&self, request: Request<RenameRegionRequest>) -> Result<Response<Region>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.regions.rename(&caller, &request).await
        })
        .await
    }

    async fn list_regions(
        &self,
        request: Request<ListRegionsRequest>,
    ) -> Result<Response<ListRegionsResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.inspector.list(&caller, &request).await
        })
        .await
    }

    async fn describe_region(
        &self,
        request: Request<DescribeRegionRequest>,
    ) -> Result<Response<Region>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.inspector.describe(&caller, &request).await
        })
        .await
    }

    async fn open_region(&self, request: Request<OpenRegionRequest>) -> Result<Response<Opened>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.grants.open(&caller, request).await
        })
        .await
    }

    async fn reconnect_region(
        &self,
        request: Request<ReconnectRegionRequest>,
    ) -> Result<Response<Opened>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.grants.reconnect(&caller, request).await
        })
        .await
    }

    async fn takeover_region(
        &self,
        request: Request<TakeoverRegionRequest>,
    ) -> Result<Response<Opened>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.grants.take_over(&caller, request).await
        })
        .await
    }

    async fn close_region(
        &self,
        request: Request<CloseRegionRequest>,
    ) -> Result<Response<CloseRegionResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.grants.close(&caller, &request).await
        })
        .await
    }

    type WatchRegionStream = Pin<Box<dyn Stream<Item = Result<RegionEvent, Status>> + Send>>;

    async fn watch_region(
        &self,
        request: Request<WatchRegionRequest>,
    ) -> Result<Response<Self::WatchRegionStream>, Status> {
        self.shared.units.ready().await?;
        self.wait(request, |shared, caller, request| async move {
            let stream = Arc::clone(&shared.watches).watch(caller, request).await?;
            Ok(Box::pin(stream) as Self::WatchRegionStream)
        })
        .await
    }

    async fn address_context(
        &self,
        request: Request<AddressContextRequest>,
    ) -> Result<Response<AddressContextResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.inspector.address_context(&caller, &request.name).await
        })
        .await
    }

    async fn open_catalog(&self, request: Request<OpenCatalogRequest>) -> Result<Response<Opened>, Status> {
        self.run(request, |shared, caller, _| async move {
            shared.grants.open_catalog(&caller).await
        })
        .await
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        self.run(request, |shared, caller, _| async move {
            shared.inspector.status(&caller).await
        })
        .await
    }

    async fn who_am_i(&self, request: Request<WhoAmIRequest>) -> Result<Response<v1::Identity>, Status> {
        let answer = self.run(request, |shared, caller, _| async move {
            Ok(shared.membership.who_am_i(&caller))
        });
        let mut response = answer.await?;
        if !self.shared.units.joined_managers().is_empty() {
            response
                .metadata_mut()
                .insert(outlive_proto::JOINED_HEADER, 1.into());
        }
        let managers = self.shared.units.manager_group().unwrap_or_default().listed;
        for address in managers.iter().flat_map(|it| it.parse()) {
            response
                .metadata_mut()
                .append(outlive_proto::MANAGER_HEADER, address);
        }
        let signer = self.shared.units.certificates.signer();
        if let Some(marks) = signer.and_then(|signer| signer.marks.parse().ok()) {
            response
                .metadata_mut()
                .insert(outlive_proto::AUTHORITIES_HEADER, marks);
        }
        let marks = self.shared.units.certificates.recent_predecessors();
        if !marks.is_empty()
            && let Ok(marks) = marks.parse()
        {
            response
                .metadata_mut()
                .insert(outlive_proto::PREDECESSORS_HEADER, marks);
        }
        Ok(response)
    }

    async fn renew_certificate(
        &self,
        request: Request<v1::RenewCertificateRequest>,
    ) -> Result<Response<v1::RenewCertificateResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            // Each renewal costs a signature and a line in the audit log.
            shared.grants.open_rate.check(&caller)?;
            shared.membership.renew_certificate(&caller, &request).await
        })
        .await
    }

    async fn change_access(&self, request: Request<ChangeAccessRequest>) -> Result<Response<Region>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.regions.change_access(&caller, &request).await
        })
        .await
    }

    async fn list_identities(
        &self,
        request: Request<ListIdentitiesRequest>,
    ) -> Result<Response<ListIdentitiesResponse>, Status> {
        self.run(request, |shared, _, _| async move {
            shared.membership.list_identities().await
        })
        .await
    }

    async fn issue_identity(
        &self,
        request: Request<IssueIdentityRequest>,
    ) -> Result<Response<IssueIdentityResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.membership.issue_identity(&caller, &request).await
        })
        .await
    }

    async fn admit_identity(
        &self,
        request: Request<AdmitIdentityRequest>,
    ) -> Result<Response<v1::Identity>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.membership.admit_identity(&caller, &request).await
        })
        .await
    }

    async fn revoke_identity(
        &self,
        request: Request<RevokeIdentityRequest>,
    ) -> Result<Response<RevokeIdentityResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.membership.revoke_identity(&caller, &request).await
        })
        .await
    }

    // The two calls below change only the table of pairs, which has its own bound.

    async fn report_member(
        &self,
        request: Request<ReportMemberRequest>,
    ) -> Result<Response<ReportMemberResponse>, Status> {
        self.shared
            .units
            .note_renamed_primary(&auth::caller(&request)?, request.get_ref());
        self.wait(request, |shared, caller, request| async move {
            if let Some(build) = request.member.as_ref().and_then(|it| it.build.as_ref()) {
                outlive_proto::formats::refuse_older(build.format_level, "this member")?;
            }
            let _share = shared.units.share(&shared.long_polls, &caller)?;
            if let Some(steps) = request.takeover.as_ref().filter(|_| !request.asks)
                && let Some(region) = shared.units.named(&request.pair)
            {
                shared.takeovers.reported_by_member(region.id, steps);
            }
            let mut report = request.clone();
            if let Some(member) = &mut report.member {
                member.host = host_of_caller(&shared.units, &caller);
                member.clock_skew_ms = clock_skew_ms(member.unix_ms);
                member.ending_access = shared.units.ending_access(&caller);
                // A process with a mistyped name is answered, but does not become a member.
                report.asks |= shared
                    .units
                    .named(&request.pair)
                    .is_some_and(|region| region.excludes(member));
            }
            let report = shared.pairs.report(report, caller.source);
            let want = wanted(&shared, &caller, &request);
            let mut answer = shared.units.while_allowed(&caller, &want, report).await?;
            if let Some(member) = request.member.as_ref().filter(|_| request.leaving) {
                shared.expectations.note_departure(&request.pair, member).await;
            }
            let region = shared.units.named(&request.pair);
            if let Some(region) = &region {
                shared
                    .pairs
                    .recall_pause(&request.pair, region.purpose.pause, &mut answer);
                shared.expectations.note_report(region);
            }
            let units = region.map_or_else(|| vec![shared.units.first()], |region| region.units);
            let here = units.iter().filter_map(|unit| unit.attached());
            let data_ports = here.clone().filter(|_| units.len() > 1);
            let data_ports = data_ports.map(|it| it.data_address.clone()).collect();
            let managers = shared.units.manager_group().filter(|it| it.listed.len() > 1);
            // With mirrors on several units, one that comes back brings nothing old.
            let attachment = here.max_by_key(|attachment| attachment.since.elapsed());
            let unit_here = attachment.as_ref().map(|attachment| attachment.since.elapsed());
            let unit_here_ms = u64::try_from(unit_here.unwrap_or_default().as_millis()).unwrap_or(u64::MAX);
            Ok(ReportMemberResponse {
                // Reports from before the unit came back do not count: the members have newer
                // states by now.
                listening_ms: answer.listening_ms.map(|ms| ms.min(unit_here_ms)),
                unit: attachment
                    .map(|attachment| attachment.unit_id.clone())
                    .unwrap_or_default(),
                managers: managers.unwrap_or_default().listed,
                data_ports,
                ..answer
            })
        })
        .await
    }

    async fn switchover(
        &self,
        request: Request<SwitchoverRequest>,
    ) -> Result<Response<SwitchoverResponse>, Status> {
        self.wait(request, |shared, caller, request| async move {
            if let Some(region) = shared.units.named(&request.pair) {
                region.check_can_change_owner()?;
            }
            let timeout = Duration::from_millis(request.timeout_ms);
            let switchover = shared.pairs.switchover(&request.pair, &request.to, timeout);
            carry_out(&shared, &caller, &request.want(), &request.pair, switchover).await
        })
        .await
    }
}

#[async_trait]
impl Archives for Service {
    async fn report_archive(
        &self,
        request: Request<v1::ArchiveStatus>,
    ) -> Result<Response<v1::ReportArchiveResponse>, Status> {
        self.run(request, |shared, caller, report| async move {
            let archives = &shared.inspector.archives;
            let watcher = archives.admit(&caller, &report)?;
            if !report.target.is_empty() {
                archives.record(&caller, report.clone()).await?;
            }
            shared.expectations.note_backup(&report, watcher).await?;
            Ok(v1::ReportArchiveResponse {
                unix_ms: crate::catalog::now_ms(),
                has_held_backup: archives.has_held_backup(&report),
            })
        })
        .await
    }
}

#[async_trait]
impl Takeovers for Service {
    async fn report_takeover(
        &self,
        request: Request<ReportTakeoverRequest>,
    ) -> Result<Response<ReportTakeoverResponse>, Status> {
        self.run(request, |shared, caller, report| async move {
            let region = shared.units.authorised(&caller, &report.want())?;
            label::check("the previous owner", &report.fenced_owner)?;
            if let Some(steps) = &report.takeover {
                label::check("the new owner", &steps.member)?;
                tracing::info!(
                    target: events::TARGET,
                    region = region.name,
                    from = Some(&report.fenced_owner).filter(|owner| !owner.is_empty()),
                    to = steps.member,
                    generation = steps.generation,
                    why = events::explain(report.cause()),
                    "a region was taken over"
                );
            }
            if let Some(said) = &report.declaration {
                let living = shared.pairs.attendance(&report.name).living;
                let revised = |now: &KnownRegion| match now.declared(Some(said), living) {
                    Ok(purpose) if now.id == region.id && now.generation <= report.generation => purpose,
                    _ => now.purpose.clone(),
                };
                shared.units.revise_purpose(&report.name, revised).await?;
            }
            shared.takeovers.reported_by_owner(region.id, report);
            Ok(ReportTakeoverResponse {})
        })
        .await
    }
}

/// 0 for a report without a time.
fn clock_skew_ms(unix_ms: u64) -> u64 {
    match unix_ms {
        0 => 0,
        theirs => theirs.abs_diff(ms_between(UNIX_EPOCH, SystemTime::now())),
    }
}

/// The address from which a caller calls. Empty where units on loopback addresses stand for
/// hosts: all callers on that machine have the same address, whichever host they belong to.
fn host_of_caller(units: &Units, caller: &Caller) -> String {
    let is_local = |unit: &Arc<ManagedUnit>| {
        let address = unit.entry().address;
        let is_loopback = address.parse().is_ok_and(|it: SocketAddr| it.ip().is_loopback());
        is_loopback || address.is_empty() || address.starts_with("localhost:")
    };
    let ip = caller.source.map(|source| source.ip().to_canonical());
    let ip = ip.filter(|ip| !ip.is_loopback() || !units.all().iter().all(is_local));
    ip.map(|ip| ip.to_string()).unwrap_or_default()
}
