//! Saves a heap again when its region is damaged, also while the program commits nothing.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::recorder::{Recorder, lock};
use crate::{Error, Result};

const CHECK_EVERY: Duration = Duration::from_millis(100);

/// A recorder that the program shares with a repairing thread.
pub(crate) struct Watched {
    recorder: Arc<Mutex<Recorder>>,
    /// Dropping it ends the thread.
    running: Sender<()>,
    thread: JoinHandle<()>,
}

impl Watched {
    pub(crate) fn start(recorder: Recorder) -> Result<Self> {
        let recorder = Arc::new(Mutex::new(recorder));
        let ((running, ended), weak) = (channel(), Arc::downgrade(&recorder));
        let watch = move || {
            while ended.recv_timeout(CHECK_EVERY) == Err(RecvTimeoutError::Timeout)
                && let Some(recorder) = weak.upgrade()
            {
                lock(&recorder).repair_if_due();
            }
        };
        let thread = thread::Builder::new().name("outlive-repair".into()).spawn(watch);
        Ok(Self {
            recorder,
            running,
            thread: thread.map_err(Error::system("start a thread"))?,
        })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Recorder> {
        lock(&self.recorder)
    }

    /// Ends the thread.
    pub(crate) fn into_inner(self) -> Recorder {
        drop(self.running);
        if let Err(panic) = self.thread.join() {
            std::panic::resume_unwind(panic);
        }
        let recorder = Arc::into_inner(self.recorder).expect("the thread has ended");
        recorder.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}
