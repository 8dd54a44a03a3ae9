//! The init: process 1 of the program's PID namespace.
//!
//! It starts the program, reaps orphans, forwards signals, enforces the lease, and ends when the
//! supervisor is gone. A parent-death signal for the program would not do: the kernel clears it
//! when a process changes its user.

use std::convert::Infallible;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::process::Command;

use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::Mode;
use rustix::process::{
    PidfdFlags, Resource, Rlimit, WaitOptions, WaitStatus, getrlimit, pidfd_open, setrlimit, wait,
};

use super::assignment::Assignment;
use super::channel::{Channel, Failure, Order, Report, Step};
use super::freezer::{ALARM, EVERY_OTHER, Freezer, freeze_others};
use super::syncs::Syncs;
use crate::fork;

/// Signals that the init forwards to the program.
pub(super) const FORWARDED: [Signal; 5] = [
    Signal::SIGTERM,
    Signal::SIGINT,
    Signal::SIGHUP,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
];

pub(super) struct Init<'a> {
    assignment: &'a Assignment,
    supervisor: &'a Channel,
    signals: SignalFd,
    freezer: Freezer<fn(bool)>,
    /// `None` where the system allows no filter.
    syncs: Option<Syncs>,
    program: Option<Pid>,
    /// The program was seen with a handler for SIGTERM.
    catches_term: bool,
}

impl<'a> Init<'a> {
    pub(super) fn new(assignment: &'a Assignment, supervisor: &'a Channel) -> io::Result<Self> {
        let mut signals = SigSet::from_iter(FORWARDED);
        signals.extend([Signal::SIGCHLD, ALARM]);
        signals.thread_block()?;
        if let Some(umask) = assignment.umask {
            rustix::process::umask(Mode::from_raw_mode(umask));
        }
        if assignment.open_files.is_some() {
            let current = assignment.open_files;
            setrlimit(
                Resource::Nofile,
                Rlimit {
                    current,
                    ..getrlimit(Resource::Nofile)
                },
            )?;
        }
        Ok(Self {
            assignment,
            supervisor,
            signals: SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?,
            freezer: Freezer::<fn(bool)>::new(freeze_others)?,
            syncs: None,
            program: None,
            catches_term: false,
        })
    }

    /// Ends the process when the supervisor is gone.
    pub(super) fn serve(mut self) -> io::Result<Infallible> {
        loop {
            let sources = [self.supervisor.as_fd(), self.signals.as_fd()];
            let sources = sources.into_iter().chain(self.syncs.as_ref().map(AsFd::as_fd));
            let mut events: Vec<_> = sources
                .map(|source| PollFd::from_borrowed_fd(source, PollFlags::IN))
                .collect();
            rustix::io::retry_on_intr(|| poll(&mut events, None))?;
            let [order, signal, sync] =
                std::array::from_fn(|at| events.get(at).is_some_and(|event| !event.revents().is_empty()));
            if order {
                match self.supervisor.receive()? {
                    Some((order, file)) => self.carry_out(&order, file)?,
                    None => std::process::exit(0),
                }
            }
            if let Some(syncs) = self.syncs.as_ref().filter(|_| sync) {
                syncs.serve(&self.assignment.directory);
            }
            if signal {
                self.handle_signals()?;
            }
        }
    }

    fn carry_out(&mut self, order: &Order, file: Option<OwnedFd>) -> io::Result<()> {
        match *order {
            Order::Start => {
                self.syncs = self.syncs.take().or_else(Syncs::hold);
                let report = match self.start(file) {
                    Ok(program) => {
                        (self.program, self.catches_term) = (Some(program), false);
                        Report::Started
                    }
                    Err(failure) => Report::Failed(failure),
                };
                self.freezer.enforce()?;
                self.report(&report)
            }
            Order::Lease(until) => {
                // Of a process that has ended, this cannot be asked any more.
                self.catches_term = self.catches_term || self.program.is_some_and(catches_term);
                self.freezer.renew(until)
            }
            Order::Signal(number) => {
                if let Ok(signal) = Signal::try_from(number) {
                    self.forward(signal);
                }
                Ok(())
            }
        }
    }

    fn handle_signals(&mut self) -> io::Result<()> {
        while let Some(received) = self.signals.read_signal()? {
            match i32::try_from(received.ssi_signo).map(Signal::try_from) {
                Ok(Ok(Signal::SIGCHLD)) => self.reap()?,
                Ok(Ok(ALARM)) => self.freezer.enforce()?,
                Ok(Ok(signal)) => self.forward(signal),
                _ => {}
            }
        }
        Ok(())
    }

    fn start(&self, input: Option<OwnedFd>) -> Result<Pid, Failure> {
        let [program, arguments @ ..] = &self.assignment.command[..] else {
            return Err(Step::Start.failed()(Errno::ENOENT));
        };
        let mut command = Command::new(program);
        // By its path: what the init inherited may be the directory below the mount.
        let workdir = &self.assignment.workdir;
        command.args(arguments).current_dir(workdir).env("PWD", workdir);
        if let Some(input) = input {
            command.stdin(input);
        }
        let identity = self.assignment.identity.clone();
        let started = fork::spawn(command, move || {
            SigSet::empty().thread_set_mask()?;
            identity.as_ref().map_or(Ok(()), |identity| identity.assume())
        });
        match started {
            Ok(child) => Ok(Pid::from_raw(child.id().cast_signed())),
            // `exec` fails in the same way when the program does not exist.
            Err(error) if !workdir.is_dir() => Err(Step::WorkingDirectory.failed()(error)),
            Err(error) => Err(Step::Start.failed()(error)),
        }
    }

    fn forward(&self, signal: Signal) {
        if let Some(program) = self.program {
            // An error means that the program has just ended.
            let _ = kill(program, signal);
        }
    }

    /// Collects ended processes: the program, and those whose parents have ended.
    fn reap(&mut self) -> io::Result<()> {
        let mut program_ended = None;
        while let Some((pid, status)) = wait_for_any(WaitOptions::NOHANG)? {
            if self.program.is_some_and(|program| program.as_raw() == pid) {
                program_ended = Some(status);
            }
        }
        match program_ended {
            Some(status) => self.finish(status),
            None => Ok(()),
        }
    }

    /// Ends what the program left running, so that it can be started again, and reports.
    fn finish(&mut self, status: WaitStatus) -> io::Result<()> {
        self.program = None;
        // Only its own processes are children of the init, and not those that have entered.
        let left_running = !matches!(wait(WaitOptions::NOHANG), Err(rustix::io::Errno::CHILD));
        // An error means that there is no process.
        let _ = kill(EVERY_OTHER, Signal::SIGKILL);
        while wait_for_any(WaitOptions::empty())?.is_some() {}
        let (status, catches_term) = (status.as_raw(), self.catches_term);
        self.report(&Report::Ended {
            status,
            left_running,
            catches_term,
        })
    }

    fn report(&self, report: &Report) -> io::Result<()> {
        match self.supervisor.send(report) {
            // The next event is the end of the channel.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            sent => sent,
        }
    }
}

/// Whether a child has a handler for SIGTERM. Where `/proc` has the host's numbers, it says the
/// child's number, too.
fn catches_term(child: Pid) -> bool {
    let read = |path: String| std::fs::read_to_string(path).ok();
    let field = |text: &str, name: &str| {
        Some(
            text.lines()
                .find_map(|line| line.strip_prefix(name))?
                .trim()
                .to_owned(),
        )
    };
    let caught = || {
        let held = pidfd_open(
            rustix::process::Pid::from_raw(child.as_raw())?,
            PidfdFlags::empty(),
        )
        .ok()?;
        let number = field(&read(format!("/proc/self/fdinfo/{}", held.as_raw_fd()))?, "Pid:")?;
        u64::from_str_radix(&field(&read(format!("/proc/{number}/status"))?, "SigCgt:")?, 16).ok()
    };
    caught().is_some_and(|signals| signals & 1 << (Signal::SIGTERM as u32 - 1) != 0)
}

/// `None` if no child has ended, or if there is none.
fn wait_for_any(options: WaitOptions) -> io::Result<Option<(i32, WaitStatus)>> {
    match rustix::io::retry_on_intr(|| wait(options)) {
        Ok(ended) => Ok(ended.map(|(pid, status)| (pid.as_raw_nonzero().get(), status))),
        Err(rustix::io::Errno::CHILD) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
