//! The gRPC service: limits each call, checks access, and runs the operation.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use outlive_audit::Act;
use outlive_identity::Caller;
use outlive_proto::ControlError;
use outlive_proto::v1::manager_server::Manager;
use outlive_proto::v1::pairs_server::Pairs;
use outlive_proto::v1::{
    self, AddressContextRequest, AddressContextResponse, AdmitIdentityRequest, ChangeAccessRequest,
    CloseRegionRequest, CloseRegionResponse, CreateRegionRequest, DeleteRegionRequest, DeleteRegionResponse,
    DescribeRegionRequest, DirectRequest, DirectResponse, IssueIdentityRequest, IssueIdentityResponse,
    ListIdentitiesRequest, ListIdentitiesResponse, ListRegionsRequest, ListRegionsResponse,
    OpenCatalogRequest, OpenRegionRequest, Opened, ReconnectRegionRequest, Region, RegionEvent,
    RehomeRequest, RehomeResponse, RenameRegionRequest, ReportMemberRequest, ReportMemberResponse,
    ResizeRegionRequest, RevokeIdentityRequest, RevokeIdentityResponse, StatusRequest, StatusResponse,
    SwitchoverRequest, SwitchoverResponse, TakeoverRegionRequest, WatchRegionRequest, WhoAmIRequest,
};
use tokio_stream::Stream;
use tonic::{Request, Response, Status, async_trait};

use crate::access::auth;
use crate::access::call::Call;
use crate::access::call_audit::{self, CallAudit};
use crate::access::rights::Want;
use crate::state::ManagerState;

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
        let share = self.shared.share(&self.shared.calls, &caller)?;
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
    async fn wait<Q, A, F>(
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
        Ok(()) => operation(Arc::clone(&shared), caller, request).await,
        Err(error) => Err(error),
    };
    outcome.map_err(|error| audit.record_failure(&shared, error))
}

/// What the caller wants. If the region of a pair is gone, administrators may still make calls
/// about the pair's members: they see every region anyway. For other callers the region stays
/// hidden.
fn wanted<'a, Q: Call>(shared: &ManagerState, caller: &Caller, request: &'a Q) -> Want<'a> {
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
            shared.create(&caller, request, &awaited).await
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
            shared.delete(&caller, &request).await
        })
        .await
    }

    async fn resize_region(&self, request: Request<ResizeRegionRequest>) -> Result<Response<Region>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.resize(&caller, &request).await
        })
        .await
    }

    async fn rename_region(&self, request: Request<RenameRegionRequest>) -> Result<Response<Region>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.rename(&caller, &request).await
        })
        .await
    }

    async fn list_regions(
        &self,
        request: Request<ListRegionsRequest>,
    ) -> Result<Response<ListRegionsResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.list(&caller, &request).await
        })
        .await
    }

    async fn describe_region(
        &self,
        request: Request<DescribeRegionRequest>,
    ) -> Result<Response<Region>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.describe(&caller, &request).await
        })
        .await
    }

    async fn open_region(&self, request: Request<OpenRegionRequest>) -> Result<Response<Opened>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.open(&caller, request).await
        })
        .await
    }

    async fn reconnect_region(
        &self,
        request: Request<ReconnectRegionRequest>,
    ) -> Result<Response<Opened>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.reconnect(&caller, request).await
        })
        .await
    }

    async fn takeover_region(
        &self,
        request: Request<TakeoverRegionRequest>,
    ) -> Result<Response<Opened>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.take_over(&caller, request).await
        })
        .await
    }

    async fn close_region(
        &self,
        request: Request<CloseRegionRequest>,
    ) -> Result<Response<CloseRegionResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.close(&caller, &request).await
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
            let stream = shared.watch(caller, request).await?;
            Ok(Box::pin(stream) as Self::WatchRegionStream)
        })
        .await
    }

    async fn address_context(
        &self,
        request: Request<AddressContextRequest>,
    ) -> Result<Response<AddressContextResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.address_context(&caller, &request.name).await
        })
        .await
    }

    async fn open_catalog(&self, request: Request<OpenCatalogRequest>) -> Result<Response<Opened>, Status> {
        self.run(request, |shared, caller, _| async move {
            shared.open_catalog(&caller).await
        })
        .await
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        self.run(request, |shared, caller, _| async move {
            shared.status(&caller).await
        })
        .await
    }

    async fn who_am_i(&self, request: Request<WhoAmIRequest>) -> Result<Response<v1::Identity>, Status> {
        self.run(request, |shared, caller, _| async move {
            Ok(shared.who_am_i(&caller))
        })
        .await
    }

    async fn change_access(&self, request: Request<ChangeAccessRequest>) -> Result<Response<Region>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.change_access(&caller, &request).await
        })
        .await
    }

    async fn list_identities(
        &self,
        request: Request<ListIdentitiesRequest>,
    ) -> Result<Response<ListIdentitiesResponse>, Status> {
        self.run(
            request,
            |shared, _, _| async move { shared.list_identities().await },
        )
        .await
    }

    async fn issue_identity(
        &self,
        request: Request<IssueIdentityRequest>,
    ) -> Result<Response<IssueIdentityResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.issue_identity(&caller, &request).await
        })
        .await
    }

    async fn admit_identity(
        &self,
        request: Request<AdmitIdentityRequest>,
    ) -> Result<Response<v1::Identity>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.admit_identity(&caller, &request).await
        })
        .await
    }

    async fn revoke_identity(
        &self,
        request: Request<RevokeIdentityRequest>,
    ) -> Result<Response<RevokeIdentityResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.revoke_identity(&caller, &request).await
        })
        .await
    }

    // The two calls below change only the table of pairs, which has its own bound.

    async fn report_member(
        &self,
        request: Request<ReportMemberRequest>,
    ) -> Result<Response<ReportMemberResponse>, Status> {
        self.wait(request, |shared, caller, request| async move {
            let _share = shared.share(&shared.long_polls, &caller)?;
            if let Some(steps) = request.takeover.as_ref().filter(|_| !request.asks)
                && let Some(region) = shared.units.named(&request.pair)
            {
                shared.takeovers.reported_by_member(region.id, steps);
            }
            let mut report = request.clone();
            if let Some(member) = &mut report.member {
                member.host = shared.host_of_caller(&caller);
            }
            let report = shared.pairs.report(report, caller.source);
            let want = wanted(&shared, &caller, &request);
            let answer = shared.while_allowed(&caller, &want, report).await?;
            let region = shared.units.named(&request.pair);
            let units = region.map_or_else(|| vec![shared.units.first()], |region| region.units);
            let here = units.iter().filter_map(|unit| unit.attached());
            // With copies on several units, one that comes back brings nothing old.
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
            let _share = shared.share(&shared.long_polls, &caller)?;
            let timeout = Duration::from_millis(request.timeout_ms);
            let switchover = shared.pairs.switchover(&request.pair, &request.to, timeout);
            let want = request.want();
            let done = shared.while_allowed(&caller, &want, switchover).await?;
            let entry = call_audit::done(Act::Switchover, &caller).region(&request.pair);
            shared.options.audit.record(&entry);
            Ok(done)
        })
        .await
    }
}

#[async_trait]
impl Pairs for Service {
    async fn direct(&self, request: Request<DirectRequest>) -> Result<Response<DirectResponse>, Status> {
        self.wait(request, |shared, caller, request| async move {
            let _share = shared.share(&shared.long_polls, &caller)?;
            let timeout = Duration::from_millis(request.timeout_ms);
            let directing = shared.pairs.direct(&request.pair, request.order(), timeout);
            let want = wanted(&shared, &caller, &request);
            let done = shared.while_allowed(&caller, &want, directing).await?;
            let entry = call_audit::done(Act::Switchover, &caller).region(&request.pair);
            shared.options.audit.record(&entry);
            Ok(done)
        })
        .await
    }

    async fn rehome(&self, request: Request<RehomeRequest>) -> Result<Response<RehomeResponse>, Status> {
        self.wait(request, |shared, caller, request| async move {
            let _share = shared.share(&shared.long_polls, &caller)?;
            let timeout = Duration::from_millis(request.timeout_ms);
            let rehoming = shared.pairs.rehome(&request.pair, timeout);
            let want = wanted(&shared, &caller, &request);
            let done = shared.while_allowed(&caller, &want, rehoming).await?;
            let entry = call_audit::done(Act::Switchover, &caller).region(&request.pair);
            shared.options.audit.record(&entry);
            Ok(done)
        })
        .await
    }
}
