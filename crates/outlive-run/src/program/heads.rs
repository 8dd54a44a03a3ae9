//! The processes that stand for a program: they get its signals, and it runs while one is left.
//!
//! At first that is the main process. When a head ends, the processes that it leaves behind become
//! children of the init, and heads. So a program orders the end of its own children, and a server
//! behind a start script still gets the stop signal.

use std::collections::BTreeSet;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use outlive_directory::processes;
use rustix::process::WaitStatus;

use super::syncs::HELPER;

/// Signals with which a job ends its helpers. As under systemd, they are no failure.
const CLEAN: [Signal; 4] = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGPIPE, Signal::SIGTERM];

#[derive(Default)]
pub(super) struct Heads {
    all: BTreeSet<Pid>,
    main: Option<Pid>,
    /// The signal for each new head, once the program is to end.
    ending: Option<Signal>,
}

impl Heads {
    pub(super) fn of(main: Pid) -> Self {
        Self {
            all: BTreeSet::from([main]),
            main: Some(main),
            ending: None,
        }
    }

    pub(super) fn signal(&mut self, signal: Signal) {
        if signal == Signal::SIGKILL {
            self.ending = Some(signal);
        }
        self.all.iter().for_each(|head| send(*head, signal));
    }

    pub(super) fn end_others_with(&mut self, signal: Signal) {
        self.ending = Some(signal);
    }

    /// Notes that a child has ended, and returns the program's wait status if it has ended with it.
    /// A main process that fails by itself ends the program at once.
    pub(super) fn after(&mut self, child: Pid, status: WaitStatus) -> Option<i32> {
        self.all.take(&child)?;
        let was_main = self.main.take_if(|main| *main == child).is_some();
        if was_main && status.exit_status() != Some(0) && self.ending.is_none() {
            return Some(status.as_raw());
        }
        for child in children() {
            if self.all.insert(child)
                && let Some(signal) = self.ending
            {
                send(child, signal);
            }
        }
        let was_told = !was_main
            && CLEAN
                .iter()
                .any(|it| status.terminating_signal() == Some(*it as i32));
        self.all
            .is_empty()
            .then(|| if was_told { 0 } else { status.as_raw() })
    }
}

fn send(head: Pid, signal: Signal) {
    // An error means that it has just ended.
    let _ = kill(head, signal);
}

/// The living children of this process, except its helpers. `/proc` may have the host's numbers.
fn children() -> impl Iterator<Item = Pid> {
    let own = std::fs::read_link("/proc/self").ok();
    let own = own.and_then(|id| id.to_str()?.parse().ok());
    processes::all()
        .filter(move |id| processes::parent(*id) == own)
        .filter_map(|id| outlive_procfs::read::<outlive_procfs::Status>(id, "status").ok())
        .filter(|child| HELPER.to_bytes() != child.name.as_bytes() && !child.state.starts_with('Z'))
        .filter_map(|child| child.nspid?.pop())
        .map(Pid::from_raw)
}
