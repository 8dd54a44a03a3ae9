//! The way from the manager to a unit of the test, which can be cut.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use outlive_proto::v1::unit_admin_server::UnitAdmin;
use outlive_proto::v1::*;
use outlive_proto::{ControlError, UnitClient, UnitEvents};
use outlive_unit::Unit;
use tokio::sync::watch;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

/// The way to a unit, which can be cut.
pub(super) struct Line {
    pub(super) end: watch::Sender<Option<UnitClient>>,
    pub(super) id: Mutex<Vec<u8>>,
    /// The unit's answer to its present manager.
    pub(super) attached: Mutex<AttachResponse>,
    pub(super) refuses_space: Mutex<Option<ErrorCode>>,
    pub(super) misses_withdrawal: AtomicBool,
    pub(super) build: Mutex<Option<Build>>,
    pub(super) answering: Arc<tokio::sync::Mutex<()>>,
}

impl Line {
    pub(super) fn to(unit: &Unit) -> Arc<Self> {
        let line = Self {
            end: watch::Sender::new(None),
            id: Mutex::default(),
            attached: Mutex::default(),
            refuses_space: Mutex::default(),
            misses_withdrawal: AtomicBool::default(),
            build: Mutex::default(),
            answering: Arc::default(),
        };
        line.connect(unit);
        Arc::new(line)
    }

    pub(super) fn connect(&self, unit: &Unit) {
        let id = unit.volume().geometry().unit.0.to_vec();
        *self.id.lock().unwrap_or_else(PoisonError::into_inner) = id;
        self.end.send_replace(Some(unit.admin_client()));
    }

    pub(super) fn cut(&self) {
        self.end.send_replace(None);
    }

    /// The unit at the other end, when it answers.
    async fn unit(&self) -> Result<UnitClient, Status> {
        let _answers = self.answering.lock().await;
        let unit = self.end.borrow().clone();
        unit.ok_or_else(|| Status::unavailable("the unit is unreachable, says the test"))
    }
}

/// The unit's calls over its line.
pub(super) struct OverLine(pub(super) Arc<Line>);

macro_rules! over_line {
    ($($call:ident: $request:ty => $response:ty;)+) => {
        #[tonic::async_trait]
        impl UnitAdmin for OverLine {
            $(
                async fn $call(&self, request: Request<$request>) -> Result<Response<$response>, Status> {
                    self.0.unit().await?.$call(request.into_inner()).await
                }
            )+

            async fn attach(&self, request: Request<AttachRequest>) -> Result<Response<AttachResponse>, Status> {
                let mut answer = self.0.unit().await?.attach(request.into_inner()).await?;
                answer.get_mut().build = Some(self.0.build.lock().unwrap().clone().unwrap_or_else(Build::current));
                self.0.attached.lock().unwrap().clone_from(answer.get_ref());
                Ok(answer)
            }

            async fn prepare(&self, request: Request<PrepareRequest>) -> Result<Response<Done>, Status> {
                if let Some(code) = *self.0.refuses_space.lock().unwrap() {
                    return Err(ControlError::new(code, "says the test").into());
                }
                self.0.unit().await?.prepare(request.into_inner()).await
            }

            async fn withdraw(&self, request: Request<WithdrawRequest>) -> Result<Response<StopResponse>, Status> {
                if self.0.misses_withdrawal.swap(false, Ordering::SeqCst) {
                    std::future::pending::<()>().await;
                }
                self.0.unit().await?.withdraw(request.into_inner()).await
            }

            type EventsStream = UnitEvents;

            async fn events(&self, request: Request<EventsRequest>) -> Result<Response<UnitEvents>, Status> {
                let mut end = self.0.end.subscribe();
                end.borrow_and_update();
                let mut events = self.0.unit().await?.events(request.into_inner()).await?.into_inner();
                let (sender, receiver) = tokio::sync::mpsc::channel(64);
                tokio::spawn(async move {
                    loop {
                        let next = tokio::select! {
                            next = events.next() => next,
                            _ = end.changed() => None,
                        };
                        let Some(event) = next else { return };
                        if sender.send(event).await.is_err() {
                            return;
                        }
                    }
                });
                Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
            }
        }
    };
}

over_line! {
    grow: outlive_proto::v1::GrowRequest => outlive_proto::v1::GrowResponse;
    program: ProgramRequest => Done;
    admit: AdmitRequest => Done;
    fence: FenceRequest => StopResponse;
    revoke: outlive_proto::v1::RevokeRequest => StopResponse;
    describe: DescribeRequest => Done;
    recall: RecallRequest => RecallResponse;
    connections: ConnectionsRequest => ConnectionsResponse;
    unit_state: UnitStateRequest => UnitStateResponse;
    advise_leaving: AdviseLeavingRequest => Done;
    verify: VerifyRequest => Done;
    raise_format: outlive_proto::v1::RaiseFormatRequest => Done;
    certify: outlive_proto::v1::CertifyRequest => outlive_proto::v1::CertifyResponse;
    activity: ActivityRequest => ActivityResponse;
    views: ViewsRequest => ViewsResponse;
}
