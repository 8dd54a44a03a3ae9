//! Serves `outlive.v1.Pairs`: the orders of operators to the members of a pair.

use std::time::Duration;

use outlive_audit::Act;
use outlive_identity::Caller;
use outlive_proto::ControlError;
use outlive_proto::v1::pairs_server::Pairs;
use outlive_proto::v1::{
    AwaitStartRequest, AwaitStartResponse, DirectRequest, DirectResponse, ErrorCode, RehomeRequest,
    RehomeResponse, RestartRequest, RestartResponse, StartRequest, StartResponse,
};
use tonic::{Request, Response, Status, async_trait};

use crate::access::call::Call;
use crate::access::call_audit;
use crate::access::rights::Want;
use crate::api::service::{Service, wanted};
use crate::api::state::ManagerState;
use crate::pairs::starters::ASK_AGAIN;

/// Waits for an order to a pair while its caller keeps the right to give it, and records a success.
pub(super) async fn carry_out<T>(
    shared: &ManagerState,
    caller: &Caller,
    want: &Want<'_>,
    pair: &str,
    order: impl Future<Output = Result<T, ControlError>>,
) -> Result<T, ControlError> {
    let _share = shared.units.share(&shared.long_polls, caller)?;
    let done = shared.units.while_allowed(caller, want, order).await?;
    audit(shared, caller, pair);
    Ok(done)
}

fn audit(shared: &ManagerState, caller: &Caller, pair: &str) {
    let entry = call_audit::done(Act::Switchover, caller).region(pair);
    shared.units.audit.record(&entry);
}

#[async_trait]
impl Pairs for Service {
    async fn direct(&self, request: Request<DirectRequest>) -> Result<Response<DirectResponse>, Status> {
        self.wait(request, |shared, caller, request| async move {
            let _share = shared.units.share(&shared.long_polls, &caller)?;
            let (pair, order) = (&request.pair, request.order());
            let directing = shared
                .pairs
                .direct(pair, order, Duration::from_millis(request.timeout_ms));
            let want = wanted(&shared, &caller, &request);
            let directing = shared.units.while_allowed(&caller, &want, directing);
            // An order that the members have obeyed is recorded, also if the right has ended since.
            let done = shared.expectations.order(pair, order, directing).await?;
            audit(&shared, &caller, pair);
            Ok(done)
        })
        .await
    }

    async fn restart(&self, request: Request<RestartRequest>) -> Result<Response<RestartResponse>, Status> {
        self.wait(request, |shared, caller, request| async move {
            let timeout = Duration::from_millis(request.timeout_ms);
            let restart = shared
                .pairs
                .restart(&request.pair, request.signal.clone(), timeout);
            carry_out(&shared, &caller, &request.want(), &request.pair, restart).await
        })
        .await
    }

    async fn start(&self, request: Request<StartRequest>) -> Result<Response<StartResponse>, Status> {
        self.wait(request, |shared, caller, request| async move {
            let start = shared
                .pairs
                .starters
                .start(&request.pair, Duration::from_millis(request.timeout_ms));
            let hosts = carry_out(&shared, &caller, &request.want(), &request.pair, start).await?;
            Ok(StartResponse { hosts })
        })
        .await
    }

    async fn await_start(
        &self,
        request: Request<AwaitStartRequest>,
    ) -> Result<Response<AwaitStartResponse>, Status> {
        self.wait(request, |shared, caller, request| async move {
            let _share = shared.units.share(&shared.long_polls, &caller)?;
            let order = shared.pairs.starters.await_order(&request);
            let want = Want::Own(&request.pair);
            match shared.units.while_allowed(&caller, &want, order).await {
                Err(error) if matches!(error.code, ErrorCode::NoSuchRegion | ErrorCode::NoAccess) => {
                    tokio::time::sleep(ASK_AGAIN).await;
                    Ok(AwaitStartResponse::default())
                }
                id => Ok(AwaitStartResponse { id: id? }),
            }
        })
        .await
    }

    async fn rehome(&self, request: Request<RehomeRequest>) -> Result<Response<RehomeResponse>, Status> {
        self.wait(request, |shared, caller, request| async move {
            let rehoming = shared
                .pairs
                .rehome(&request.pair, Duration::from_millis(request.timeout_ms));
            let want = wanted(&shared, &caller, &request);
            carry_out(&shared, &caller, &want, &request.pair, rehoming).await
        })
        .await
    }
}
