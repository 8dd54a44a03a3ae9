//! Extends the region of a filling heap in the background, so that its growth finds the space.
//!
//! A heap within the size that its program asked for may never grow, and the room may be planned
//! for other regions. So it reserves nothing, and its first growth takes a short step instead.
//! The following steps become longer by a half each, so that each is prepared while the program
//! fills the one before.

use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::format::GRAIN_BYTES;
use crate::growth::Plan;
use crate::memory::View;
use crate::recorder::Recorder;

/// The units prepare the space for a smaller heap quickly enough when it is needed.
const FROM_BYTES: usize = 4 << 20;
/// The most that the first growth adds unasked. The allocation waits while a disk zeroes its space.
const FIRST_STEP_BYTES: usize = 2 << 20;
/// Pause after the start of an attempt that has failed.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// See the module.
#[derive(Default)]
pub(crate) struct Extension {
    /// The program has committed, or the heap has grown. Allocations before that are the program's
    /// start-up, and many programs fill a heap of the right size then.
    pub(crate) is_in_use: bool,
    /// The size that the program asked for, or else the one with which it found the heap.
    planned: usize,
    /// By how many bytes an allocation has last raised the top.
    last_rise: usize,
    /// Its result is the next value of `prepared`.
    thread: Option<JoinHandle<Option<usize>>>,
    began: Option<Instant>,
    /// The size of a heap for which the region has space.
    prepared: Option<usize>,
}

impl Extension {
    /// For a heap of `size` bytes whose program has `asked` for so many, or for no size with 0.
    pub(crate) fn new(size: usize, asked: usize) -> Self {
        Self {
            planned: if asked > 0 {
                asked.next_multiple_of(GRAIN_BYTES)
            } else {
                size
            },
            ..Self::default()
        }
    }

    /// The most bytes that a growth from `size` should add, unless its block needs more.
    pub(crate) fn longest_step(&self, size: usize) -> usize {
        match self.is_in_use {
            true => FIRST_STEP_BYTES + size.saturating_sub(self.planned) / 2,
            false => usize::MAX,
        }
    }

    /// Notes that the top has risen. Returns the size to prepare for, if that is due.
    pub(crate) fn due(&mut self, view: &View, rise: usize, limit: usize) -> Option<usize> {
        // One large block does not predict another, but two do.
        let next_rise = rise.min(std::mem::replace(&mut self.last_rise, rise));
        let stepped = view.shape.size.saturating_add(self.longest_step(view.shape.size));
        let expected = (view.top + next_rise).max(stepped.min(view.top + view.top / 5));
        let size = limit.min(expected.next_multiple_of(GRAIN_BYTES));
        if self.thread.as_ref().is_some_and(JoinHandle::is_finished) {
            self.join();
        }
        let is_idle = self.thread.is_none()
            && self.prepared.is_none()
            && self.began.is_none_or(|at| at.elapsed() >= RETRY_AFTER);
        let is_filling = self.is_in_use && next_rise > 0 && (FROM_BYTES..size).contains(&view.shape.size);
        (is_idle && is_filling && view.shape.size > self.planned).then_some(size)
    }

    /// A failure is not reported here. The growth itself tries again, and names the obstacle.
    pub(crate) fn begin(&mut self, recorder: &Recorder, view: &View, heap_bytes: usize) {
        self.began = Some(Instant::now());
        let Some(plan) = Plan::new(recorder, heap_bytes, self.longest_step(view.shape.size)) else {
            return;
        };
        let extend = move || plan.prepare().ok()?.then_some(heap_bytes);
        self.thread = thread::Builder::new()
            .name("outlive-extend".into())
            .spawn(extend)
            .ok();
    }

    /// Waits for an attempt in progress, and returns the size for which there is space.
    pub(crate) fn finish(&mut self) -> Option<usize> {
        self.join();
        self.began = None;
        self.prepared.take()
    }

    fn join(&mut self) {
        if let Some(thread) = self.thread.take() {
            self.prepared = thread.join().ok().flatten();
        }
    }
}
