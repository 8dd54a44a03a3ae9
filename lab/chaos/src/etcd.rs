//! Real etcd clusters for tests.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use outlive_harness::{ChildProcess, bound_to_this_thread};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::packages::{MissingProgram, Programs, Wanted};

/// The program, with its Debian package.
pub const PROGRAM: Wanted = ("etcd", "etcd-server");
const SERVES_WITHIN: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The installed etcd. Without one, its package is unpacked in the build folder.
///
/// # Errors
/// If that is not possible.
pub fn program() -> Result<PathBuf, MissingProgram> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/packages");
    let found = Programs::provide(&folder, &[PROGRAM])?.find(PROGRAM.0);
    Ok(found.expect("it was provided"))
}

/// The addresses (`host:port`) of one member.
#[derive(Clone, Debug)]
pub struct Addresses {
    /// For clients.
    pub clients: String,
    /// For the other members.
    pub peers: String,
}

/// The arguments of one member, which keeps its data in `folder`.
pub fn arguments(all: &[Addresses], number: usize, folder: &Path) -> Vec<String> {
    let named = |(number, member): (usize, &Addresses)| format!("m{number}=http://{}", member.peers);
    let cluster: Vec<_> = all.iter().enumerate().map(named).collect();
    let Addresses { clients, peers } = &all[number];
    vec![
        format!("--name=m{number}"),
        format!("--initial-cluster={}", cluster.join(",")),
        format!("--listen-client-urls=http://{clients}"),
        format!("--advertise-client-urls=http://{clients}"),
        format!("--listen-peer-urls=http://{peers}"),
        format!("--initial-advertise-peer-urls=http://{peers}"),
        format!("--data-dir={}", folder.display()),
    ]
}

/// A cluster on loopback. Its members end with the thread that started them, and when it is
/// dropped.
pub struct Etcd {
    members: Vec<Option<ChildProcess>>,
    addresses: Vec<Addresses>,
    program: PathBuf,
    folder: TempDir,
}

impl Etcd {
    /// Starts a cluster, and waits until it serves. Without etcd, says that the test is skipped.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start_or_skip(members: usize) -> Option<Self> {
        let program = program().inspect_err(|why| eprintln!("SKIPPED: etcd: {why}"));
        let addresses = |_| Addresses {
            clients: vacant(),
            peers: vacant(),
        };
        let mut etcd = Self {
            members: (0..members).map(|_| None).collect(),
            addresses: (0..members).map(addresses).collect(),
            program: program.ok()?,
            folder: tempfile::tempdir().expect("a temporary folder"),
        };
        etcd.start_all();
        Some(etcd)
    }

    /// The members' client URLs.
    pub fn endpoints(&self) -> Vec<String> {
        let url = |member: &Addresses| format!("http://{}", member.clients);
        self.addresses.iter().map(url).collect()
    }

    /// The answer of a member's HTTP interface. `request` is the method and the path.
    ///
    /// # Panics
    /// If the member does not answer.
    pub fn http(&self, member: usize, request: &str, body: &str) -> String {
        http(&self.addresses[member].clients, request, body, SERVES_WITHIN).expect("etcd answers")
    }

    /// Kills a member with SIGKILL.
    pub fn kill(&mut self, member: usize) {
        self.members[member] = None;
    }

    /// Makes a member fall silent, with SIGSTOP.
    ///
    /// # Panics
    /// If it does not run.
    pub fn pause(&self, member: usize) {
        let running = self.members[member].as_ref().expect("the member runs");
        running.signal(Signal::STOP).expect("a signal to a child");
    }

    /// Kills all members, and deletes their data.
    ///
    /// # Panics
    /// Without a temporary folder.
    pub fn destroy(&mut self) {
        self.members.fill_with(|| None);
        self.folder = tempfile::tempdir().expect("a temporary folder");
    }

    /// Starts the members that do not run, and waits until all serve.
    ///
    /// # Panics
    /// If one does not.
    pub fn start_all(&mut self) {
        self.start_with(&[]);
        let began = Instant::now();
        for (member, addresses) in self.members.iter().flatten().zip(&self.addresses) {
            while !is_healthy(&addresses.clients).unwrap_or(false) {
                assert!(began.elapsed() < SERVES_WITHIN, "etcd: {}", member.log());
                std::thread::sleep(LOOK_EVERY);
            }
        }
    }

    /// Starts the members that do not run, with further arguments, which replace the usual ones.
    ///
    /// # Panics
    /// If the program cannot be started.
    pub fn start_with(&mut self, more: &[String]) {
        // A single member has no reason to wait for an election.
        let quick = ["--heartbeat-interval=10", "--election-timeout=50"];
        let quick = quick.into_iter().filter(|_| self.addresses.len() == 1);
        for (number, member) in self.members.iter_mut().enumerate() {
            member.get_or_insert_with(|| {
                let folder = self.folder.path().join(number.to_string());
                let mut command = Command::new(&self.program);
                command.args(arguments(&self.addresses, number, &folder));
                let mut command = bound_to_this_thread(command.args(quick.clone()).args(more));
                ChildProcess::start(&mut command, &folder.with_extension("log")).expect("etcd starts")
            });
        }
    }
}

/// A free port that stays free: the address is this process's own, no port is given twice, and a
/// listener on port 0 gets none of these.
fn vacant() -> String {
    static PORTS: Mutex<Range<u16>> = Mutex::new(10_000..30_000);
    let id = std::process::id();
    let address = |port| format!("127.{}.253.{}:{port}", id % 250 + 1, id / 250 % 250 + 1);
    let mut ports = PORTS.lock().expect("ports are left");
    let found = ports
        .by_ref()
        .map(address)
        .find(|it| TcpListener::bind(it).is_ok());
    found.expect("a free port")
}

fn is_healthy(clients: &str) -> io::Result<bool> {
    let answer = http(clients, "GET /health", "", Duration::from_secs(5))?;
    Ok(answer.contains(r#""health":"true""#))
}

fn http(clients: &str, request: &str, body: &str, timeout: Duration) -> io::Result<String> {
    let (mut stream, mut answer) = (TcpStream::connect(clients)?, String::new());
    stream.set_read_timeout(Some(timeout))?;
    let length = body.len();
    let request = format!("{request} HTTP/1.0\r\nHost: {clients}\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes())?;
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}
