//! Ends a child process together with everything that it has started.
//!
//! The child stays in this process's group, so that it can ask for a password at the terminal and
//! stops with Ctrl-Z. For that reason it has no group of its own that could be signalled. Instead
//! this process becomes the parent of the processes that the child leaves behind
//! (`PR_SET_CHILD_SUBREAPER`), and finds its descendants in `/proc`.

use std::collections::BTreeMap;
use std::process::Child;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, getpid, kill_process, set_child_subreaper};

use crate::exit::Exit;
use crate::failure::Failure;

/// Time for programs to clean up before they are killed.
const GRACE: Duration = Duration::from_secs(2);
/// How long to wait for killed processes. One may hang in the kernel, on a disk or a network mount.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between two checks for remaining processes.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Proof that this process is the new parent of any process that its children leave behind.
pub(crate) struct Descendants(());

pub(crate) fn adopt() -> Result<Descendants, Failure> {
    set_child_subreaper(Some(getpid()))
        .map(|()| Descendants(()))
        .map_err(|error| Failure::new(Exit::Failure, format!("cannot adopt processes: {error}")))
}

impl Descendants {
    /// Asks the child and its descendants to end, and kills any that do not.
    pub(crate) fn end(&self, child: &mut Child) {
        let ended = signal_until_gone(child, Signal::TERM, GRACE)
            || signal_until_gone(child, Signal::KILL, KILL_TIMEOUT);
        if !ended {
            // A process of another user, started with `sudo` for example, cannot be signalled. It
            // ends when it writes into the closed pipe.
            tracing::warn!(process = child.id(), "a program does not end");
        }
    }
}

/// Signals the child and its descendants. Returns whether all are gone within `timeout`.
fn signal_until_gone(child: &mut Child, signal: Signal, timeout: Duration) -> bool {
    let until = Instant::now() + timeout;
    let mut signalled = Vec::new();
    loop {
        // The process id cannot be reused before the child was waited for.
        let child_runs = matches!(child.try_wait(), Ok(None));
        let mut left = descendants(&processes(), std::process::id(), child.id());
        if child_runs && !left.contains(&child.id()) {
            left.push(child.id());
        }
        if left.is_empty() {
            return true;
        }
        if Instant::now() > until {
            return false;
        }
        // Signal each process once. The next iteration finds processes that were started in the
        // meantime.
        for id in left {
            if signalled.contains(&id) {
                continue;
            }
            signalled.push(id);
            if let Some(process) = i32::try_from(id).ok().and_then(Pid::from_raw) {
                // Errors are ignored: the process may have ended, or belong to another user.
                let _ = kill_process(process, signal);
                let _ = kill_process(process, Signal::CONT);
            }
        }
        thread::sleep(LOOK_EVERY);
    }
}

/// The fields of `/proc/PID/stat` that matter here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Process {
    parent: u32,
    /// 0 if the session began outside this container.
    session: u32,
    /// A zombie: ended, but not waited for.
    is_dead: bool,
}

/// Every running process below `root`, except daemons. A daemon is an adopted process with a
/// session of its own, such as the connection that `ssh` keeps open for later use.
fn descendants(processes: &BTreeMap<u32, Process>, root: u32, child: u32) -> Vec<u32> {
    let session = processes.get(&root).map(|process| process.session);
    let is_daemon = |id: u32, process: &Process| {
        process.parent == root && id != child && Some(process.session) != session
    };
    let mut found = Vec::new();
    let mut parents = vec![root];
    while let Some(parent) = parents.pop() {
        for (id, process) in processes.iter().filter(|(_, process)| process.parent == parent) {
            if !is_daemon(*id, process) {
                parents.push(*id);
                found.extend((!process.is_dead).then_some(*id));
            }
        }
    }
    found
}

fn processes() -> BTreeMap<u32, Process> {
    let process = |id| {
        let stat: outlive_procfs::Stat = outlive_procfs::read(id, "stat").ok()?;
        let process = Process {
            parent: stat.ppid.cast_unsigned(),
            session: stat.session.cast_unsigned(),
            is_dead: matches!(stat.state, 'Z' | 'X'),
        };
        Some((id, process))
    };
    outlive_procfs::processes().filter_map(process).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_below_is_found_but_daemons() {
        let process = |parent, session, is_dead| Process {
            parent,
            session,
            is_dead,
        };
        let processes = BTreeMap::from([
            (1, process(0, 1, false)),
            (10, process(1, 5, false)),
            // The child has a session of its own. A zombie is between it and its grandchild.
            (11, process(10, 11, false)),
            (12, process(11, 11, true)),
            (13, process(12, 11, false)),
            // Adopted processes: one that the child left behind, and a daemon with a child of its
            // own.
            (14, process(10, 5, false)),
            (15, process(10, 15, false)),
            (16, process(15, 15, false)),
            // A process of another parent.
            (17, process(1, 5, false)),
        ]);
        let mut found = descendants(&processes, 10, 11);
        found.sort_unstable();
        assert_eq!(found, [11, 13, 14]);
    }

    #[test]
    fn a_session_from_outside_the_container_is_one_too() {
        let process = |parent, session| Process {
            parent,
            session,
            is_dead: false,
        };
        // The child, a process that it left behind, and a daemon.
        let processes = BTreeMap::from([
            (10, process(0, 0)),
            (11, process(10, 0)),
            (12, process(10, 0)),
            (13, process(10, 13)),
        ]);
        assert_eq!(descendants(&processes, 10, 11), [11, 12]);
    }
}
