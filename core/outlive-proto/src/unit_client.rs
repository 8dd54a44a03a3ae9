//! A client of a unit's admin service, in the same process or over a network.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use tonic::body::Body;
use tonic::codegen::http::{Request as HttpRequest, Response as HttpResponse};
use tonic::codegen::tokio_stream::Stream;
use tonic::codegen::{Service, StdError};
use tonic::{IntoRequest, Response, Status};
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;

use crate::v1::unit_admin_client::UnitAdminClient;
use crate::v1::unit_admin_server::UnitAdmin;
use crate::v1::{
    ActivityRequest, ActivityResponse, AdmitRequest, AdviseLeavingRequest, AttachRequest, AttachResponse,
    CertifyRequest, CertifyResponse, ConnectionsRequest, ConnectionsResponse, DescribeRequest, Done,
    EventsRequest, FenceRequest, GrowRequest, GrowResponse, PrepareRequest, ProgramRequest,
    RaiseFormatRequest, RecallRequest, RecallResponse, RevokeRequest, StopResponse, UnitEvent,
    UnitStateRequest, UnitStateResponse, VerifyRequest, ViewsRequest, ViewsResponse, WithdrawRequest,
};

/// Largest response in bytes. It lists all connections of a unit, at a few hundred bytes each.
const ANSWER_BYTES: usize = 16 << 20;

/// The stream of a unit's events.
pub type UnitEvents = Pin<Box<dyn Stream<Item = Result<UnitEvent, Status>> + Send>>;

type Carrier = BoxCloneSyncService<HttpRequest<Body>, HttpResponse<Body>, Status>;

/// A client of a unit's admin service. Cheap to clone.
#[derive(Clone)]
pub struct UnitClient(Way);

#[derive(Clone)]
enum Way {
    Call(Arc<dyn UnitAdmin<EventsStream = UnitEvents>>),
    Carry(UnitAdminClient<Carrier>),
}

impl UnitClient {
    /// Calls `service` directly, in the same process. A takeover waits for three such calls, and
    /// encoding and decoding would take most of their time.
    pub fn calling(service: impl UnitAdmin<EventsStream = UnitEvents>) -> Self {
        Self(Way::Call(Arc::new(service)))
    }

    /// Sends each call through `carrier`, for example a network channel.
    pub fn carried_by<S>(carrier: S) -> Self
    where
        S: Service<HttpRequest<Body>, Response = HttpResponse<Body>> + Clone + Send + Sync + 'static,
        S::Error: Into<StdError>,
        S::Future: Send + 'static,
    {
        let carrier = carrier.map_err(|error| Status::from_error(error.into()));
        let client = UnitAdminClient::new(BoxCloneSyncService::new(carrier));
        Self(Way::Carry(client.max_decoding_message_size(ANSWER_BYTES)))
    }

    /// Calls the service's `Events`.
    ///
    /// # Errors
    /// The service's.
    pub async fn events(
        &mut self,
        request: impl IntoRequest<EventsRequest>,
    ) -> Result<Response<UnitEvents>, Status> {
        match &mut self.0 {
            Way::Call(service) => service.events(request.into_request()).await,
            Way::Carry(client) => {
                let events = client.events(request).await?;
                Ok(events.map(|events| Box::pin(events) as UnitEvents))
            }
        }
    }
}

macro_rules! calls {
    ($($name:ident: $request:ty => $response:ty, $call:literal;)+) => {
        impl UnitClient {
            $(
                #[doc = concat!("The service's `", $call, "`.")]
                ///
                /// # Errors
                /// The service's.
                pub async fn $name(
                    &mut self,
                    request: impl IntoRequest<$request>,
                ) -> Result<Response<$response>, Status> {
                    match &mut self.0 {
                        Way::Call(service) => service.$name(request.into_request()).await,
                        Way::Carry(client) => client.$name(request).await,
                    }
                }
            )+
        }
    };
}

calls! {
    attach: AttachRequest => AttachResponse, "Attach";
    grow: GrowRequest => GrowResponse, "Grow";
    prepare: PrepareRequest => Done, "Prepare";
    program: ProgramRequest => Done, "Program";
    withdraw: WithdrawRequest => StopResponse, "Withdraw";
    admit: AdmitRequest => Done, "Admit";
    fence: FenceRequest => StopResponse, "Fence";
    revoke: RevokeRequest => StopResponse, "Revoke";
    describe: DescribeRequest => Done, "Describe";
    recall: RecallRequest => RecallResponse, "Recall";
    connections: ConnectionsRequest => ConnectionsResponse, "Connections";
    unit_state: UnitStateRequest => UnitStateResponse, "UnitState";
    advise_leaving: AdviseLeavingRequest => Done, "AdviseLeaving";
    verify: VerifyRequest => Done, "Verify";
    certify: CertifyRequest => CertifyResponse, "Certify";
    raise_format: RaiseFormatRequest => Done, "RaiseFormat";
    activity: ActivityRequest => ActivityResponse, "Activity";
    views: ViewsRequest => ViewsResponse, "Views";
}

impl fmt::Debug for UnitClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnitClient").finish_non_exhaustive()
    }
}
