//! A unit and a manager on loopback in this process, and members of pairs that use them.

#![allow(unreachable_pub, reason = "one program, whose modules share this")]

pub mod child;
pub mod counter;
#[path = "../../../../../core/outlive/tests/suite/support/device.rs"]
mod device;

use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use outlive::connecting::SessionOptions;
use outlive::{Context, RegionSpec, Session};
use outlive_pair::{CallError, Member, PairConfig, Request, Role, SessionId};
use outlive_unit::{Unit, UnitOptions};

use self::counter::Counter;
pub(crate) use self::device::Device;

/// Long enough for a restart on a loaded machine.
const RETRY_FOR: Duration = Duration::from_secs(20);
/// Timeout for a hang. Every step here is faster, even on a loaded machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// A unit with its manager.
pub struct Server(outlive_testing::Server);

impl Server {
    /// Starts a server on a file in a temporary folder.
    pub fn start() -> Self {
        log();
        Self(outlive_testing::Server::on_file("64MiB"))
    }

    /// Starts a server whose unit is opened by `open`, at each start.
    pub fn with(open: impl FnMut(UnitOptions) -> Unit + Send + 'static) -> Self {
        log();
        Self(outlive_testing::Server::with(open))
    }

    /// A member with a counter and the default test configuration.
    pub fn member(&self, pair: &str, advertise: &str) -> Member {
        self.member_with(config(pair, advertise))
    }

    pub fn member_with(&self, config: PairConfig) -> Member {
        Member::start(self.session(), config, Counter::default()).expect("a member")
    }
}

impl Deref for Server {
    type Target = outlive_testing::Server;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

/// Runs `act` on a separate thread, because the server's runtime must not be nested in that of a
/// test.
pub fn outside<T: Send>(act: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(act).join().expect("no panic"))
}

pub fn session(context: &Context) -> Session {
    Session::connect_with(context, SessionOptions { retry_for: RETRY_FOR }).expect("a session")
}

/// The default test configuration. Its long timeout avoids false suspicion on a loaded machine:
/// that would be harmless, but is not what these tests check.
pub fn config(pair: &str, advertise: &str) -> PairConfig {
    let mut config = PairConfig::new(pair, advertise, Some(RegionSpec::checkpoint(4 << 20)));
    config.suspect_after = Duration::from_secs(5);
    config
}

/// Fails if `future` hangs.
pub async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.expect("hangs")
}

pub async fn settled(member: &Member, role: Role) {
    let view = within(member.settled()).await;
    assert_eq!(view.role, role, "{view:?}");
}

/// Waits until `member` has this role.
pub async fn becomes(member: &Member, role: Role) {
    let view = within(member.wait_until(|view| view.role == role)).await;
    assert_eq!(view.role, role, "{view:?}");
}

/// Sends a request and parses the reply as a number.
pub async fn number(member: &Member, request: Request) -> Result<i64, CallError> {
    let reply = within(member.call(request)).await?;
    Ok(std::str::from_utf8(&reply)
        .expect("text")
        .parse()
        .expect("a number"))
}

/// Sends the request to the members in turn until one answers, as a client does.
pub async fn ask(members: &[Member], request: &Request) -> Vec<u8> {
    let began = Instant::now();
    for member in members.iter().cycle() {
        match within(member.call(request.clone())).await {
            Ok(reply) => return reply,
            Err(error) if error.is_retryable() || matches!(error, CallError::Stopped { .. }) => {
                assert!(began.elapsed() < PATIENCE, "nobody answers: {error}");
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            Err(error) => panic!("{error}"),
        }
    }
    unreachable!("a cycle does not end")
}

/// Opens a session with the member that is primary.
pub async fn open_session(members: &[Member]) -> SessionId {
    let began = Instant::now();
    for member in members.iter().cycle() {
        match within(member.open_session()).await {
            Ok(session) => return session,
            Err(error) => assert!(error.is_retryable() && began.elapsed() < PATIENCE, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    unreachable!("a cycle does not end")
}

/// Calls `done` until it returns a value.
pub async fn eventually<T>(mut done: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = done() {
            return value;
        }
        assert!(began.elapsed() < PATIENCE, "not within {PATIENCE:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

pub fn temporary_context(server: &Server) -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("context.json");
    server.context().save(&path).expect("a context file");
    (folder, path)
}

/// Shows the log of a test with `RUST_LOG`.
fn log() {
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    // Another test of this program may have set it already.
    let _ = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_test_writer()
        .try_init();
}
