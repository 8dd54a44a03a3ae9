//! A folder or an object store, for callers that block. Requests run on a runtime of its own.

mod failure;
pub(crate) mod folder;
pub(crate) mod heads;
pub(crate) mod index;
pub(crate) mod keys;
pub(crate) mod log;
mod objects;
pub(crate) mod outbox;
mod pruner;
mod requests;
pub(crate) mod stripes;
mod target;
pub(crate) mod uploads;
mod view;

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use object_store::ObjectStore;
use serde::de::DeserializeOwned;
use tokio::runtime::{Handle, Runtime};
use tokio::task::JoinHandle;

pub(crate) use self::objects::{Listed, Objects};
use self::target::Target;
use self::view::View;
use crate::format::frame::{self, Kind};
use crate::format::pack::Loose;
use crate::format::{Entry, Id, Set};
use crate::{Error, Key, Result, lock};

/// Transfers at one time. Each holds up to three stripes in memory.
pub(crate) const IN_FLIGHT: usize = 6;
/// Threads that compress and verify.
const WORKERS: usize = 3;
/// How often a waiting caller checks whether it must stop.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// How long requests may go on after the order to stop, for a last commit.
const GRACE: Duration = Duration::from_secs(10);

#[cfg(test)]
thread_local! {
    /// Lets a test count the requests of hours in seconds.
    pub(crate) static TEST_CLOCK: std::cell::Cell<Option<Instant>> = const { std::cell::Cell::new(None) };
}

/// The place of one backup. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
    view: Arc<View>,
}

struct Inner {
    objects: Arc<Objects>,
    name: String,
    host: String,
    folder: Option<PathBuf>,
    handle: Handle,
    /// `None` only during drop.
    runtime: Option<Runtime>,
    stop: Arc<AtomicBool>,
    stopped_at: OnceLock<Instant>,
    /// Whether this process has ever been the writer here.
    has_written: AtomicBool,
}

/// A transfer in the background. Dropping it cancels it.
pub(crate) struct Task<T>(JoinHandle<Result<T>>);

impl Store {
    /// Names a folder, or an `s3://`, `gs://` or `az://` URL. A failed request is repeated for
    /// `retry_for`. All work on the store ends soon after `stop` is set.
    ///
    /// # Errors
    /// [`Error::Refused`], [`Error::File`].
    pub fn open(target: &str, retry_for: Duration, stop: Arc<AtomicBool>) -> Result<Self> {
        Self::at(Target::parse(target)?, retry_for, stop)
    }

    /// Like [`open`](Self::open), for tests that bring a client with faults.
    #[doc(hidden)]
    pub fn over(client: Arc<dyn ObjectStore>, retry_for: Duration, stop: Arc<AtomicBool>) -> Result<Self> {
        let name = client.to_string();
        Self::at(
            Target {
                client,
                name,
                host: String::new(),
                folder: None,
            },
            retry_for,
            stop,
        )
    }

    fn at(target: Target, retry_for: Duration, stop: Arc<AtomicBool>) -> Result<Self> {
        let Target {
            client,
            name,
            host,
            folder,
        } = target;
        let runtime = outlive::layers::threads::runtime(WORKERS, "outlive-store").map_err(no_threads)?;
        let objects = Arc::new(Objects {
            requests: requests::Requests {
                client,
                is_folder: folder.is_some(),
                retry_for: retry_for.into(),
                trouble: None.into(),
                sent_bytes: 0.into(),
            },
            keys: OnceLock::new(),
        });
        let view = View::new(&objects, Loose::new(), Arc::default());
        let inner = Inner {
            objects,
            name,
            host,
            folder,
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
            stop,
            stopped_at: OnceLock::new(),
            has_written: false.into(),
        };
        Ok(Self {
            inner: Arc::new(inner),
            view,
        })
    }

    /// Encrypts every object that is written, and accepts no other. Sends no request.
    ///
    /// # Panics
    /// If the store has a key already.
    #[must_use]
    pub fn with_key(self, key: Key) -> Self {
        assert!(
            self.inner.objects.keys.set(keys::Keys::new(key)).is_ok(),
            "a store has one key"
        );
        self
    }

    /// Whether it has a key.
    pub fn is_encrypted(&self) -> bool {
        self.inner.objects.keys.get().is_some()
    }

    /// The absolute path, or the URL.
    pub fn name(&self) -> &str {
        &self.inner.name
    }

    /// Bytes that were written through this handle and its clones.
    pub fn sent_bytes(&self) -> u64 {
        self.inner.objects.requests.sent_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn host(&self) -> &str {
        &self.inner.host
    }

    pub(crate) fn folder(&self) -> Option<&Path> {
        self.inner.folder.as_deref()
    }

    pub(crate) fn objects(&self) -> &Objects {
        &self.inner.objects
    }

    pub(crate) fn view(&self) -> &View {
        &self.view
    }

    /// The same store, in which these packs are not stored yet.
    pub(crate) fn with_loose(&self, loose: Loose) -> Self {
        let view = View::new(&self.inner.objects, loose, Arc::clone(&self.view.is_abandoned));
        Self { view, ..self.clone() }
    }

    /// The same store, for work that can be [abandoned](Self::abandon) by itself.
    pub(crate) fn branch(&self) -> Self {
        let view = View::new(&self.inner.objects, Loose::new(), Arc::default());
        Self { view, ..self.clone() }
    }

    /// Interrupts all waits and pauses of this branch, now and later.
    pub(crate) fn abandon(&self) {
        self.view.is_abandoned.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.view.is_abandoned.load(Ordering::Relaxed)
    }

    /// The clock that paces requests.
    pub(crate) fn now(&self) -> Instant {
        #[cfg(test)]
        if let Some(now) = TEST_CLOCK.get() {
            return now;
        }
        Instant::now()
    }

    /// Why a request is being repeated, if one is.
    pub(crate) fn trouble(&self) -> Option<String> {
        lock(&self.inner.objects.requests.trouble).clone()
    }

    pub(crate) fn must_stop(&self) -> bool {
        self.inner.stop.load(Ordering::Relaxed)
    }

    /// Whether a writer that must stop has just the time for its last commit left.
    pub(crate) fn must_commit(&self) -> bool {
        self.has_stopped_for(GRACE / 2)
    }

    fn has_stopped_for(&self, time: Duration) -> bool {
        self.must_stop() && self.inner.stopped_at.get_or_init(Instant::now).elapsed() >= time
    }

    /// Repeats failed requests for this long from now on.
    pub(crate) fn retry_for(&self, time: Duration) {
        *lock(&self.inner.objects.requests.retry_for) = time;
    }

    /// Sleeps for `time`, or until the order to stop.
    pub(crate) fn pause(&self, time: Duration) {
        let began = Instant::now();
        while let Some(left) = time
            .checked_sub(began.elapsed())
            .filter(|_| !self.must_stop() && !self.is_abandoned())
        {
            std::thread::sleep(left.min(CHECK_EVERY));
        }
    }

    pub(crate) fn wait<T>(&self, request: impl Future<Output = Result<T>>) -> Result<T> {
        self.inner.handle.block_on(async {
            let mut request = pin!(request);
            while !self.has_stopped_for(GRACE) && !self.is_abandoned() {
                if let Ok(answer) = tokio::time::timeout(CHECK_EVERY, &mut request).await {
                    return answer;
                }
            }
            Err(Error::Interrupted)
        })
    }

    pub(crate) fn spawn<T: Send + 'static, F>(&self, request: impl FnOnce(Arc<View>) -> F) -> Task<T>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        Task(self.inner.handle.spawn(request(Arc::clone(&self.view))))
    }

    pub(crate) fn join<T>(&self, mut task: Task<T>) -> Result<T> {
        self.wait(async {
            (&mut task.0)
                .await
                .map_err(|error| Error::Store(error.to_string()))?
        })
    }

    /// The results of `tasks` in their order, with some of them running ahead.
    pub(crate) fn ahead<T>(&self, tasks: impl Iterator<Item = Task<T>>) -> impl Iterator<Item = Result<T>> {
        let (mut tasks, mut running) = (tasks.fuse(), VecDeque::new());
        std::iter::from_fn(move || {
            running.extend(tasks.by_ref().take(IN_FLIGHT - running.len()));
            let next = running.pop_front()?;
            Some(if self.must_stop() {
                Err(Error::Interrupted)
            } else {
                self.join(next)
            })
        })
    }

    pub(crate) fn record<T: DeserializeOwned>(&self, id: Id, kind: Kind) -> Result<T> {
        let object = self.wait(self.view().read(id, None))?;
        frame::decode(id, &frame::open(id, kind, &object)?)
    }

    /// Lends each set of these segments to `visit`, until that breaks.
    pub(crate) fn sets(
        &self,
        segments: &[Entry],
        mut visit: impl FnMut(Set<'_>) -> Result<ControlFlow<()>>,
    ) -> Result<()> {
        let fetch = |id| {
            self.spawn(|view| async move { frame::open(id, Kind::Segment, &view.read(id, None).await?) })
        };
        let ids = segments.iter().map(|segment| segment.object);
        for (plain, id) in self.ahead(ids.clone().map(fetch)).zip(ids) {
            for set in frame::sets(id, &plain?)? {
                if visit(set)?.is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

pub(crate) fn no_threads(error: std::io::Error) -> Error {
    let reason = format!("cannot start threads: {error}");
    outlive::Error::Limit { reason }.into()
}

impl Drop for Inner {
    fn drop(&mut self) {
        // A call to a file system that hangs must not keep the process.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
