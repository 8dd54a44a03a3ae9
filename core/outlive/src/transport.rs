//! The interface between a session and its networks: how it calls the manager and reaches units.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use outlive_fabric::tcp::{ConnectOptions, Rdma};
use outlive_fabric::{Endpoint, FabricError, RouteWatch, Ticket};
use outlive_identity::{ClientTls, ConnectError, connector};
use outlive_proto::v1;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;

use crate::Context;
use crate::locks::lock;
use crate::referrals::{MANAGERS, Referrals};
use crate::rekeying::{Endable, Shown};
use crate::routes::Routes;

/// How long one manager may take to answer before the next one is tried, too.
const HEAD_START: Duration = Duration::from_millis(100);
/// Pause before a manager that has refused a connection is tried again, while another one is
/// silent.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// One control connection: an ordered byte stream in both directions.
pub trait ControlStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ControlStream for T {}

/// A control connection that is being established.
pub type Connecting =
    Pin<Box<dyn Future<Output = Result<Box<dyn ControlStream>, ConnectError>> + Send + 'static>>;

/// How a session reaches its manager and the units that the manager names. The default is mutual
/// TLS to the manager, and TCP to the units, with RDMA if it is available.
/// [`Session::connect_over`](crate::Session::connect_over) takes another transport. The simulation
/// of whole systems uses one without sockets.
///
/// Called only to make a connection, never for an operation on it. Used from any thread.
pub trait Transport: Send + Sync + 'static {
    /// Connects to the manager within `timeout`. The connection must tell the manager which client
    /// calls. Called and polled inside a tokio runtime of the session.
    fn control(&self, timeout: Duration) -> Connecting;

    /// Connects to the unit at `address`, which the manager named, and uses up the ticket. Blocks
    /// at most for the timeouts in `options`.
    ///
    /// # Errors
    /// Why the connection failed. [`FabricError::Refused`] is final, unless the refusal is about
    /// the ticket or the unit is shutting down. In all other cases the manager is asked for another
    /// ticket.
    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError>;

    /// Receives the control addresses of all managers of the site, whenever a manager names them.
    /// The default ignores them.
    fn learn_managers(&self, _addresses: &[&str]) {}

    /// How often it has tried to connect to a manager. `None` if it cannot learn of managers.
    fn connects(&self) -> Option<u64> {
        None
    }

    /// The manager has refused a call. Ends the connection if the next one would show a
    /// certificate for another key, and returns whether it would.
    fn change_certificate(&self) -> bool {
        false
    }

    /// The context whose file the session is to keep renewed. By default nothing is renewed.
    fn context(&self) -> Option<&Context> {
        None
    }

    /// As [`data`](Self::data), for a transport that records the connection's route.
    #[doc(hidden)]
    fn granted_data(
        &self,
        grant: &v1::Opened,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        self.data(&grant.data_address, ticket, options)
    }

    /// The routes of its open connections to a region. By default a member reports none.
    #[doc(hidden)]
    fn routes(&self, _region: &str) -> Vec<v1::MemberTransport> {
        Vec::new()
    }
}

/// A transport whose reads reach a unit's medium. By RDMA they may only reach the pinned memory in
/// front of it, which hides damage.
pub(crate) fn without_rdma(transport: &Arc<dyn Transport>) -> Arc<dyn Transport> {
    Arc::new(WithoutRdma(Arc::clone(transport)))
}

struct WithoutRdma(Arc<dyn Transport>);

impl Transport for WithoutRdma {
    fn control(&self, timeout: Duration) -> Connecting {
        self.0.control(timeout)
    }

    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        let options = ConnectOptions {
            rdma: Rdma::Off,
            ..options.clone()
        };
        self.0.data(address, ticket, &options)
    }
}

/// Mutual TLS to the manager and TCP to the units. Adds RDMA if both hosts have adapters.
pub(crate) struct Sockets {
    tls: ClientTls,
    /// `None` if the context has no file.
    context: Option<Context>,
    /// The control listeners of all managers. Only the active manager answers.
    managers: Mutex<Vec<String>>,
    /// The managers that the context file named at the last connect.
    in_file: Mutex<Vec<String>>,
    referrals: Referrals,
    /// Of the latest control connection.
    shown: Mutex<Arc<Shown>>,
    connects: AtomicU64,
    /// A manager has answered this session.
    was_admitted: AtomicBool,
    rdma: Rdma,
    shares_memory: bool,
    routes: Routes,
}

impl Sockets {
    pub(crate) fn new(
        tls: ClientTls,
        context: Option<Context>,
        managers: Vec<String>,
        rdma: Rdma,
        shares_memory: bool,
    ) -> Self {
        Self {
            tls,
            context,
            in_file: Mutex::default(),
            managers: Mutex::new(managers),
            referrals: Referrals::default(),
            shown: Mutex::default(),
            connects: AtomicU64::new(0),
            was_admitted: AtomicBool::new(false),
            rdma,
            shares_memory,
            routes: Routes::default(),
        }
    }

    fn dial(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<(Box<dyn Endpoint>, RouteWatch), FabricError> {
        let options = ConnectOptions {
            rdma: if options.rdma == Rdma::Off {
                Rdma::Off
            } else {
                self.rdma
            },
            ..options.clone()
        };
        outlive_fabric::connect_watched(address, ticket, &options, self.shares_memory)
    }

    /// Adds and drops the managers that the context file has gained and lost. After all hosts have
    /// moved, no known manager is left to name the others.
    fn follow_file(&self) {
        let Some(context) = self.context.as_ref().and_then(|it| it.reloaded().ok()) else {
            return;
        };
        let now = [&[context.control().to_owned()], context.other_managers()].concat();
        let mut before = lock(&self.in_file);
        if *before != now {
            lock(&self.managers).retain(|known| now.contains(known) || !before.contains(known));
            self.add_managers(&now.iter().map(String::as_str).collect::<Vec<_>>());
            *before = now;
        }
    }

    fn add_managers(&self, addresses: &[&str]) {
        let mut managers = lock(&self.managers);
        for address in addresses {
            if managers.iter().any(|known| known == address) {
                continue;
            }
            if managers.len() >= MANAGERS
                && let Some(gone) = managers.iter().position(|known| !addresses.contains(&&**known))
            {
                managers.remove(gone);
            }
            if managers.len() < MANAGERS {
                managers.push((*address).to_owned());
            }
        }
    }
}

impl Transport for Sockets {
    fn control(&self, timeout: Duration) -> Connecting {
        self.connects.fetch_add(1, Ordering::Relaxed);
        self.follow_file();
        let (tls, mut managers) = (self.tls.clone(), lock(&self.managers).clone());
        let (known, referrals) = (managers.len(), self.referrals.clone());
        managers.extend(referrals.beyond(&managers));
        let was_admitted = self.was_admitted.load(Ordering::Relaxed);
        let shown = Arc::new(Shown::now(self.context.as_ref()));
        *lock(&self.shown) = Arc::clone(&shown);
        Box::pin(async move {
            let connect = |manager: usize| {
                let (address, referrals) = (managers[manager].clone(), referrals.clone());
                let connector = connector(tls.clone(), &address, timeout);
                async move {
                    let connected = connector.connect().await;
                    if manager < known && connected.as_ref().is_err_and(|error| !error.is_final()) {
                        referrals.ask(address);
                    }
                    connected
                }
            };
            let stream = first_to_answer(managers.len(), was_admitted, connect).await?;
            Ok(Box::new(Endable(stream, shown)) as Box<dyn ControlStream>)
        })
    }

    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        self.dial(address, ticket, options).map(|(endpoint, _)| endpoint)
    }

    fn change_certificate(&self) -> bool {
        let shown = Arc::clone(&lock(&self.shown));
        self.context()
            .is_some_and(|context| shown.end_if_outdated(context))
    }

    fn context(&self) -> Option<&Context> {
        self.context.as_ref()
    }

    fn granted_data(
        &self,
        grant: &v1::Opened,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        let (endpoint, route) = self.dial(&grant.data_address, ticket, options)?;
        self.routes.add(grant, route);
        Ok(endpoint)
    }

    fn routes(&self, region: &str) -> Vec<v1::MemberTransport> {
        self.routes.of(region)
    }

    fn connects(&self) -> Option<u64> {
        Some(self.connects.load(Ordering::Relaxed))
    }

    fn learn_managers(&self, addresses: &[&str]) {
        self.was_admitted.store(true, Ordering::Relaxed);
        self.add_managers(addresses);
    }
}

impl fmt::Debug for Sockets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sockets")
            .field("managers", &self.managers)
            .finish_non_exhaustive()
    }
}

/// Connects to the first of `count` managers that answers. Each gets a short time for itself before
/// the next one is tried, too, so that a silent host does not hold up the others. While a silent
/// one is awaited, those that have refused are tried again: one of them is about to take its place.
async fn first_to_answer<T, F>(
    count: usize,
    was_admitted: bool,
    connect: impl Fn(usize) -> F,
) -> Result<T, ConnectError>
where
    T: Send + 'static,
    F: Future<Output = Result<T, ConnectError>> + Send + 'static,
{
    let mut waiting = 0..count;
    let mut attempts = JoinSet::new();
    let mut failures = BTreeMap::new();
    while failures.len() < count {
        if let Some(manager) = waiting.next() {
            let attempt = connect(manager);
            attempts.spawn(async move { (manager, attempt.await) });
        }
        let ended = match waiting.len() {
            0 => attempts.join_next().await,
            _ => match tokio::time::timeout(HEAD_START, attempts.join_next()).await {
                Ok(ended) => ended,
                Err(_) => continue,
            },
        };
        let (manager, error) = match ended {
            Some(Ok((_, Ok(stream)))) => return Ok(stream),
            Some(Ok((manager, Err(error)))) => (manager, error),
            Some(Err(error)) => return Err(ConnectError::Unreachable(error.to_string())),
            None => break,
        };
        if !error.is_final() {
            let attempt = connect(manager);
            attempts.spawn(async move {
                tokio::time::sleep(AGAIN_AFTER).await;
                (manager, attempt.await)
            });
        }
        failures.insert(manager, error);
    }
    Err(together(failures.into_values().collect(), was_admitted))
}

/// Why none of several managers answered. If one of them may still become active, another attempt
/// is worth it. Only the active manager makes handshakes, so its refusal is the site's answer. A
/// session that `was_admitted` keeps trying all the same: it may hold a state, and reads a new
/// context file by itself.
fn together(mut failures: Vec<ConnectError>, was_admitted: bool) -> ConnectError {
    if failures.iter().all(ConnectError::is_final)
        && let Some(failure) = failures.pop()
    {
        return failure;
    }
    if let Some(at) = failures
        .iter()
        .position(|it| matches!(it, ConnectError::Refused { .. }))
    {
        return match failures.swap_remove(at) {
            refusal if was_admitted => ConnectError::Unreachable(refusal.to_string()),
            refusal => refusal,
        };
    }
    failures.sort_by_key(|failure| !failure.is_final());
    let mut reasons: Vec<_> = failures.iter().map(ToString::to_string).collect();
    if reasons.len() > 1 {
        reasons.push("a standby manager closes connections until it becomes active".to_owned());
    }
    ConnectError::Unreachable(reasons.join("; "))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn refused() -> ConnectError {
        ConnectError::Unreachable("refused".to_owned())
    }

    fn run<T>(future: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build();
        let within = async { tokio::time::timeout(Duration::from_secs(60), future).await };
        runtime
            .unwrap()
            .block_on(within)
            .expect("nothing waits for the silent one")
    }

    #[test]
    fn a_manager_that_begins_to_listen_is_found_while_another_one_is_silent() {
        let attempts = AtomicUsize::new(0);
        let connect = |manager| {
            let listens = manager == 2 && attempts.fetch_add(1, Ordering::Relaxed) == 2;
            async move {
                match manager {
                    0 => std::future::pending().await,
                    _ if listens => Ok(manager),
                    _ => Err(refused()),
                }
            }
        };
        assert_eq!(run(first_to_answer(3, false, connect)).unwrap(), 2);
    }

    #[test]
    fn the_attempt_ends_when_every_manager_has_refused() {
        let failed = run(first_to_answer(2, false, |_| async { Err::<(), _>(refused()) }));
        assert_eq!(failed.unwrap_err().to_string().matches("refused").count(), 2);
    }
}
