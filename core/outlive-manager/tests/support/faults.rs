//! Faults at defined boundaries: the calls between manager and unit, and the operations on the
//! catalog.

use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use outlive_fabric::testing::{Interpose, Interposed, Post};
use outlive_fabric::{Completion, Endpoint, FabricError, OpId};
use outlive_manager::CatalogConnector;
use outlive_proto::v1::unit_admin_server::UnitAdmin;
use outlive_proto::v1::*;
use outlive_proto::{ControlError, UnitClient, UnitEvents};
use tokio_stream::StreamExt;
use tonic::{Request, Response, Status};

/// Counts boundaries down. At zero, the manager is cut off from its unit permanently. There is a
/// boundary before and after each call and each catalog operation. So each is tested both as not
/// done, and as done without an answer.
#[derive(Debug)]
pub struct Fuse {
    left: AtomicI64,
    blown: AtomicBool,
    /// Only one boundary fails; everything after it works.
    once: AtomicBool,
    /// Fences are not confirmed, as if a connection were stuck.
    refuse_fences: AtomicBool,
    refuse_revocations: AtomicBool,
    /// The last ticket that the manager asked the unit to admit.
    pub admitted: std::sync::Mutex<Option<AdmitRequest>>,
    /// Admitting a ticket first signals `admit_asked`, then waits for this lock.
    pub admitting: tokio::sync::Mutex<()>,
    pub admit_asked: tokio::sync::Notify,
    /// Preparing first signals `prepare_asked`, then waits for this lock.
    pub preparing: tokio::sync::Mutex<()>,
    pub prepare_asked: tokio::sync::Notify,
    /// How often a unit was asked to prepare space.
    pub prepares: AtomicI64,
    /// Fencing first signals `fence_asked`, then waits for this lock.
    pub fencing: tokio::sync::Mutex<()>,
    pub fence_asked: tokio::sync::Notify,
    happened: tokio::sync::Notify,
    /// If set, the boundary does not fail, but waits for the test at this barrier.
    pub pause: std::sync::OnceLock<std::sync::Barrier>,
}

impl Fuse {
    /// A fuse that never blows until [`set`](Self::set) is called.
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            left: AtomicI64::new(i64::MAX),
            blown: AtomicBool::new(false),
            once: AtomicBool::new(false),
            refuse_fences: AtomicBool::new(false),
            refuse_revocations: AtomicBool::new(false),
            admitted: std::sync::Mutex::default(),
            admitting: tokio::sync::Mutex::default(),
            admit_asked: tokio::sync::Notify::new(),
            preparing: tokio::sync::Mutex::default(),
            prepare_asked: tokio::sync::Notify::new(),
            prepares: AtomicI64::new(0),
            fencing: tokio::sync::Mutex::default(),
            fence_asked: tokio::sync::Notify::new(),
            happened: tokio::sync::Notify::new(),
            pause: std::sync::OnceLock::new(),
        })
    }

    /// Blows after `boundaries` more boundaries.
    pub fn set(&self, boundaries: i64) {
        self.left.store(boundaries, Ordering::SeqCst);
    }

    /// Like [`set`](Self::set), but only one boundary fails.
    pub fn set_once(&self, boundaries: i64) {
        self.once.store(true, Ordering::SeqCst);
        self.set(boundaries);
    }

    /// Whether fences stay unconfirmed from now on.
    pub fn refuse_fences(&self, refuse: bool) {
        self.refuse_fences.store(refuse, Ordering::SeqCst);
    }

    /// Whether revocations stay unconfirmed from now on.
    pub fn refuse_revocations(&self, refuse: bool) {
        self.refuse_revocations.store(refuse, Ordering::SeqCst);
    }

    pub fn is_blown(&self) -> bool {
        self.blown.load(Ordering::SeqCst)
    }

    /// Waits until it has blown.
    pub async fn blown(&self) {
        while !self.is_blown() {
            self.happened.notified().await;
        }
    }

    /// Waits until the boundary with the [`pause`](Self::pause) is reached.
    pub async fn paused(&self) {
        self.happened.notified().await;
    }

    fn cross(&self) -> bool {
        let left = self.left.fetch_sub(1, Ordering::SeqCst);
        if let Some(pause) = self.pause.get() {
            if left == 0 {
                self.happened.notify_one();
                tokio::task::block_in_place(|| pause.wait());
            }
            return true;
        }
        let blows = left == 0 || left < 0 && !self.once.load(Ordering::SeqCst);
        if blows {
            self.blown.store(true, Ordering::SeqCst);
            self.happened.notify_one();
        }
        !blows
    }

    fn ends_streams(&self) -> bool {
        self.is_blown() && !self.once.load(Ordering::SeqCst)
    }

    fn check(&self) -> Result<(), Status> {
        if self.cross() {
            Ok(())
        } else {
            Err(Status::unavailable("cut off by the test"))
        }
    }

    fn check_fabric(&self) -> Result<(), FabricError> {
        if self.cross() {
            Ok(())
        } else {
            Err(FabricError::Protocol("cut off by the test".into()))
        }
    }
}

/// An admin service that forwards until the fuse blows.
#[derive(Clone)]
struct Fused {
    inner: UnitClient,
    fuse: Arc<Fuse>,
}

/// A client of `inner` that is cut off when the fuse blows.
pub fn fused_admin(inner: UnitClient, fuse: Arc<Fuse>) -> UnitClient {
    UnitClient::calling(Fused { inner, fuse })
}

macro_rules! forward {
    ($self:ident, $request:ident, $call:ident) => {{
        $self.fuse.check()?;
        let answer = $self.inner.clone().$call($request.into_inner()).await;
        $self.fuse.check()?;
        answer
    }};
}

#[tonic::async_trait]
impl UnitAdmin for Fused {
    async fn attach(&self, request: Request<AttachRequest>) -> Result<Response<AttachResponse>, Status> {
        forward!(self, request, attach)
    }
    async fn prepare(&self, request: Request<PrepareRequest>) -> Result<Response<Done>, Status> {
        self.fuse.prepares.fetch_add(1, Ordering::SeqCst);
        self.fuse.prepare_asked.notify_one();
        let _held = self.fuse.preparing.lock().await;
        forward!(self, request, prepare)
    }
    async fn grow(
        &self,
        request: Request<outlive_proto::v1::GrowRequest>,
    ) -> Result<Response<outlive_proto::v1::GrowResponse>, Status> {
        forward!(self, request, grow)
    }
    async fn program(&self, request: Request<ProgramRequest>) -> Result<Response<Done>, Status> {
        forward!(self, request, program)
    }
    async fn withdraw(&self, request: Request<WithdrawRequest>) -> Result<Response<StopResponse>, Status> {
        forward!(self, request, withdraw)
    }
    async fn admit(&self, request: Request<AdmitRequest>) -> Result<Response<Done>, Status> {
        *self.fuse.admitted.lock().unwrap() = Some(request.get_ref().clone());
        self.fuse.admit_asked.notify_one();
        drop(self.fuse.admitting.lock().await);
        forward!(self, request, admit)
    }
    async fn fence(&self, request: Request<FenceRequest>) -> Result<Response<StopResponse>, Status> {
        if self.fuse.refuse_fences.load(Ordering::SeqCst) {
            return Err(ControlError::new(ErrorCode::FenceUnconfirmed, "stuck, says the test").into());
        }
        self.fuse.fence_asked.notify_one();
        drop(self.fuse.fencing.lock().await);
        forward!(self, request, fence)
    }
    async fn revoke(
        &self,
        request: Request<outlive_proto::v1::RevokeRequest>,
    ) -> Result<Response<StopResponse>, Status> {
        if self.fuse.refuse_revocations.load(Ordering::SeqCst) {
            return Err(ControlError::new(ErrorCode::FenceUnconfirmed, "stuck, says the test").into());
        }
        forward!(self, request, revoke)
    }
    async fn describe(&self, request: Request<DescribeRequest>) -> Result<Response<Done>, Status> {
        forward!(self, request, describe)
    }
    async fn recall(&self, request: Request<RecallRequest>) -> Result<Response<RecallResponse>, Status> {
        forward!(self, request, recall)
    }
    async fn connections(
        &self,
        request: Request<ConnectionsRequest>,
    ) -> Result<Response<ConnectionsResponse>, Status> {
        forward!(self, request, connections)
    }
    async fn advise_leaving(
        &self,
        request: Request<outlive_proto::v1::AdviseLeavingRequest>,
    ) -> Result<Response<Done>, Status> {
        forward!(self, request, advise_leaving)
    }
    async fn verify(
        &self,
        request: Request<outlive_proto::v1::VerifyRequest>,
    ) -> Result<Response<Done>, Status> {
        forward!(self, request, verify)
    }
    async fn raise_format(
        &self,
        request: Request<outlive_proto::v1::RaiseFormatRequest>,
    ) -> Result<Response<Done>, Status> {
        forward!(self, request, raise_format)
    }
    async fn certify(
        &self,
        request: Request<outlive_proto::v1::CertifyRequest>,
    ) -> Result<Response<outlive_proto::v1::CertifyResponse>, Status> {
        forward!(self, request, certify)
    }
    type EventsStream = UnitEvents;
    async fn events(&self, request: Request<EventsRequest>) -> Result<Response<Self::EventsStream>, Status> {
        self.fuse.check()?;
        let events = self
            .inner
            .clone()
            .events(request.into_inner())
            .await?
            .into_inner();
        let fuse = Arc::clone(&self.fuse);
        Ok(Response::new(Box::pin(
            events.take_while(move |_| !fuse.ends_streams()),
        )))
    }
    async fn activity(
        &self,
        request: Request<ActivityRequest>,
    ) -> Result<Response<ActivityResponse>, Status> {
        forward!(self, request, activity)
    }

    async fn views(
        &self,
        request: Request<outlive_proto::v1::ViewsRequest>,
    ) -> Result<Response<outlive_proto::v1::ViewsResponse>, Status> {
        forward!(self, request, views)
    }

    async fn unit_state(
        &self,
        request: Request<UnitStateRequest>,
    ) -> Result<Response<UnitStateResponse>, Status> {
        forward!(self, request, unit_state)
    }
}

/// A connector whose endpoints are cut off when the fuse blows.
pub fn fused_connector(fuse: Arc<Fuse>) -> CatalogConnector {
    let inner = super::connector();
    Arc::new(move |address, ticket, options| {
        let (hooks, inner) = (OverFuse(Arc::clone(&fuse)), inner(address, ticket, options)?);
        Ok(Box::new(Interposed { hooks, inner }) as Box<dyn Endpoint>)
    })
}

struct OverFuse(Arc<Fuse>);

impl Interpose<dyn Endpoint> for OverFuse {
    /// Also tears writes: the boundary inside a write lets only its first half arrive.
    fn post(&mut self, inner: &mut (dyn Endpoint + 'static), post: Post<'_>) -> Result<OpId, FabricError> {
        self.0.check_fabric()?;
        if let Post::Write(key, offset, parts) = post
            && let Err(error) = self.0.check_fabric()
        {
            let whole: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
            inner.post_write(key, offset, &[IoSlice::new(&whole[..whole.len() / 2])])?;
            let mut completions = Vec::new();
            while inner.outstanding() > 0 {
                inner.wait(&mut completions, super::PATIENCE)?;
            }
            return Err(error);
        }
        post.on(inner)
    }

    fn wait(
        &mut self,
        inner: &mut (dyn Endpoint + 'static),
        completions: &mut Vec<Completion>,
        timeout: Duration,
    ) -> Result<usize, FabricError> {
        let got = inner.wait(completions, timeout)?;
        self.0.check_fabric()?;
        Ok(got)
    }
}
