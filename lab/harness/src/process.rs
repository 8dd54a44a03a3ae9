//! A child process and its log.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};

/// Interval at which an ending process is checked.
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// A child process; killed when dropped, with its own children. It leads a process group, so Ctrl-C
/// at the terminal reaches only the caller, which then ends its children.
#[derive(Debug)]
pub struct ChildProcess {
    child: Child,
    log: PathBuf,
}

impl ChildProcess {
    /// Starts a process whose output is appended to `log`.
    ///
    /// # Errors
    /// If the log cannot be written or the program cannot be started.
    pub fn start(command: &mut Command, log: &Path) -> io::Result<Self> {
        let output = log_file(log)?;
        Self::spawn(command.stdout(output), log)
    }

    /// As [`start`](Self::start), but a thread calls `on_line` with each line of standard output.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub fn start_reporting(
        command: &mut Command,
        log: &Path,
        mut on_line: impl FnMut(String) + Send + 'static,
    ) -> io::Result<Self> {
        let mut process = Self::spawn(command.stdout(Stdio::piped()), log)?;
        let output = process.child.stdout.take().expect("it is piped");
        std::thread::Builder::new().spawn(move || {
            let lines = BufReader::new(output).lines();
            lines.map_while(Result::ok).for_each(&mut on_line);
        })?;
        Ok(process)
    }

    fn spawn(command: &mut Command, log: &Path) -> io::Result<Self> {
        let command = command.stdin(Stdio::null()).stderr(log_file(log)?);
        Ok(Self {
            child: command.process_group(0).spawn()?,
            log: log.to_owned(),
        })
    }

    /// The process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal to the process and its children, without waiting for the effect.
    ///
    /// # Errors
    /// If the process has ended and was waited for.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        let group = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        // Until the process is waited for, its id cannot belong to another one, even if it has
        // ended.
        Ok(kill_process_group(group.ok_or(rustix::io::Errno::SRCH)?, signal)?)
    }

    /// The exit status, once the process has ended.
    ///
    /// # Errors
    /// An error of the operating system.
    pub fn ended(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }

    /// Sends SIGKILL and returns when the process is gone.
    pub fn kill(&mut self) {
        // After `wait`, the id may belong to another process.
        if let Ok(None) = self.child.try_wait() {
            let _ = self.signal(Signal::KILL);
            let _ = self.child.wait();
        }
    }

    /// Sends SIGTERM and waits for the end. Returns `None` if the process took longer than `within`
    /// and was killed.
    pub fn stop(&mut self, within: Duration) -> Option<ExitStatus> {
        if let Ok(None) = self.child.try_wait() {
            let _ = self.signal(Signal::TERM);
        }
        let deadline = Instant::now() + within;
        while Instant::now() < deadline {
            if let Ok(Some(status)) = self.child.try_wait() {
                return Some(status);
            }
            std::thread::sleep(LOOK_EVERY);
        }
        self.kill();
        None
    }

    /// The log so far.
    #[must_use]
    pub fn log(&self) -> String {
        // Some servers log data of their clients, which may not be UTF-8.
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// The last lines of the log, to explain a failure.
    #[must_use]
    pub fn last_lines(&self, count: usize, separator: &str) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(count)..].join(separator)
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

fn log_file(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

/// The same command, which the kernel kills when the thread that started it ends for any reason.
/// Ctrl-C at the terminal does not reach it. Needs `setpriv` (util-linux).
#[must_use]
pub fn bound_to_this_thread(command: &Command) -> Command {
    let mut bound = Command::new("setpriv");
    bound
        .args(["--pdeathsig", "KILL"])
        .arg(command.get_program())
        .args(command.get_args())
        .process_group(0);
    if let Some(folder) = command.get_current_dir() {
        bound.current_dir(folder);
    }
    for (variable, value) in command.get_envs() {
        match value {
            Some(value) => bound.env(variable, value),
            None => bound.env_remove(variable),
        };
    }
    bound
}
