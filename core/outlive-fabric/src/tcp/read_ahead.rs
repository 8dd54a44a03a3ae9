//! The thread that services lines while their connections' own threads have been busy with the
//! medium for long.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, Thread};
use std::time::Duration;

use super::connection::TcpConnection;
use super::hub::Hub;
use super::line::Line;
use crate::wait::{Interest, await_ready};

/// The interval between checks. At each one, an initiator whose target waits for the medium gets a
/// keepalive. A client of several units tells a slow disk from a dead host by that, within 100 ms.
pub const KEEPALIVE_EVERY: Duration = Duration::from_millis(20);
/// After this many checks, data is received ahead of a thread. That is soon enough that no window
/// closes, and spares an ordinary flush the copy.
const CHECKS_BEFORE_READING: u32 = 12;

/// What the lines of one listener share with the thread.
#[derive(Default)]
pub(super) struct ReadAhead {
    pub(super) thread: OnceLock<Thread>,
    /// The number of pieces received ahead on all connections.
    pub(super) pieces: AtomicUsize,
    /// The number of threads that have left their lines.
    absent: AtomicUsize,
    /// Whether a thread has left its line since the last check.
    was_left: AtomicBool,
}

/// Counts a thread as absent from its line, until it is dropped.
pub(super) struct Absence<'a>(&'a ReadAhead);

impl ReadAhead {
    /// Makes a system call only if no line was left during a whole check.
    pub(super) fn absence(&self) -> Absence<'_> {
        self.absent.fetch_add(1, Ordering::SeqCst);
        if !self.was_left.swap(true, Ordering::SeqCst) {
            self.wake();
        }
        Absence(self)
    }

    pub(super) fn wake(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    fn has_absent(&self) -> bool {
        self.absent.load(Ordering::SeqCst) > 0
    }
}

impl Drop for Absence<'_> {
    fn drop(&mut self) {
        self.0.absent.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Runs until the listener closes. It sleeps while no connection accesses the medium.
pub(super) fn serve_busy_lines(hub: &Hub) {
    while !hub.closing.load(Ordering::SeqCst) {
        if !hub.ahead.was_left.swap(false, Ordering::SeqCst) && !hub.ahead.has_absent() {
            thread::park();
            continue;
        }
        if await_ready(&hub.wake, Interest::Input, None, Some(KEEPALIVE_EVERY)).is_err() {
            thread::sleep(KEEPALIVE_EVERY);
        }
        if !hub.ahead.has_absent() {
            continue;
        }
        for connection in hub.connections_whose(|connection| connection.while_busy(|_| ()).is_some()) {
            connection.while_busy(|line| serve_line(line, &connection));
        }
    }
}

/// Services a line on behalf of its busy thread.
fn serve_line(line: &mut Line, connection: &TcpConnection) {
    let checks = line.note_busy();
    if checks > CHECKS_BEFORE_READING {
        line.read_ahead();
    }
    if let Some(report) = line.due_report(true).filter(|_| !connection.is_stopping()) {
        line.send_between(&report);
    } else if checks > 1 {
        line.send_keepalive();
    }
}
