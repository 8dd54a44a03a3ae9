//! Lines for standard error from a thread that must go on when nobody reads them.

use std::cell::Cell;
use std::io::{self, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

/// Lines that wait for a terminal that was stopped, or a pipe that is full. Later ones are counted.
const MOST_LINES: usize = 1024;
/// How long they may delay the end of the command.
const LAST_LINES: Duration = Duration::from_secs(5);

/// Prints lines in their order, on a thread of its own.
pub(crate) struct Spool {
    lines: SyncSender<String>,
    left_out: Cell<u64>,
    /// Disconnected when all lines are printed.
    printed: Receiver<()>,
}

impl Spool {
    pub(crate) fn start() -> Self {
        let (lines, waiting) = sync_channel::<String>(MOST_LINES);
        let (prints, printed) = sync_channel(0);
        thread::spawn(move || {
            for line in waiting {
                // Nobody may be reading any more.
                let _ = io::stderr().write_all(line.as_bytes());
            }
            drop(prints);
        });
        let left_out = Cell::default();
        Self {
            lines,
            left_out,
            printed,
        }
    }

    pub(crate) fn print(&self, line: &str) {
        let left_out = self.left_out.take();
        let line = match left_out {
            0 => format!("{line}\n"),
            _ => format!("outlive: {left_out} lines are missing here, since nobody read them\n{line}\n"),
        };
        if self.lines.try_send(line).is_err() {
            self.left_out.set(left_out + 1);
        }
    }

    pub(crate) fn finish(self) {
        drop(self.lines);
        // Nothing is ever sent: this waits for the thread's end.
        let _ = self.printed.recv_timeout(LAST_LINES);
    }
}
