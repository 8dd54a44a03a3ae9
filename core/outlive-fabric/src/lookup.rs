//! Resolves host names without depending on a name server that may be silent.
//!
//! The system's resolver waits 5 s for a dead name server before it asks the next one, which is
//! longer than any connect may take. So a lookup runs on a thread of its own and outlives the
//! connect that began it, and while it is slow, connects use the answer before it. Every peer is
//! authenticated, so an outdated address costs only an attempt.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use std::{io, process, thread};

/// After this time, the previous answer stands in for that of a lookup.
const PATIENCE: Duration = Duration::from_millis(100);
/// Most names whose answers are remembered.
const MOST_NAMES: usize = 1_024;
/// Attempts to lock [`LATEST`]. In a forked child, it may be locked for good.
const LOCK_ATTEMPTS: usize = 100;

/// The latest lookup of each name.
static LATEST: Mutex<BTreeMap<String, Lookup>> = Mutex::new(BTreeMap::new());

type Answer = io::Result<Vec<SocketAddr>>;

/// The resolution of a `host:port`. It is polled, so that threads and futures can share one.
#[derive(Clone, Debug)]
pub struct Lookup {
    answer: Arc<OnceLock<Answer>>,
    previous: Option<Vec<SocketAddr>>,
    began: Instant,
    /// A forked child does not have the thread of its parent's lookup.
    process: u32,
}

impl Lookup {
    /// Pause between two calls of [`poll`](Self::poll).
    pub const PAUSE: Duration = Duration::from_millis(1);

    /// Begins to resolve `address`, or joins the lookup that is running for it.
    pub fn begin(address: &str) -> Self {
        Self::with(address, |address| Ok(address.to_socket_addrs()?.collect()))
    }

    fn with(address: &str, resolve: impl FnOnce(&str) -> Answer + Send + 'static) -> Self {
        let mut lookup = Self {
            answer: Arc::default(),
            previous: None,
            began: Instant::now(),
            process: process::id(),
        };
        if let Ok(numeric) = address.parse() {
            lookup.answer.get_or_init(|| Ok(vec![numeric]));
            return lookup;
        }
        let lock = |_| LATEST.try_lock().inspect_err(|_| thread::yield_now()).ok();
        if let Some(mut latest) = (0..LOCK_ATTEMPTS).find_map(lock) {
            if let Some(last) = latest.get(address) {
                lookup.previous = match last.answer.get() {
                    None if last.process == lookup.process => return last.clone(),
                    Some(Ok(found)) => Some(found.clone()),
                    _ => last.previous.clone(),
                };
            } else if latest.len() >= MOST_NAMES {
                latest.pop_first();
            }
            latest.insert(address.to_owned(), lookup.clone());
        }
        let (answer, address) = (Arc::clone(&lookup.answer), address.to_owned());
        let thread = thread::Builder::new().name("outlive-lookup".to_owned());
        if let Err(error) = thread.spawn(move || drop(answer.set(resolve(&address)))) {
            lookup.answer.get_or_init(|| Err(error));
        }
        lookup
    }

    /// The addresses to try, or `None` while there are none yet.
    pub fn poll(&self) -> Option<Answer> {
        match self.answer.get() {
            Some(Ok(found)) => Some(Ok(found.clone())),
            Some(Err(error)) => Some(Err(io::Error::new(error.kind(), error.to_string()))),
            None if self.began.elapsed() >= PATIENCE => self.previous.clone().map(Ok),
            None => None,
        }
    }

    /// Blocks until there are addresses to try. The system's resolver bounds that.
    pub(crate) fn wait(&self) -> Answer {
        loop {
            match self.poll() {
                Some(answer) => return answer,
                None => thread::sleep(Self::PAUSE),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn the_previous_answer_stands_in_while_the_name_server_is_silent() {
        let [old, new] = [1, 2].map(|host| vec![SocketAddr::from(([127, 0, 0, host], 1))]);
        let begin = || {
            let (server, answers) = mpsc::channel();
            let resolve = move |_: &str| answers.recv().map_err(io::Error::other);
            (server, Lookup::with("unit.invalid:1", resolve))
        };
        // A connect gives up, and the next one gets the answer of its lookup.
        let (server, first) = begin();
        assert!(first.poll().is_none());
        let (_, joined) = begin();
        server.send(old.clone()).unwrap();
        assert_eq!(joined.wait().unwrap(), old);

        let (server, silent) = begin();
        assert_eq!(silent.wait().unwrap(), old);
        server.send(new.clone()).unwrap();
        silent.answer.wait();
        let (_server, later) = begin();
        assert_eq!(later.wait().unwrap(), new);
    }
}
