//! Starts a unit, a manager and members on loopback.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use outlive::RegionSpec;
use outlive_kv::{KvOptions, Server};
use outlive_pair::{PairConfig, Role};
use tokio::runtime::Runtime;

use crate::redis_server::Connection;

/// The pair's name.
pub(crate) const PAIR: &str = "orders";
/// A timeout far longer than any step of these tests.
const PATIENCE: Duration = Duration::from_secs(60);

/// A unit and a manager, on which members of a pair run.
pub(crate) struct Lab(outlive_testing::Server);

impl Lab {
    pub(crate) fn start() -> Self {
        Self(outlive_testing::Server::in_memory("128MiB"))
    }

    /// What the manager shows of the member at `address`, once it has reported.
    pub(crate) fn shown(&self, address: SocketAddr) -> outlive::status::MemberView {
        let session = self.0.session();
        eventually(|| {
            let mut members = session.status().ok()?.pairs.pop()?.members.into_iter();
            members.find(|member| member.address == address.to_string())
        })
    }

    /// Starts a member and waits until it is primary or backup.
    pub(crate) fn member(&self) -> Member {
        self.member_with(|_| {})
    }

    pub(crate) fn member_with(&self, change: impl FnOnce(&mut KvOptions)) -> Member {
        Self::member_of(self.0.session(), change)
    }

    /// Killing the process cuts this member off from unit and manager, but not from its clients.
    pub(crate) fn member_in_process(
        &self,
        change: impl FnOnce(&mut KvOptions),
    ) -> (Member, outlive_testing::Process) {
        let process = self.0.process();
        (Self::member_of(process.session(), change), process)
    }

    fn member_of(session: outlive::Session, change: impl FnOnce(&mut KvOptions)) -> Member {
        let mut pair = PairConfig::new(PAIR, "", Some(RegionSpec::checkpoint(32 << 20)));
        // A busy machine must not look like a silent primary. A killed primary is still detected
        // immediately, because its connection closes.
        pair.suspect_after = Duration::from_secs(5);
        let mut options = KvOptions::new("127.0.0.1:0".parse().expect("an address"), pair);
        options.sentinel = Some("127.0.0.1:0".parse().expect("an address"));
        change(&mut options);
        let runtime = Runtime::new().expect("a runtime");
        let server = runtime
            .block_on(Server::start(session, options))
            .expect("a server");
        runtime.block_on(server.member().settled());
        Member {
            address: server.address(),
            running: Some((runtime, server)),
        }
    }
}

/// A running member.
pub(crate) struct Member {
    pub(crate) address: SocketAddr,
    running: Option<(Runtime, Server)>,
}

impl Member {
    /// The address on which it acts as a sentinel.
    pub(crate) fn sentinel(&self) -> SocketAddr {
        self.server().sentinel_address().expect("it listens")
    }

    fn server(&self) -> &Server {
        &self.running.as_ref().expect("it runs").1
    }

    pub(crate) fn metrics(&self) -> outlive_pair::MemberMetrics {
        self.server().member().metrics()
    }

    pub(crate) fn role(&self) -> Role {
        self.server().member().role().role
    }

    /// Waits until it has this role.
    pub(crate) fn wait_for(&self, role: Role) {
        let (runtime, server) = self.running.as_ref().expect("it runs");
        let mut changes = server.member().changes();
        let changed = async {
            tokio::time::timeout(PATIENCE, changes.wait_for(|view| view.role == role))
                .await
                .is_ok()
        };
        assert!(runtime.block_on(changed), "{} is {}", self.address, self.role());
    }

    /// Kills the member without any step of a clean stop.
    pub(crate) fn kill(&mut self) {
        if let Some((runtime, server)) = self.running.take() {
            runtime.shutdown_background();
            drop(server);
        }
    }

    /// Hands over to the backup.
    pub(crate) fn switch_over(&self) {
        let (runtime, server) = self.running.as_ref().expect("it runs");
        runtime
            .block_on(server.member().switchover())
            .expect("there is a backup");
    }

    /// Stops the member as planned. Returns why it stopped, unless because of this call.
    pub(crate) fn stop(&mut self) -> Option<String> {
        let (runtime, server) = self.running.take().expect("it runs");
        runtime.block_on(server.stop()).stopped
    }

    /// Connects with the `redis` crate.
    pub(crate) fn connect(&self) -> redis::Connection {
        let client = redis::Client::open(format!("redis://{}/", self.address)).expect("an address");
        let connection = client.get_connection().expect("connects");
        connection.set_read_timeout(Some(PATIENCE)).expect("sets");
        connection
    }

    /// Connects a plain TCP socket.
    pub(crate) fn socket(&self) -> TcpStream {
        let socket = TcpStream::connect(self.address).expect("connects");
        socket.set_read_timeout(Some(PATIENCE)).expect("sets");
        socket
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Sends a command of words without spaces, and returns the reply as text.
pub(crate) fn ask(connection: &mut Connection, line: &str) -> String {
    let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
    String::from_utf8_lossy(&connection.ask(&words)).into_owned()
}

/// Sends bytes and reads until the server closes.
pub(crate) fn send_and_read_to_end(mut socket: TcpStream, bytes: &[u8]) -> String {
    // The server may close before it has read everything.
    let _ = socket.write_all(bytes);
    let _ = socket.shutdown(std::net::Shutdown::Write);
    let mut reply = Vec::new();
    let _ = socket.read_to_end(&mut reply);
    String::from_utf8_lossy(&reply).into_owned()
}

/// Reads exactly these bytes.
pub(crate) fn expect(socket: &mut TcpStream, expected: &[u8]) {
    let mut reply = vec![0; expected.len()];
    socket.read_exact(&mut reply).expect("a reply");
    assert_eq!(
        reply.escape_ascii().to_string(),
        expected.escape_ascii().to_string()
    );
}

/// Repeats `attempt` until it returns a value.
pub(crate) fn eventually<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(began.elapsed() < PATIENCE, "not in {PATIENCE:?}");
        std::thread::sleep(Duration::from_millis(5));
    }
}
