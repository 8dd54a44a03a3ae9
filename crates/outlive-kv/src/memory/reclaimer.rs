//! The thread that frees large values, and returns unused pages to the system. It also measures
//! the memory that is left, which other processes may take.

use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use super::allocator::{release_buffers, release_slab};

/// A smaller value is freed sooner than another thread wakes up.
const LARGE_BYTES: usize = 64 << 10;
/// Most values that wait to be freed. Beyond that, requests free their own.
const MAX_WAITING: usize = 4096;
/// Pages that are used again within this time cost no system call.
const RELEASE_EVERY: Duration = Duration::from_secs(1);
/// The slabs' lock is not fair, so a release works and rests for this long in turns.
const TURN: Duration = Duration::from_millis(1);
/// When the state has returned this much, the buffers that carried it are returned too.
const BACKLOG_BYTES: usize = 16 << 20;

type Garbage = Box<dyn Send>;

static QUEUE: OnceLock<SyncSender<Garbage>> = OnceLock::new();

/// Starts the thread, unless it runs. It serves all servers of the process.
pub(crate) fn start_reclaimer() {
    QUEUE.get_or_init(|| {
        let (sender, queue) = sync_channel(MAX_WAITING);
        if let Err(error) = thread::Builder::new()
            .name("kv-reclaim".into())
            .spawn(move || run(&queue))
        {
            tracing::warn!(%error, "cannot start a thread: freed memory will not return to the system");
        }
        sender
    });
}

/// Drops something that holds so many bytes, in the background if it is large.
pub(crate) fn discard(garbage: impl Send + 'static, bytes: usize) {
    if bytes >= LARGE_BYTES
        && let Some(queue) = QUEUE.get()
    {
        drop(queue.try_send(Box::new(garbage)));
    }
}

/// Returns the memory of a state that has taken so many bytes now, if that is much. Loading the
/// next one needs buffers, which cannot use free slabs.
pub(crate) fn release_state(bytes: u64) {
    if bytes >= BACKLOG_BYTES as u64 {
        (0..).map_while(release_slab).for_each(drop);
    }
}

fn run(queue: &Receiver<Garbage>) {
    let mut released_bytes = 0;
    loop {
        let began = Instant::now();
        while let Some(left) = RELEASE_EVERY.checked_sub(began.elapsed()) {
            drop(queue.recv_timeout(left));
        }
        released_bytes += release_slabs();
        if released_bytes >= BACKLOG_BYTES {
            release_buffers();
            released_bytes = 0;
        }
        super::measure();
    }
}

fn release_slabs() -> usize {
    let (mut released_bytes, mut rested) = (0, Instant::now());
    for bytes in (0..).map_while(release_slab) {
        released_bytes += bytes;
        if rested.elapsed() >= TURN {
            thread::sleep(TURN);
            rested = Instant::now();
        }
    }
    released_bytes
}
