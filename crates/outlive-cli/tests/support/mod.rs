//! Real processes for tests: a temporary folder, a server, commands. Every process that is started
//! here is killed by its id when the test ends.

#![allow(dead_code, reason = "each test file uses a part of it")]

pub(crate) mod child_process;
pub(crate) mod host;
pub(crate) mod site;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

/// Timeout for any single step: a process that takes this long hangs.
const HANGS: Duration = Duration::from_secs(60);

/// A temporary folder with its own context file and medium.
pub(crate) struct World {
    folder: TempDir,
    media: String,
    /// The sockets behind its [`kept_address`](Self::kept_address)es.
    kept_ports: Mutex<Vec<OwnedFd>>,
}

/// The result of a command.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) code: i32,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: String,
}

/// A process that is killed at the end of the test.
pub(crate) struct Process {
    child: Child,
    lines: mpsc::Receiver<String>,
}

/// A running `outlive serve`.
pub(crate) struct Serve {
    pub(crate) process: Process,
    pub(crate) ready: Value,
}

impl World {
    /// With a medium in a file of 64 MiB.
    pub(crate) fn new() -> Self {
        Self::with_media("64MiB")
    }

    pub(crate) fn with_media(size: &str) -> Self {
        let folder = TempDir::new().expect("a temporary folder");
        let media = format!("file:{},size={size}", folder.path().join("unit.media").display());
        Self::of(folder, media)
    }

    /// With a medium file that the test provides.
    pub(crate) fn existing() -> Self {
        let folder = TempDir::new().expect("a temporary folder");
        let media = format!("file:{}", folder.path().join("unit.media").display());
        Self::of(folder, media)
    }

    /// With a medium in memory, which ends with its server.
    pub(crate) fn in_memory() -> Self {
        let folder = TempDir::new().expect("a temporary folder");
        Self::of(folder, "memory:size=64MiB".to_owned())
    }

    fn of(folder: TempDir, media: String) -> Self {
        Self {
            folder,
            media,
            kept_ports: Mutex::default(),
        }
    }

    /// An address at which a server can be started again. A socket is bound to it that does not
    /// listen: connections are refused as at a free port, but the kernel gives the port to no other
    /// test.
    pub(crate) fn kept_address(&self) -> String {
        use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, getsockname, socket_with, sockopt};
        let socket = socket_with(
            AddressFamily::INET,
            SocketType::STREAM,
            SocketFlags::CLOEXEC,
            None,
        )
        .unwrap();
        sockopt::set_socket_reuseaddr(&socket, true).unwrap();
        bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = SocketAddrV4::try_from(getsockname(&socket).unwrap()).unwrap();
        self.kept_ports.lock().unwrap().push(socket);
        address.to_string()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The folder with the server's certificates and keys.
    pub(crate) fn trust(&self) -> PathBuf {
        let on_file = self.media.starts_with("file:");
        self.path(if on_file {
            "unit.media.trust"
        } else {
            "context.json.trust"
        })
    }

    pub(crate) fn medium(&self) -> PathBuf {
        self.path("unit.media")
    }

    /// `outlive` with this world's context file.
    pub(crate) fn command<A: AsRef<std::ffi::OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = A>,
    ) -> Command {
        // Under qemu-user, a program for another processor cannot be started directly.
        let emulator = std::env::var_os("OUTLIVE_EMULATOR");
        let mut words = emulator.into_iter().chain([env!("CARGO_BIN_EXE_outlive").into()]);
        let mut command = self.on(Command::new(words.next().unwrap()), &[]);
        command.args(words).args(arguments);
        command
    }

    /// Completes a command line that runs `outlive`: adds the arguments, this world's context file,
    /// and pipes.
    pub(crate) fn on(&self, mut command: Command, arguments: &[&str]) -> Command {
        command
            .args(arguments)
            .env("OUTLIVE_CONTEXT", self.path("context.json"))
            // Files in the home folder stay in this world, too.
            .env("HOME", self.path("home"))
            // Tests feed their snapshots through pipes.
            .env("OUTLIVE_TRUST_PIPE", "1")
            .env_remove("XDG_RUNTIME_DIR")
            .env_remove("STATE_DIRECTORY")
            .env_remove("RUST_LOG")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Starts a server on free ports and waits until it is ready.
    pub(crate) fn serve(&self) -> Serve {
        self.serve_with(&[])
    }

    /// As [`serve`](Self::serve), with more arguments.
    pub(crate) fn serve_with(&self, more: &[&str]) -> Serve {
        self.serve_at(&self.kept_address(), more)
    }

    /// Starts a server on a free port for control, and this address for data, with more arguments.
    pub(crate) fn serve_at(&self, data: &str, more: &[&str]) -> Serve {
        self.serve_on(&self.kept_address(), data, more)
    }

    /// Starts a server again at its previous addresses.
    pub(crate) fn serve_again(&self, before: &Value) -> Serve {
        self.serve_again_with(before, &[])
    }

    /// As [`serve_again`](Self::serve_again), with more arguments.
    pub(crate) fn serve_again_with(&self, before: &Value, more: &[&str]) -> Serve {
        let address = |name: &str| before[name].as_str().expect("an address").to_owned();
        self.serve_on(&address("control"), &address("data"), more)
    }

    /// As [`serve`](Self::serve), with standard error written to this file.
    pub(crate) fn serve_logging(&self, log: &Path) -> Serve {
        let mut command = self.command(serving(&self.media));
        command.arg("--json");
        Serve::ready(Process::start_logging(command, log))
    }

    fn serve_on(&self, control: &str, data: &str, more: &[&str]) -> Serve {
        let arguments = [
            "serve",
            "--json",
            "--media",
            &self.media,
            "--control",
            control,
            "--data",
            data,
            "--metrics",
            "127.0.0.1:0",
        ];
        Serve::ready(Process::start(self.command(arguments.iter().chain(more))))
    }

    /// A member of the key-value pair `cache`. `size` applies if it has to create the region. Its
    /// timeout is long, so that it does not suspect a primary that is only slow; a killed primary
    /// is detected by its closed connection.
    pub(crate) fn member(&self, size: &str) -> Command {
        self.command([
            "kv",
            "--json",
            "--pair",
            "cache",
            "--size",
            size,
            "--listen",
            "127.0.0.1:0",
            "--suspect-after",
            "5s",
        ])
    }

    /// `outlive`, started through another program.
    pub(crate) fn wrapped(&self, program: &str, before: &[&str], arguments: &[&str]) -> Command {
        let plain = self.command(arguments);
        let mut command = self.on(Command::new(program), before);
        command.arg(plain.get_program());
        command.args(plain.get_args());
        command
    }

    /// Creates a region of 1 MiB with snapshots of at most 64 KiB. Its small journal soon wraps
    /// around.
    pub(crate) fn create_small(&self, name: &str) {
        self.create_sized(name, "1MiB", "64KiB");
    }

    /// Creates a region of this size, with two slots for snapshots of at most that size.
    pub(crate) fn create_sized(&self, name: &str, size: &str, max_snapshot: &str) {
        let sizes = ["--size", size, "--slots", "2", "--max-snapshot", max_snapshot];
        self.ok(&[&["region", "create", name], &sizes[..]].concat());
    }

    /// Runs a command to its end.
    pub(crate) fn run(&self, arguments: &[&str]) -> Outcome {
        self.run_with_input(arguments, b"")
    }

    pub(crate) fn run_with_input(&self, arguments: &[&str], input: &[u8]) -> Outcome {
        let mut command = self.command(arguments);
        let mut child = command.stdin(Stdio::piped()).spawn().expect("outlive starts");
        let mut stdin = child.stdin.take().expect("piped");
        let input = input.to_vec();
        // Errors are ignored: a command that does not read its input closes the pipe.
        std::thread::spawn(move || stdin.write_all(&input));
        finish(child, &format!("outlive {arguments:?}"))
    }

    /// Runs a command that must succeed; returns its standard output.
    pub(crate) fn ok(&self, arguments: &[&str]) -> Vec<u8> {
        self.ok_with_input(arguments, b"")
    }

    pub(crate) fn ok_with_input(&self, arguments: &[&str], input: &[u8]) -> Vec<u8> {
        let outcome = self.run_with_input(arguments, input);
        assert_eq!(outcome.code, 0, "outlive {arguments:?}: {}", outcome.stderr);
        outcome.stdout
    }

    /// Runs a command that must succeed with `--json`; returns each line's value.
    pub(crate) fn json(&self, arguments: &[&str]) -> Vec<Value> {
        self.json_with_input(arguments, b"")
    }

    pub(crate) fn json_with_input(&self, arguments: &[&str], input: &[u8]) -> Vec<Value> {
        let arguments = [arguments, &["--json"]].concat();
        let text = String::from_utf8(self.ok_with_input(&arguments, input)).expect("JSON is UTF-8");
        text.lines()
            .map(|line| serde_json::from_str(line).expect("a JSON value per line"))
            .collect()
    }

    /// Runs a command that must fail with this code and one line that contains `text`.
    pub(crate) fn fails(&self, arguments: &[&str], code: i32, text: &str) -> String {
        self.fails_with_input(arguments, b"", code, text)
    }

    pub(crate) fn fails_with_input(&self, arguments: &[&str], input: &[u8], code: i32, text: &str) -> String {
        let outcome = self.run_with_input(arguments, input);
        assert_eq!(outcome.code, code, "outlive {arguments:?}: {}", outcome.stderr);
        assert_eq!(outcome.stderr.lines().count(), 1, "one line: {}", outcome.stderr);
        assert!(
            outcome.stderr.contains(text),
            "{text:?} is missing in: {}",
            outcome.stderr
        );
        outcome.stderr
    }
}

impl Outcome {
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }
}

impl Process {
    pub(crate) fn start(command: Command) -> Self {
        Self::start_with(command, Stdio::inherit())
    }

    /// Starts a process whose input the test writes.
    pub(crate) fn start_fed(mut command: Command) -> (Self, ChildStdin) {
        command.stdin(Stdio::piped());
        let mut process = Self::start(command);
        let stdin = process.child.stdin.take().expect("piped");
        (process, stdin)
    }

    /// Starts a process whose standard error is written to this file.
    pub(crate) fn start_logging(command: Command, log: &Path) -> Self {
        let log = std::fs::File::create(log).expect("a file for what it says");
        Self::start_with(command, Stdio::from(log))
    }

    pub(crate) fn start_with(mut command: Command, stderr: Stdio) -> Self {
        let mut child = command.stderr(stderr).spawn().expect("the process starts");
        let stdout = child.stdout.take().expect("piped");
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        Self { child, lines }
    }

    /// The next line of its standard output; fails if there is none in time.
    pub(crate) fn line(&self) -> String {
        self.lines.recv_timeout(HANGS).expect("a line of output")
    }

    pub(crate) fn json_line(&self) -> Value {
        let line = self.line();
        serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error} in {line:?}"))
    }

    /// The listening address of a pair's member, which is the first thing that it reports.
    pub(crate) fn member_address(&self) -> String {
        let listening = self.json_line();
        assert_eq!(listening["event"], "listening");
        listening["address"].as_str().unwrap().to_owned()
    }

    /// Waits until a pair's member reports this role, and returns that event.
    pub(crate) fn await_role(&self, role: &str) -> Value {
        loop {
            let event = self.json_line();
            assert!(event["stopped"].is_null(), "{event}");
            if event["role"] == role {
                return event;
            }
        }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// A number that the kernel reports about the process, such as `VmRSS:` (in KiB) or `Threads:`.
    pub(crate) fn status_field(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        line.split_whitespace().next().unwrap().parse().unwrap()
    }

    pub(crate) fn signal(&self, signal: rustix::process::Signal) {
        rustix::process::kill_process(self.process(), signal).expect("the process is there");
    }

    /// Sends SIGSTOP, and waits until all threads have stopped: until then they continue to serve.
    pub(crate) fn stop(&self) {
        assert!(self.stop_if_it_runs(), "it has ended");
    }

    /// As [`stop`](Self::stop), for a process that may end by itself. Returns whether it was still
    /// running.
    pub(crate) fn stop_if_it_runs(&self) -> bool {
        use rustix::process::{WaitId, WaitIdOptions, waitid};
        self.signal(rustix::process::Signal::STOP);
        // Leaves the exit status for a later wait.
        let events = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        let event = waitid(WaitId::Pid(self.process()), events).expect("it is our child");
        event.expect("it was waited for").stopped()
    }

    fn process(&self) -> rustix::process::Pid {
        let id = i32::try_from(self.child.id()).ok();
        id.and_then(rustix::process::Pid::from_raw).expect("a process id")
    }

    /// Sends SIGKILL, and waits until the process is gone.
    pub(crate) fn kill(mut self) {
        self.child.kill().expect("the process is there");
        self.child.wait().expect("it ends");
    }

    /// Whether the process has ended.
    pub(crate) fn has_ended(&mut self) -> bool {
        self.child
            .try_wait()
            .expect("the process can be waited for")
            .is_some()
    }

    /// Waits for the process to end by itself, and returns its exit code.
    pub(crate) fn wait(&mut self) -> i32 {
        await_end(&mut self.child, "a process")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may be gone already. SIGKILL also ends stopped processes.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Serve {
    fn ready(process: Process) -> Self {
        let ready = process.json_line();
        assert_eq!(ready["event"], "ready");
        Self { process, ready }
    }

    /// The server's metrics as Prometheus would receive them.
    pub(crate) fn scrape(&self) -> String {
        scrape(&self.ready)
    }

    /// Bytes that clients have written to the unit since its start.
    pub(crate) fn bytes_written(&self) -> u64 {
        let answer = self.scrape();
        let line = answer
            .lines()
            .find(|line| line.starts_with("outlive_unit_written_bytes_total{"));
        let value = line.and_then(|line| line.rsplit(' ').next());
        value.expect("the counter is there").parse().expect("a number")
    }

    /// Sends SIGKILL. Returns the server's addresses, to start it again there.
    pub(crate) fn kill(self) -> Value {
        self.process.kill();
        self.ready
    }

    /// Sends SIGTERM and expects a clean end.
    pub(crate) fn stop(mut self) -> Value {
        self.process.signal(rustix::process::Signal::TERM);
        assert_eq!(self.process.wait(), 0);
        self.ready
    }
}

/// The metrics of a server that has told this event.
pub(crate) fn scrape(event: &Value) -> String {
    let metrics = event["metrics"].as_str().expect("an address");
    let address = metrics
        .strip_prefix("http://")
        .and_then(|url| url.strip_suffix("/metrics"));
    let address = address.expect("the path is known");
    let mut connection = std::net::TcpStream::connect(address).expect("it listens");
    connection.set_read_timeout(Some(HANGS)).expect("a time-out");
    write!(
        connection,
        "GET /metrics HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n"
    )
    .expect("it reads");
    let mut answer = String::new();
    connection.read_to_string(&mut answer).expect("it answers");
    answer
}

/// Fails if an idle process uses more than 1% of a core in each of three periods of this length.
/// Earlier work may still keep it busy in the first one.
pub(crate) fn assert_idle(process: u32, look: Duration) {
    let mut used = Vec::new();
    let is_idle = (0..3).any(|_| {
        let (before, begun) = (cpu_ticks(process), Instant::now());
        std::thread::sleep(look);
        let ticks = cpu_ticks(process) - before;
        used.push(ticks);
        // A tick is 10 ms, so 1% is one tick per second. One more is allowed for rounding.
        ticks <= begun.elapsed().as_secs() + 1
    });
    assert!(
        is_idle,
        "{used:?} ticks, each in {look:?}, are more than 1 % of a core"
    );
}

/// CPU time that a process has used, in ticks.
fn cpu_ticks(process: u32) -> u64 {
    let stat: outlive_procfs::Stat = outlive_procfs::read(process, "stat").expect("the process is there");
    stat.utime + stat.stime
}

/// The arguments that start a server on this medium and on free ports.
pub(crate) fn serving(media: &str) -> [&str; 7] {
    let any = "127.0.0.1:0";
    ["serve", "--media", media, "--control", any, "--data", any]
}

/// Runs a command, which must end with one of these codes, either successfully or with one line
/// that names the problem. It must never panic or abort.
pub(crate) fn ends_well(command: &mut Command, codes: &[i32]) -> Outcome {
    let outcome = finish(command.spawn().expect("it starts"), &format!("{command:?}"));
    let Outcome { code, stderr, .. } = &outcome;
    assert!(codes.contains(code), "{command:?} ended with {code}: {stderr}");
    assert!(!stderr.contains("panicked"), "{command:?}: {stderr}");
    let lines = stderr.lines().count();
    assert!(lines <= 1 || *code == 0, "{command:?} said {stderr}");
    assert!(
        *code == 0 || !stderr.is_empty(),
        "{command:?} failed and said nothing"
    );
    outcome
}

/// Pseudo-random bytes, equal for equal seeds.
pub(crate) fn noise(seed: u64, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    fastrand::Rng::with_seed(seed).fill(&mut bytes);
    bytes
}

/// Inverts all bits of one byte of a file.
pub(crate) fn flip(path: &Path, offset: u64) {
    use std::os::unix::fs::FileExt;
    let file = std::fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open(path)
        .expect("the file opens");
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("it is that long");
    file.write_all_at(&[!byte[0]], offset).expect("it can be written");
}

/// The offset of `needle` in a file.
pub(crate) fn find(path: &Path, needle: &[u8]) -> u64 {
    let bytes = std::fs::read(path).expect("the file can be read");
    let at = bytes
        .windows(needle.len())
        .position(|window| window == needle)
        .expect("the bytes are in the file");
    at as u64
}

fn finish(mut child: Child, what: &str) -> Outcome {
    let (stdout, stderr) = (read_all(child.stdout.take()), read_all(child.stderr.take()));
    let code = await_end(&mut child, what);
    Outcome {
        code,
        stdout: stdout.join().expect("output can be read"),
        stderr: String::from_utf8_lossy(&stderr.join().expect("output can be read")).into_owned(),
    }
}

/// Reads a pipe to its end on a thread of its own, if there is a pipe.
fn read_all(pipe: Option<impl Read + Send + 'static>) -> JoinHandle<Vec<u8>> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut pipe) = pipe {
            pipe.read_to_end(&mut bytes).expect("output can be read");
        }
        bytes
    })
}

/// The exit code. For a process that a signal ended, 128 plus its number, as in shells.
fn await_end(child: &mut Child, what: &str) -> i32 {
    use std::os::unix::process::ExitStatusExt;
    let deadline = Instant::now() + HANGS;
    loop {
        if let Some(status) = child.try_wait().expect("the process can be waited for") {
            return status
                .code()
                .unwrap_or_else(|| 128 + status.signal().expect("a signal ended it"));
        }
        if Instant::now() > deadline {
            let _ = child.kill();
            let _ = child.wait();
            panic!("{what} hangs");
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}
