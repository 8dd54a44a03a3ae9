//! Standard error for a process that must go on when nobody reads it. Notices and the log both pass
//! through here, so they keep their order.

use std::io::{self, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

/// Lines that wait for a terminal that was stopped, or a pipe that is full. Later ones are counted.
const MOST_LINES: usize = 1024;
/// How long they may delay the end of the command.
const LAST_LINES: Duration = Duration::from_secs(5);

/// Set while a [`Spool`] exists.
static QUEUE: Mutex<Option<Queue>> = Mutex::new(None);

struct Queue {
    lines: SyncSender<Vec<u8>>,
    dropped: u64,
}

/// While it exists, a thread of its own prints what is written to [`Stderr`].
pub(crate) struct Spool {
    /// Disconnected when all lines are printed.
    printed: Receiver<()>,
}

impl Spool {
    pub(crate) fn start() -> Self {
        let (lines, waiting) = sync_channel::<Vec<u8>>(MOST_LINES);
        let (prints, printed) = sync_channel(0);
        thread::spawn(move || {
            for line in waiting {
                // Nobody may be reading any more.
                let _ = io::stderr().write_all(&line);
            }
            drop(prints);
        });
        *queue() = Some(Queue { lines, dropped: 0 });
        Self { printed }
    }

    pub(crate) fn print(&self, line: &str) {
        // Queueing does not fail.
        let _ = Stderr.write_all(format!("{line}\n").as_bytes());
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        *queue() = None;
        // Nothing is ever sent: this waits for the thread's end.
        let _ = self.printed.recv_timeout(LAST_LINES);
    }
}

/// Standard error, through the spool if there is one. Each write is a whole line.
pub(crate) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(queue) = &mut *queue() {
            let mut text = match queue.dropped {
                0 => Vec::new(),
                count => format!("outlive: {count} lines are missing here, since nobody read them\n").into(),
            };
            text.extend(line);
            queue.dropped = queue.lines.try_send(text).map_or(queue.dropped + 1, |()| 0);
            return Ok(line.len());
        }
        io::stderr().write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn queue() -> MutexGuard<'static, Option<Queue>> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}
