//! The supervisor as a child process, and what it left behind.

use std::collections::VecDeque;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// Longest wait for what takes milliseconds on an idle machine.
const PATIENCE: Duration = Duration::from_secs(20);

/// Folders that every user can read.
const OPEN_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

/// Who starts the supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum As {
    Root,
    Ordinary,
}

impl As {
    pub(crate) fn id(self) -> u32 {
        match self {
            Self::Root => 0,
            Self::Ordinary if runs_as_root() => 12345,
            Self::Ordinary => rustix::process::geteuid().as_raw(),
        }
    }
}

pub(crate) const BOTH: [As; 2] = [As::Root, As::Ordinary];

fn runs_as_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// An ordinary user with a `/dev/fuse` open to all, as distributions have it. `$0` is a folder.
const ORDINARY: &str = "mount -t tmpfs none \"$0\" && mknod \"$0/fuse\" c 10 229 && chmod 666 \"$0/fuse\" \
                        && mount --bind \"$0/fuse\" /dev/fuse \
                        && exec setpriv --reuid 12345 --regid 12345 --clear-groups \"$@\"";

/// A supervisor with a program. Dropping it kills it.
pub(crate) struct Supervisor {
    child: Child,
    input: ChildStdin,
    lines: BufReader<ChildStdout>,
    unheard: VecDeque<String>,
    user: As,
    /// Process 1 of the program's PID namespace, and that namespace.
    pub(crate) init: String,
    namespace: PathBuf,
    folder: TempDir,
}

/// Prepares a supervisor that serves the directory. `None` where this machine forbids it.
///
/// # Panics
/// If it answers with an error.
pub(crate) fn serving(user: As, options: &[&str], command: &[&str]) -> Option<Supervisor> {
    let mut supervisor = prepared(user, options, command)?.unwrap_or_else(|error| panic!("{error}"));
    supervisor.order("serve");
    Some(supervisor)
}

/// As [`serving`], but with the error instead, and without an answer to requests.
pub(crate) fn prepared(user: As, options: &[&str], command: &[&str]) -> Option<Result<Supervisor, String>> {
    if let Some(missing) = missing(user) {
        println!("SKIPPED as {user:?}: {missing}");
        return None;
    }
    let (mut child, folder) = spawn(user, options, command);
    let mut supervisor = Supervisor {
        input: child.stdin.take().expect("piped"),
        lines: BufReader::new(child.stdout.take().expect("piped")),
        child,
        unheard: VecDeque::new(),
        user,
        init: String::new(),
        namespace: PathBuf::new(),
        folder,
    };
    let answer = supervisor.hear();
    let Some(init) = answer.strip_prefix("init ") else {
        return Some(Err(answer));
    };
    supervisor.namespace = namespace_of(init).expect("it runs");
    supervisor.init = init.to_owned();
    Some(Ok(supervisor))
}

fn spawn(user: As, options: &[&str], command: &[&str]) -> (Child, TempDir) {
    let folder = TempDir::new().expect("a folder");
    // The build's folder may be closed to an ordinary user.
    let supervisor = folder.path().join("supervisor");
    // By another process: one that another test forks now would hold the copy open for writing, and
    // such a file cannot be run.
    let original = env!("CARGO_BIN_EXE_outlive-run-test-supervisor");
    assert!(
        Command::new("cp")
            .arg(original)
            .arg(&supervisor)
            .status()
            .is_ok_and(|status| status.success())
    );
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    fs::set_permissions(folder.path(), mode).expect("open to all");
    for name in ["data", "device", "run"] {
        fs::create_dir(folder.path().join(name)).expect("a folder");
    }
    std::os::unix::fs::chown(folder.path().join("run"), Some(user.id()), None).expect("given away");
    let mut starter = match user {
        As::Ordinary if runs_as_root() => {
            let mut starter = Command::new("unshare");
            starter
                .args(["--mount", "sh", "-c", ORDINARY])
                .arg(folder.path().join("device"));
            starter.arg(&supervisor);
            starter
        }
        _ => Command::new(&supervisor),
    };
    let data = folder.path().join("data");
    starter.args(options).arg(&data).args(command).current_dir(&data);
    starter
        .env("XDG_RUNTIME_DIR", folder.path().join("run"))
        .env("PATH", OPEN_PATH);
    let piped = starter.stdin(Stdio::piped()).stdout(Stdio::piped());
    (piped.spawn().expect("a process"), folder)
}

/// What this machine lacks, found without the code under test.
fn missing(user: As) -> Option<&'static str> {
    let works = |program: &str, arguments: &[&str]| {
        let command = Command::new(program)
            .args(arguments)
            .stderr(Stdio::null())
            .status();
        command.is_ok_and(|status| status.success())
    };
    if fs::File::options()
        .read(true)
        .write(true)
        .open("/dev/fuse")
        .is_err()
    {
        return Some("no /dev/fuse that this user may open");
    }
    let ordinary = ["--user", "--mount", "--pid", "--fork", "true"];
    let as_other = [&["--reuid", "12345", "--clear-groups", "unshare"], &ordinary[..]].concat();
    match (user, runs_as_root()) {
        (As::Root, false) => Some("this test needs root"),
        (_, true) if !works("unshare", &ordinary[1..]) => {
            Some("root gets no namespaces, or `unshare` is missing")
        }
        (As::Ordinary, true) if !works("setpriv", &as_other) => Some("ordinary users get no namespaces"),
        (As::Ordinary, false) if !works("unshare", &ordinary) => Some("ordinary users get no namespaces"),
        _ => None,
    }
}

impl Supervisor {
    /// Gives an order, and expects it to be carried out.
    pub(crate) fn order(&mut self, order: &str) {
        assert_eq!(self.ask(order), format!("done {order}"));
    }

    /// Gives an order, and returns the answer. The program may write before that.
    pub(crate) fn ask(&mut self, order: &str) -> String {
        writeln!(self.input, "{order}").expect("it reads");
        loop {
            let line = self.read_line();
            match line.split(' ').next() {
                Some("done" | "error" | "killed") => return line,
                _ => self.unheard.push_back(line),
            }
        }
    }

    /// The next line of the program, or of the supervisor on its own account.
    pub(crate) fn hear(&mut self) -> String {
        self.unheard.pop_front().unwrap_or_else(|| self.read_line())
    }

    fn read_line(&mut self) -> String {
        let mut line = String::new();
        let length = self.lines.read_line(&mut line).expect("text");
        assert!(length > 0, "the supervisor ended");
        line.trim_end().to_owned()
    }

    /// A command in the program's namespaces.
    pub(crate) fn enter(&self, options: &[&str], name: &str, command: &[&str]) -> Command {
        let supervisor = self.folder.path().join("supervisor");
        let mut starter = match self.user {
            As::Ordinary if runs_as_root() => {
                let id = self.user.id().to_string();
                let mut starter = Command::new("setpriv");
                starter
                    .args(["--reuid", &id, "--regid", &id, "--clear-groups"])
                    .arg(supervisor);
                starter
            }
            _ => Command::new(supervisor),
        };
        starter.args(options).args(["--enter", name]).args(command);
        starter
            .env("XDG_RUNTIME_DIR", self.folder.path().join("run"))
            .env("PATH", OPEN_PATH);
        starter.current_dir(self.folder.path().join("data"));
        starter
    }

    /// Sends SIGKILL to the process between supervisor and init.
    pub(crate) fn kill_stage(&self) {
        let status = fs::read_to_string(format!("/proc/{}/status", self.init)).expect("it runs");
        let stage = status
            .lines()
            .find_map(|line| line.strip_prefix("PPid:"))
            .expect("it has a parent");
        send("KILL", stage.trim());
    }

    /// Sends SIGKILL to the process that would remove a shared mount.
    pub(crate) fn kill_janitor(&self) {
        let directory = self.directory();
        let has = |pid: &str, file: &str, text: &str| {
            fs::read_to_string(format!("/proc/{pid}/{file}")).is_ok_and(|all| all.contains(text))
        };
        let is_ours = |pid: &String| {
            has(pid, "comm", "janitor") && has(pid, "cmdline", directory.to_str().expect("text"))
        };
        until("it runs", || pids().any(|pid| is_ours(&pid)));
        pids().filter(is_ours).for_each(|pid| send("KILL", &pid));
        until("it ends", || !pids().any(|pid| is_ours(&pid)));
    }

    /// The served directory, as processes outside see it.
    pub(crate) fn directory(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Sends SIGKILL to the supervisor alone.
    pub(crate) fn kill(&mut self) {
        self.child.kill().expect("killed");
        self.child.wait().expect("reaped");
    }

    /// Number of processes in the program's namespace, with the init.
    pub(crate) fn processes(&self) -> usize {
        let same = |pid: &String| namespace_of(pid).is_some_and(|found| found == self.namespace);
        pids().filter(same).count()
    }

    /// Expects that neither processes nor mounts are left.
    pub(crate) fn expect_nothing_left(&self) {
        until("its processes end", || self.processes() == 0);
        until("the mount is gone", || !is_mounted_anywhere(&self.directory()));
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) fn send(signal: &str, pid: &str) {
    let status = Command::new("kill").args(["-s", signal, pid]).status();
    assert!(status.is_ok_and(|status| status.success()), "{signal} to {pid}");
}

/// Waits until this is so.
pub(crate) fn until(what: &str, is_so: impl Fn() -> bool) {
    let start = Instant::now();
    while !is_so() {
        assert!(start.elapsed() < PATIENCE, "not within {PATIENCE:?}: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn is_mounted_anywhere(directory: &Path) -> bool {
    let directory = directory.to_str().expect("text");
    pids().any(|pid| {
        fs::read_to_string(format!("/proc/{pid}/mountinfo")).is_ok_and(|mounts| mounts.contains(directory))
    })
}

/// `None` if the process has ended, also if its parent has not yet noticed.
fn namespace_of(pid: &str) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/exe")).ok()?;
    fs::read_link(format!("/proc/{pid}/ns/pid")).ok()
}

fn pids() -> impl Iterator<Item = String> {
    let entries = fs::read_dir("/proc").expect("mounted").flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.bytes().all(|byte| byte.is_ascii_digit()))
}
