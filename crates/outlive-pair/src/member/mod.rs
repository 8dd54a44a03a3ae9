//! The running member of a pair: threads and connections around the pure parts.
//!
//! A member has a *core*. It owns the service and the connection to the region, drives the
//! `machine::Node` and releases replies. Several sets are in flight at a time. The
//! core runs on its own thread. While the member is primary, it runs on its clients' runtime
//! instead, if it was given one. A *report* thread reports to the manager. Callers wait in a
//! bounded queue in front of the core.

mod belonging;
mod clocks;
mod core;
mod effects;
mod exit;
mod flights;
mod format_level;
mod growth;
mod home;
mod loading;
mod lull;
mod opening;
mod region;
mod report;
mod resized;
mod serve;
mod set_aside;
mod shared;
mod standing;
mod survey;
mod tasks;
mod turns;

use std::future::Future;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use outlive::Session;
use outlive::layers::{Content, Declaration, threads};
use outlive::membership::Membership;
use outlive::status::RegionId;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use crate::machine::{Ask, longest_request};
use crate::{CallError, ConfigError, MemberMetrics, PairConfig, Request, Role, RoleView, Service, SessionId};

use self::belonging::Memory;
use self::core::Core;
use self::shared::{Counters, Input, Queued, Shared, lock};

/// A handle to one member of a pair. Cheap to clone; usable from any thread and from async code.
///
/// If the last handle is dropped without [`leave`](Self::leave), the member ends without handing
/// over: calls in progress fail, and its backup takes over as after a crash.
///
/// If the program does not handle SIGTERM, that signal lets the member leave before it ends the
/// process, unless its service [needs no final snapshot](Service::replays_alike). A program with a
/// handler of its own calls `leave` itself.
#[derive(Clone)]
pub struct Member {
    inner: Arc<Inner>,
}

#[derive(Clone)]
struct Inner {
    shared: Arc<Shared>,
    calls: mpsc::Sender<Queued>,
    batch_bytes: usize,
    max_request_bytes: usize,
    /// The queue's one place for a request above `batch_bytes`. More would multiply its memory.
    long_place: Arc<Semaphore>,
    /// The runtime on which the member's own thread serves.
    own_runtime: Handle,
}

impl Member {
    /// Starts a member. It becomes primary if the pair has none, and backup otherwise. Returns
    /// immediately; [`settled`](Self::settled) waits until the member has one of the two roles.
    ///
    /// `service` is in its initial state. The content of the pair's region is restored into it.
    ///
    /// # Errors
    /// [`StartError`] if the configuration is not usable or a thread cannot be started. For later
    /// failures, see [`role`](Self::role).
    pub fn start(session: Session, config: PairConfig, service: impl Service) -> Result<Self, StartError> {
        Self::launch(session, config, service, None)
    }

    /// As [`start`](Self::start), but while the member is primary it serves on `clients`, the
    /// runtime that handles its clients' connections. Requests then need not cross threads, which
    /// is the largest cost of a small request. In return, the service blocks the other tasks of its
    /// thread while it works, and has the stack of that runtime's threads.
    ///
    /// The runtime needs timers (`enable_time`) and must be running: while it is not, no request is
    /// served. When the runtime ends, the member continues on its own thread.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub fn start_among(
        clients: Handle,
        session: Session,
        config: PairConfig,
        service: impl Service,
    ) -> Result<Self, StartError> {
        Self::launch(session, config, service, Some(clients))
    }

    fn launch(
        session: Session,
        config: PairConfig,
        service: impl Service,
        clients: Option<Handle>,
    ) -> Result<Self, StartError> {
        config.check()?;
        let session = session.declaring(Declaration::of(Content::Pair));
        let (calls, queue) = mpsc::channel(config.flow.queued_requests);
        let (input_sender, inputs) = mpsc::unbounded_channel();
        let (view, _) = watch::channel(RoleView {
            role: Role::Starting,
            primary: None,
            generation: 0,
            stopped: None,
            last_takeover: None,
        });
        let shared = Arc::new(Shared {
            advertise: config.advertise.clone(),
            view,
            inputs: input_sender,
            is_ending: false.into(),
            saves_final: !service.replays_alike(),
            frozen: Arc::default(),
            callers: shared::Callers::default(),
            counters: Counters::default(),
            state: Mutex::default(),
            membership: Membership::new(config.follow_every),
            warning: Mutex::default(),
            outside_warning: Mutex::default(),
            service_addresses: Mutex::default(),
            listener_warning: Mutex::default(),
            service_warning: Mutex::default(),
            ledger: Mutex::default(),
            active_region: watch::Sender::default(),
            clock_offset_ms: 0.into(),
            set_aside: Mutex::default(),
        });
        let memory = Memory::load(config.remember_in.clone(), &config.pair, config.rehome)?;
        let belonging = memory.known().cloned();
        let reporter = report::start(&shared, &session, &config, memory).map_err(StartError::Thread)?;
        if shared.saves_final {
            exit::register(&shared).map_err(StartError::Thread)?;
        }
        let batch_bytes = config.flow.batch_bytes;
        let max_request_bytes = batch_bytes.max(config.long_request_bytes);
        let core = Core::new(
            Arc::clone(&shared),
            session,
            config,
            service,
            inputs,
            queue,
            reporter,
        )
        .map_err(StartError::Thread)?;
        let own_runtime = core.waiting.handle().clone();
        let mut core = Box::new(core);
        (core.clients, core.belonging) = (clients, belonging);
        threads::for_callbacks("pair-core")
            .spawn(move || core.run())
            .map_err(StartError::Thread)?;
        Ok(Self {
            inner: Arc::new(Inner {
                shared,
                calls,
                batch_bytes,
                max_request_bytes,
                long_place: Arc::new(Semaphore::new(1)),
                own_runtime,
            }),
        })
    }

    /// Sends one request and awaits its reply, as [`send`](Self::send) does in two steps.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn call(&self, request: Request) -> Result<Vec<u8>, CallError> {
        self.send(request).await?.await
    }

    /// Queues one request, waiting while the queue is full. Returns a future for the reply.
    /// Requests are carried out in the order in which they were queued. So a connection that
    /// pipelines calls `send` for each request in turn and awaits the replies in the same order.
    /// Dropping the returned future gives up the reply, not the request.
    ///
    /// # Errors
    /// [`CallError`] if the request was not accepted. A backup returns [`CallError::NotPrimary`]
    /// immediately.
    pub async fn send(
        &self,
        request: Request,
    ) -> Result<impl Future<Output = Result<Vec<u8>, CallError>> + Send + use<>, CallError> {
        self.ask(Ask::Request(request)).await
    }

    /// As [`send`](Self::send), and the service gets the `caller` in its [`Turn`](crate::Turn).
    ///
    /// # Errors
    /// As [`send`](Self::send).
    #[doc(hidden)]
    pub async fn send_for(
        &self,
        caller: u64,
        request: Request,
    ) -> Result<impl Future<Output = Result<Vec<u8>, CallError>> + Send + use<>, CallError> {
        self.ask(Ask::RequestOf(caller, request)).await
    }

    /// Size limit of a request in bytes. It reflects the size of the journal once this member has
    /// served a call.
    #[doc(hidden)]
    pub fn max_request_bytes(&self) -> usize {
        match self.metrics().journal_capacity_bytes {
            0 => self.inner.max_request_bytes,
            capacity => self.inner.max_request_bytes.min(longest_request(capacity)),
        }
    }

    /// Opens a client session. Its numbered requests are carried out at most once. If this fails
    /// with a retryable error, call it again: an unused session is evicted in time.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn open_session(&self) -> Result<SessionId, CallError> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|error| CallError::Stopped {
            why: error.to_string(),
        })?;
        let session = SessionId(u128::from_le_bytes(random));
        self.ask(Ask::OpenSession(session)).await?.await?;
        Ok(session)
    }

    /// The member's current role.
    pub fn role(&self) -> RoleView {
        self.inner.shared.view.borrow().clone()
    }

    /// Watches the role: `borrow_and_update` returns the current one, `changed().await` waits for
    /// the next.
    pub fn changes(&self) -> watch::Receiver<RoleView> {
        self.inner.shared.view.subscribe()
    }

    /// Waits until the member is primary, backup or stopped. It is a backup only when it has
    /// applied the journal.
    pub async fn settled(&self) -> RoleView {
        self.wait_until(|view| matches!(view.role, Role::Primary | Role::Backup | Role::Stopped))
            .await
    }

    /// Waits until `wanted` accepts the role, or the member has stopped.
    pub async fn wait_until(&self, wanted: impl Fn(&RoleView) -> bool) -> RoleView {
        let mut changes = self.changes();
        let found = changes
            .wait_for(|view| wanted(view) || view.role == Role::Stopped)
            .await;
        found.map(|view| view.clone()).unwrap_or_else(|_| self.role())
    }

    /// Why the member cannot use the pair's region, and what an operator can do. Set while its role
    /// is [`Role::Holding`].
    pub fn missing(&self) -> Option<String> {
        lock(&self.inner.shared.state).missing.clone()
    }

    /// Why the member is still [starting](Role::Starting), once an attempt has failed.
    #[doc(hidden)]
    pub fn waits_for(&self) -> Option<String> {
        lock(&self.inner.shared.state).waits_for.clone()
    }

    /// Why the member neither serves nor could take over now. `None` for a primary, and for a
    /// backup that has caught up.
    pub fn obstacle(&self) -> Option<String> {
        let shared = &self.inner.shared;
        let role = shared.view.borrow().role;
        match role {
            Role::Primary => None,
            Role::Backup => {
                let divergence = lock(&shared.state).divergence.clone();
                divergence.or_else(|| self.stall())
            }
            _ => (self.missing().or_else(|| self.waits_for()))
                .or_else(|| Some(format!("its role is `{role}`"))),
        }
    }

    /// Says so if this backup has ceased to read its region. Its [`role`](Self::role) may then name
    /// a primary that was replaced.
    #[doc(hidden)]
    pub fn stall(&self) -> Option<String> {
        self.inner.shared.membership.stall()
    }

    /// Has `outlive status` show this warning for the member, until it is `None`. Use it for what
    /// would keep clients from this member, and what only the service can know.
    pub fn warn(&self, warning: Option<String>) {
        *lock(&self.inner.shared.outside_warning) = warning;
    }

    /// Has `outlive status` show which of the service's own addresses this host has, and
    /// [warn](Self::warn) of one that it lacks.
    #[doc(hidden)]
    pub fn report_addresses(&self, held: &[std::net::IpAddr], warning: Option<String>) {
        *lock(&self.inner.shared.service_addresses) = held.to_vec();
        self.warn(warning);
        self.inner.shared.membership.report_now();
    }

    /// As [`warn`](Self::warn), for a server on which others build. They may use that one.
    #[doc(hidden)]
    pub fn warn_of_listener(&self, warning: Option<String>) {
        *lock(&self.inner.shared.listener_warning) = warning;
    }

    /// The pair's region and its generation, while this member is primary.
    pub fn owned(&self) -> Option<(RegionId, u64)> {
        let view = self.role();
        let region = lock(&self.inner.shared.state).region;
        (view.role == Role::Primary).then_some((region?, view.generation))
    }

    /// The error with which the member would refuse a request now. `None` while it is primary.
    pub fn refusal(&self) -> Option<CallError> {
        let view = self.inner.shared.view.borrow();
        (view.role != Role::Primary).then(|| self.not_serving(&view))
    }

    /// Tells a member in the role [`Role::Holding`] to write its state to the region that the unit
    /// has now. The region is created if there is none. Its content is replaced.
    pub fn rehome(&self) {
        self.tell(Input::Rehome);
    }

    /// Counters since the start.
    pub fn metrics(&self) -> MemberMetrics {
        self.inner.shared.counters.read()
    }

    /// Whether it is a primary that takes [leases for its reads](PairConfig::leased_reads).
    pub fn has_leased_reads(&self) -> bool {
        self.inner
            .shared
            .counters
            .has_leased_reads
            .load(Ordering::Relaxed)
    }

    /// Hands over from this primary to the backup, and becomes backup. Every request accepted
    /// earlier is carried out and answered. Later requests get [`CallError::NotPrimary`]. If there
    /// is no backup, this member resumes after a while. Returns when another member has taken the
    /// region, or this one again. The other member may need a moment more before it serves.
    ///
    /// If the service [needs no final snapshot](Service::replays_alike), a snapshot under way is
    /// dropped. If the journal is short of room, the member instead serves until that has ended.
    ///
    /// # Errors
    /// [`CallError::NotPrimary`] on a member that is not primary, [`CallError::Stopped`] if it
    /// ended.
    pub async fn switchover(&self) -> Result<RoleView, CallError> {
        let before = self.role();
        if before.role != Role::Primary {
            return Err(self.not_serving(&before));
        }
        self.tell(Input::Switchover);
        let advertise = &self.inner.shared.advertise;
        let after = self
            .wait_until(|view| {
                view.role != Role::Starting && view.generation > before.generation && view.primary.is_some()
                    || view.role == Role::Backup && view.primary.as_ref().is_some_and(|at| at != advertise)
            })
            .await;
        if after.role == Role::Stopped {
            Err(self.not_serving(&after))
        } else {
            Ok(after)
        }
    }

    /// Waits for a snapshot under way, if a successor would lack the room to repeat it. The member
    /// serves meanwhile. A server calls this before it turns its clients away and leaves.
    #[doc(hidden)]
    pub async fn ready_to_leave(&self) {
        if self.role().role == Role::Primary {
            let (waiter, dropped) = oneshot::channel();
            self.tell(Input::AwaitSnapshot(waiter));
            // The core answers by dropping the sender.
            let _ = dropped.await;
        }
    }

    /// Ends the member in an orderly way. A primary finishes the requests that it accepted, saves a
    /// [final snapshot](Service::replays_alike) and closes the region, so that its backup takes
    /// over immediately. Returns when the member has stopped.
    pub async fn leave(&self) -> RoleView {
        self.tell(Input::Leave);
        self.wait_until(|_| false).await
    }

    async fn ask(
        &self,
        ask: Ask,
    ) -> Result<impl Future<Output = Result<Vec<u8>, CallError>> + Send + use<>, CallError> {
        let (bytes, limit_bytes) = (ask.bytes(), self.inner.max_request_bytes);
        if bytes > limit_bytes {
            return Err(CallError::TooLarge { bytes, limit_bytes });
        }
        // A member that is not primary refuses the request without queueing it.
        if let Some(error) = self.refusal() {
            return Err(error);
        }
        let (reply, answer) = oneshot::channel();
        let long_place = match bytes > self.inner.batch_bytes {
            true => Arc::clone(&self.inner.long_place).acquire_owned().await.ok(),
            false => None,
        };
        let call = Queued {
            ask,
            reply,
            _long_place: long_place,
        };
        let queued = self.inner.calls.send(call).await;
        queued.map_err(|_| self.not_serving(&self.role()))?;
        let shared = Arc::clone(&self.inner.shared);
        Ok(async move {
            match answer.await {
                Ok(result) => result.map_err(|error| shared.name_primary(error)),
                // The core ended by a panic of the service. The requests that it had journalled may
                // still be carried out.
                Err(_) => Err(CallError::OutcomeUnknown { primary: None }),
            }
        })
    }

    fn not_serving(&self, view: &RoleView) -> CallError {
        if view.role == Role::Stopped {
            let why = view.stopped.clone().unwrap_or_else(|| "it left".into());
            return CallError::Stopped { why };
        }
        if view.role == Role::Holding {
            return CallError::RegionMissing {
                why: self.missing().unwrap_or_default(),
            };
        }
        let elsewhere = view
            .primary
            .clone()
            .filter(|at| *at != self.inner.shared.advertise);
        CallError::NotPrimary { primary: elsewhere }
    }

    fn tell(&self, input: Input) {
        self.inner.shared.tell(input);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shared.tell(Input::Dropped);
    }
}

/// Why a member could not be started.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is not usable.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The operating system refused a thread.
    #[error("cannot start a thread for the member")]
    Thread(#[source] std::io::Error),
    /// The operating system's random number generator failed.
    #[error("no random numbers: {0}")]
    Random(String),
    /// The file of [`PairConfig::remember_in`] exists, but does not name this pair's region.
    #[error(
        "cannot tell from {} which region the pair belongs to; make it readable, or remove it to accept the region that has the pair's name",
        path.display()
    )]
    Record {
        /// The file.
        path: std::path::PathBuf,
        /// Why it is of no use.
        #[source]
        source: std::io::Error,
    },
}
