//! The init: process 1 of the program's PID namespace.
//!
//! It starts the program, reaps orphans, forwards signals, enforces the lease, and ends when the
//! supervisor is gone. A parent-death signal for the program would not do: the kernel clears it
//! when a process changes its user.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::process::Command;

use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, WaitOptions, WaitStatus, getrlimit, setrlimit, wait};

use super::assignment::Assignment;
use super::channel::{Channel, Failure, Order, Report, Step};
use super::freezer::{ALARM, EVERY_OTHER, Freezer, freeze_others};
use super::heads::Heads;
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
    freezer: Freezer<fn(bool) -> io::Result<()>>,
    /// `None` where the system allows no filter.
    syncs: Option<Syncs>,
    heads: Heads,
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
            freezer: Freezer::new(freeze_others as _)?,
            syncs: None,
            heads: Heads::default(),
        })
    }

    /// Ends all processes when the supervisor is gone.
    pub(super) fn serve(mut self) -> io::Result<!> {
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
                    None => {
                        // The kernel would do this only after the stage has seen the exit.
                        let _ = kill(EVERY_OTHER, Signal::SIGKILL);
                        std::process::exit(0)
                    }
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
                        self.heads = Heads::of(program);
                        Report::Started
                    }
                    Err(failure) => Report::Failed(failure),
                };
                self.freezer.enforce()?;
                self.report(&report)
            }
            Order::Lease(until) => self.freezer.renew(until),
            Order::Signal(number) => {
                if let Ok(signal) = Signal::try_from(number) {
                    self.heads.signal(signal);
                }
                Ok(())
            }
            Order::EndOthersWith(number) => {
                if let Ok(signal) = Signal::try_from(number) {
                    self.heads.end_others_with(signal);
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
                Ok(Ok(signal)) => self.heads.signal(signal),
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

    /// Collects ended processes. When the program has ended, kills what is left so that it can be
    /// started again, and reports.
    fn reap(&mut self) -> io::Result<()> {
        while let Some((pid, status)) = wait_for_any(WaitOptions::NOHANG)? {
            if let Some(status) = self.heads.after(Pid::from_raw(pid), status) {
                self.heads = Heads::default();
                // An error means that there is no process.
                let _ = kill(EVERY_OTHER, Signal::SIGKILL);
                while wait_for_any(WaitOptions::empty())?.is_some() {}
                return self.report(&Report::Ended { status });
            }
        }
        Ok(())
    }

    fn report(&self, report: &Report) -> io::Result<()> {
        match self.supervisor.send(report) {
            // The next event is the end of the channel.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            sent => sent,
        }
    }
}

/// `None` if no child has ended, or if there is none.
fn wait_for_any(options: WaitOptions) -> io::Result<Option<(i32, WaitStatus)>> {
    match rustix::io::retry_on_intr(|| wait(options)) {
        Ok(ended) => Ok(ended.map(|(pid, status)| (pid.as_raw_nonzero().get(), status))),
        Err(rustix::io::Errno::CHILD) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
