//! The standard streams. No command ends because its output was closed, and a server also goes on
//! when nobody reads them or their disk is full. Notices and the log both pass through here, so
//! they keep their order.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// Lines that wait for a terminal that was stopped, or a pipe that is full. Later ones are counted.
const MOST_LINES: usize = 1024;
/// How long they may delay the end of the command.
const LAST_LINES: Duration = Duration::from_secs(5);

/// One for each [`Stream`], so that neither holds the other up.
static QUEUES: [Mutex<Queue>; 2] = [const { Mutex::new(Queue::UNUSED) }; 2];
static CHANGED: [Condvar; 2] = [const { Condvar::new() }; 2];
/// The reader of standard output has closed it.
static IS_CLOSED: AtomicBool = AtomicBool::new(false);

struct Queue {
    /// A thread prints these lines.
    is_used: bool,
    /// The first one stays until it is printed.
    lines: VecDeque<Vec<u8>>,
    dropped: u64,
}

impl Queue {
    const UNUSED: Self = Self {
        is_used: false,
        lines: VecDeque::new(),
        dropped: 0,
    };
}

/// A standard stream. After [`start`], each write must be whole lines, and neither waits nor fails.
#[derive(Clone, Copy)]
pub(crate) enum Stream {
    Out,
    Err,
}

/// From now on, threads of their own print what is written to a [`Stream`]. The log begins with the
/// build.
pub(crate) fn start() {
    for stream in [Stream::Out, Stream::Err] {
        let thread = thread::Builder::new().name("output".to_owned());
        // A process that gets no thread soon fails for that reason.
        stream.queue().is_used = thread.spawn(move || stream.keep_printing()).is_ok();
    }
    // Any earlier, this line would block a server whose output nobody reads.
    tracing::info!("outlive {}", crate::VERSION);
}

/// Whether [`start`] was called, which only the commands that keep running do.
pub(crate) fn is_started() -> bool {
    Stream::Err.queue().is_used
}

/// Whether a write has found standard output closed. A command that only prints can then end.
pub(crate) fn is_closed() -> bool {
    IS_CLOSED.load(Ordering::Relaxed)
}

/// Waits, for a bounded time, until all lines are printed.
pub(crate) fn drain() {
    let end = Instant::now() + LAST_LINES;
    for stream in [Stream::Out, Stream::Err] {
        let left = end.saturating_duration_since(Instant::now());
        let changed = stream.changed();
        drop(changed.wait_timeout_while(stream.queue(), left, |queue| !queue.lines.is_empty()));
    }
}

/// Prints a line on standard error. If that fails, there is nowhere else to say so.
pub(crate) fn say(line: &str) {
    let _ = Stream::Err.write_all(format!("{line}\n").as_bytes());
}

impl Stream {
    fn queue(self) -> MutexGuard<'static, Queue> {
        QUEUES[self as usize]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn changed(self) -> &'static Condvar {
        &CHANGED[self as usize]
    }

    fn print(self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Out => match io::stdout().write_all(bytes).and_then(|()| io::stdout().flush()) {
                // A reader such as `head` has seen enough. That must change neither what the
                // command does nor its exit code, so the rest of the output is dropped.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                    IS_CLOSED.store(true, Ordering::Relaxed);
                    Ok(())
                }
                written => written,
            },
            Self::Err => io::stderr().write_all(bytes),
        }
    }

    fn keep_printing(self) {
        loop {
            let waited = self
                .changed()
                .wait_while(self.queue(), |queue| queue.lines.is_empty());
            let line = std::mem::take(&mut waited.unwrap_or_else(PoisonError::into_inner).lines[0]);
            // Nobody may be reading any more.
            let _ = self.print(&line);
            let dropped = {
                let mut queue = self.queue();
                queue.lines.pop_front();
                std::mem::take(&mut queue.dropped)
            };
            self.changed().notify_all();
            if dropped > 0 {
                let notice = format!("outlive: {dropped} lines are missing, since nobody read them\n");
                let _ = Self::Err.write(notice.as_bytes());
            }
        }
    }
}

impl Write for Stream {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let mut queue = self.queue();
        if !queue.is_used {
            drop(queue);
            self.print(lines)?;
        } else if queue.lines.len() < MOST_LINES {
            queue.lines.push_back(lines.to_vec());
            self.changed().notify_all();
        } else {
            queue.dropped += 1;
        }
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
