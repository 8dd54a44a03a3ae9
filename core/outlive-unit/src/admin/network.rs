//! The admin service over mutual TLS, for managers in other processes.
//!
//! Only the managers that the unit was configured with may make calls. Any other client with a
//! certificate of the same authority gets an error that says so, and does not take a connection
//! that a manager needs.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use outlive_audit::{Act, Audit, Entry};
use outlive_identity::{
    Caller, Connection, Incoming, ListenEvent, ListenOptions, Name, Rejected, ServerTls, listen,
};
use outlive_proto::ControlError;
use outlive_proto::timing;
use outlive_proto::v1::ErrorCode;
use outlive_proto::v1::unit_admin_server::UnitAdminServer;
use outlive_proto::v1::unit_watch_server::UnitWatchServer;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_stream::StreamExt;
use tonic::service::interceptor::InterceptedService;
use tonic::service::{Interceptor, Routes};
use tonic::transport::Server;
use tonic::{Request, Status};

use crate::admin::AdminService;

/// A manager that has sent nothing for this time gets a ping.
const PING_AFTER: Duration = timing::UNIT_PING_AFTER;
/// A manager that does not answer a ping within this time loses its connection. Then another
/// manager can take its place.
const PING_TIMEOUT: Duration = timing::UNIT_PING_TIMEOUT;
/// Connections of one identity. A manager needs one. Connections left over from a host that
/// vanished last until that is noticed.
const MAX_CONNECTIONS_PER_IDENTITY: usize = 64;
/// Streams over a manager's connection: enough for its 1,024 calls in progress and its own calls.
const MANAGER_STREAMS: u32 = 2_048;
/// Streams over the connection of a client that is not a manager.
const STRANGER_STREAMS: u32 = 16;
/// How long such a connection may last, to get its calls refused.
const STRANGER_AGE: Duration = Duration::from_secs(2);
/// How long after that it is cut.
const STRANGER_GRACE: Duration = Duration::from_secs(1);
/// Such connections at the same time. Further ones are closed without a reason.
const MAX_STRANGERS: usize = 64;

/// Accepts connections with valid certificates.
pub(crate) fn admit(listener: TcpListener, tls: ServerTls, audit: Audit) -> io::Result<Incoming> {
    let options = ListenOptions {
        max_connections_per_identity: MAX_CONNECTIONS_PER_IDENTITY,
        ..ListenOptions::default()
    };
    listen(listener, tls, options, move |event| {
        if let ListenEvent::Rejected(rejected) = event {
            audit.record(&rejection(rejected));
        }
    })
}

/// Serves managers until `stopped`.
pub(crate) async fn serve(
    service: AdminService,
    incoming: Incoming,
    tls: ServerTls,
    managers: Vec<Name>,
    stopped: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error> {
    let service = AdminService {
        is_pinged: true,
        tls: Some(tls),
        ..service
    };
    let guard = ManagersOnly {
        managers: managers.into(),
        audit: service.core.options.audit.clone(),
    };
    let service = Routes::new(InterceptedService::new(
        UnitAdminServer::new(service.clone()),
        guard.clone(),
    ))
    .add_service(InterceptedService::new(
        UnitWatchServer::new(service),
        guard.clone(),
    ));
    let strangers = Strangers {
        service: service.clone(),
        places: Arc::new(Semaphore::new(MAX_STRANGERS)),
    };
    let of_managers = incoming.filter_map(move |connection| match connection {
        Ok(connection) if !guard.knows(connection.caller()) => {
            strangers.refuse(connection);
            None
        }
        connection => Some(connection),
    });
    AdminService::server()
        .add_routes(service)
        .serve_with_incoming_shutdown(of_managers, stopped)
        .await
}

impl AdminService {
    /// The settings of the server for managers. Public for the simulation, which has no TLS.
    #[doc(hidden)]
    pub fn server() -> Server {
        Server::builder()
            .http2_keepalive_interval(Some(PING_AFTER))
            .http2_keepalive_timeout(Some(PING_TIMEOUT))
            .max_concurrent_streams(MANAGER_STREAMS)
    }
}

/// The name of a manager whose certificate was checked and that may make calls. Only
/// [`ManagersOnly`] creates one.
#[derive(Clone, Debug)]
pub(super) struct Vouched(pub(super) Name);

/// Lets only the named managers make calls.
#[derive(Clone)]
struct ManagersOnly {
    managers: Arc<[Name]>,
    audit: Audit,
}

impl ManagersOnly {
    fn knows(&self, caller: &Caller) -> bool {
        self.managers.contains(&caller.name)
    }
}

impl Interceptor for ManagersOnly {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let caller = request.extensions().get::<Caller>().cloned();
        match caller {
            Some(caller) if self.knows(&caller) => {
                request.extensions_mut().insert(Vouched(caller.name));
                Ok(request)
            }
            Some(caller) => {
                let name = &caller.name;
                tracing::warn!(%name, source = ?caller.source, "a client that is not a manager called the unit");
                let reason = format!("{name} is not one of the managers that may program this unit");
                let mut entry = Entry::refused(Act::Attach, &reason).by(name.as_str());
                if let Some(source) = caller.source {
                    entry = entry.from(source);
                }
                self.audit.record(&entry);
                Err(ControlError::new(ErrorCode::NoAccess, reason).into())
            }
            None => Err(ControlError::new(ErrorCode::NoAccess, "the caller is not authenticated").into()),
        }
    }
}

/// Answers clients that are not managers with an error that says so.
struct Strangers {
    service: Routes,
    places: Arc<Semaphore>,
}

impl Strangers {
    fn refuse(&self, connection: Connection) {
        // Beyond the limit, the connection is dropped without a reason.
        let Ok(place) = Arc::clone(&self.places).try_acquire_owned() else {
            return;
        };
        let server = Server::builder()
            .max_connection_age(STRANGER_AGE)
            .max_concurrent_streams(STRANGER_STREAMS)
            .max_connection_age_grace(STRANGER_GRACE)
            .add_routes(self.service.clone());
        let connection = tokio_stream::once(Ok::<_, io::Error>(connection));
        tokio::spawn(async move {
            // Returns immediately: the connection gets a task of its own, which ends at the
            // connection's maximum age.
            if let Err(error) = server.serve_with_incoming(connection).await {
                tracing::debug!(%error, "a stranger could not be refused");
            }
            tokio::time::sleep(STRANGER_AGE + STRANGER_GRACE).await;
            drop(place);
        });
    }
}

fn rejection(rejected: &Rejected) -> Entry {
    let mut entry = Entry::refused(Act::Attach, &rejected.reason).from(rejected.source);
    if rejected.untold > 0 {
        entry = entry.count(rejected.untold);
    }
    match &rejected.claimed {
        Some(name) => entry.by(name.as_str()),
        None => entry,
    }
}
