//! Clients that write to Redis without a pause, and remember what it acknowledged.
//!
//! Each client appends rising numbers to a list of its own. A number whose reply was lost with the
//! connection may be in the list or not; a number that was acknowledged must be.

use std::collections::HashSet;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::Failure;

/// Pause before a client connects again.
const PAUSE: Duration = Duration::from_millis(1);
/// A reply that takes longer is lost.
const REPLY: Duration = Duration::from_secs(5);

/// The numbers that were acknowledged to one client.
type Acknowledged = Vec<u64>;

#[derive(Default)]
struct Shared {
    ends: AtomicBool,
    replies: Mutex<Replies>,
    replied: Condvar,
}

#[derive(Default)]
struct Replies {
    count: u64,
    /// When the connection was made over which the newest reply came, and when that came.
    newest: Option<(Instant, Instant)>,
}

pub(super) struct Clients {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Acknowledged>>,
}

impl Clients {
    pub(super) fn start(address: SocketAddr, count: u64) -> Self {
        let shared = Arc::<Shared>::default();
        let threads = (0..count).map(|client| {
            let shared = Arc::clone(&shared);
            thread::spawn(move || write(address, &list_of(client), &shared))
        });
        Self {
            threads: threads.collect(),
            shared,
        }
    }

    /// Writes that were acknowledged so far.
    pub(super) fn acknowledged(&self) -> u64 {
        self.shared.lock().count
    }

    /// Waits for a reply over a connection that was made after `since`. Returns when it came.
    pub(super) fn await_reply_since(&self, since: Instant, timeout: Duration) -> Option<Instant> {
        let is_old = |replies: &mut Replies| replies.newest.is_none_or(|(connected, _)| connected < since);
        let waited = self
            .shared
            .replied
            .wait_timeout_while(self.shared.lock(), timeout, is_old);
        let (replies, waited) = waited.unwrap_or_else(PoisonError::into_inner);
        replies.newest.filter(|_| !waited.timed_out()).map(|(_, at)| at)
    }

    /// Ends the clients, and reads all lists. Returns how many numbers were acknowledged, and how
    /// many of them are missing.
    pub(super) fn check(self, address: SocketAddr) -> Result<(u64, u64), Failure> {
        self.shared.ends.store(true, Ordering::Release);
        let mut server = Connection::open(address).map_err(|error| unreadable(&error))?;
        let (mut acknowledged, mut lost) = (0, 0);
        for (client, thread) in (0..).zip(self.threads) {
            let Ok(numbers) = thread.join() else {
                return Err(Failure::new("a client panicked"));
            };
            let list = server
                .list(&list_of(client))
                .map_err(|error| unreadable(&error))?;
            acknowledged += numbers.len() as u64;
            lost += numbers.iter().filter(|number| !list.contains(number)).count() as u64;
        }
        Ok((acknowledged, lost))
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Replies> {
        self.replies.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn list_of(client: u64) -> String {
    format!("client:{client}")
}

fn unreadable(error: &io::Error) -> Failure {
    Failure::new(format!("cannot read back what was written: {error}"))
}

/// Writes until the end, over as many connections as it takes.
fn write(address: SocketAddr, list: &str, shared: &Shared) -> Acknowledged {
    let (mut acknowledged, mut number) = (Acknowledged::new(), 0);
    while !shared.ends.load(Ordering::Acquire) {
        let connected = Instant::now();
        let Ok(mut server) = Connection::open(address) else {
            thread::sleep(PAUSE);
            continue;
        };
        while !shared.ends.load(Ordering::Acquire) {
            number += 1;
            if server.call(&["RPUSH", list, &number.to_string()]).is_err() {
                break;
            }
            acknowledged.push(number);
            let mut replies = shared.lock();
            replies.count += 1;
            replies.newest = Some((connected, Instant::now()));
            drop(replies);
            shared.replied.notify_all();
        }
    }
    acknowledged
}

/// A connection with Redis's protocol.
struct Connection(BufReader<TcpStream>);

impl Connection {
    fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, REPLY)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(REPLY))?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Sends a command. Returns the number in the first line of the reply.
    fn call(&mut self, words: &[&str]) -> io::Result<usize> {
        let words = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
        let command: String = std::iter::once(format!("*{}\r\n", words.len()))
            .chain(words)
            .collect();
        self.0.get_mut().write_all(command.as_bytes())?;
        self.number()
    }

    /// Reads a line such as `:5`, `*5` or `$5`.
    fn number(&mut self) -> io::Result<usize> {
        let mut line = String::new();
        if self.0.read_line(&mut line)? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let number = line.get(1..).and_then(|number| number.trim_end().parse().ok());
        number.ok_or_else(|| io::Error::other(line.trim_end().to_owned()))
    }

    fn list(&mut self, name: &str) -> io::Result<HashSet<u64>> {
        let count = self.call(&["LRANGE", name, "0", "-1"])?;
        let mut item = Vec::new();
        (0..count)
            .map(|_| {
                item.resize(self.number()? + 2, 0);
                self.0.read_exact(&mut item)?;
                let number = std::str::from_utf8(&item)
                    .ok()
                    .and_then(|item| item.trim_end().parse().ok());
                number.ok_or_else(|| io::Error::other("a list holds something else"))
            })
            .collect()
    }
}
