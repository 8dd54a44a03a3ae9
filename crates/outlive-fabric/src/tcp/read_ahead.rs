//! The thread that services lines while their connections' own threads have been busy with the
//! medium for long.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use super::hub::Hub;
use super::line::Line;

/// The interval between checks. At each one, an initiator whose target waits for the medium gets a
/// keepalive. A client of several units tells a slow disk from a dead host by that, within 100 ms.
const CHECK_EVERY: Duration = Duration::from_millis(20);
/// After this many checks, data is received ahead of a thread. That is soon enough that no window
/// closes, and spares an ordinary flush the copy.
const CHECKS_BEFORE_READING: u32 = 12;

/// Runs until the listener closes. Admitting the first connection or closing the listener unparks
/// the thread.
pub(super) fn serve_busy_lines(hub: &Hub) {
    while !hub.closing.load(Ordering::SeqCst) {
        if hub.admitted.load(Ordering::SeqCst) == 0 {
            thread::park();
            continue;
        }
        thread::park_timeout(CHECK_EVERY);
        for connection in hub.connections_whose(|connection| connection.while_busy(|_| ()).is_some()) {
            connection.while_busy(serve_line);
        }
    }
}

/// Services a line on behalf of its busy thread.
fn serve_line(line: &mut Line) {
    let checks = line.note_busy();
    if checks > CHECKS_BEFORE_READING {
        line.read_ahead();
    }
    if checks > 1 {
        line.send_keepalive();
    }
}
