//! Finds the primary. All members are asked concurrently, so that a silent one causes no delay.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use redis::{RedisError, Value, cmd};

use super::SessionOptions;
use super::link::Link;

/// How long the other members may take after the first one has answered. A later answer counts in
/// the next search.
const REST_OF_MEMBERS: Duration = Duration::from_millis(50);
/// How long a search for a successor waits. The reply of the present primary is not read meanwhile.
const GLANCE: Duration = Duration::from_millis(10);

type Answer = (String, Result<Found, RedisError>);

/// The members, and the outstanding queries to them. Each query has a thread, which ends within the
/// session's time limits.
pub(super) struct Search {
    pub(super) addresses: Vec<String>,
    options: SessionOptions,
    /// Members that have not answered yet. They are not asked again, which bounds the threads.
    asked: BTreeSet<String>,
    sender: Sender<Answer>,
    /// Never locked: the mutex only keeps the client `Sync`.
    answers: Mutex<Receiver<Answer>>,
}

/// A member's answer to the question which member is primary.
enum Found {
    Primary(Link),
    Elsewhere(String),
    Nobody,
}

impl Search {
    pub(super) fn new(addresses: Vec<String>, options: SessionOptions) -> Self {
        let (sender, answers) = channel();
        Self {
            addresses,
            options,
            asked: BTreeSet::new(),
            sender,
            answers: Mutex::new(answers),
        }
    }

    /// A connection to the first member that says that it is primary.
    pub(super) fn primary(&mut self) -> Result<Link, RedisError> {
        self.search(None, None)
    }

    /// A connection to a member other than `silent` that says that it is primary.
    pub(super) fn successor_of(&mut self, silent: SocketAddr) -> Option<Link> {
        if self.addresses.len() < 2 {
            return None;
        }
        self.search(Some(silent), Some(Instant::now() + GLANCE)).ok()
    }

    fn search(&mut self, except: Option<SocketAddr>, mut until: Option<Instant>) -> Result<Link, RedisError> {
        let mut failed = not_found();
        let mut known = self.addresses.clone();
        for address in &known {
            self.ask(address)?;
        }
        while let Some((address, found)) = self.next_answer(until) {
            until.get_or_insert_with(|| Instant::now() + REST_OF_MEMBERS);
            match found {
                Ok(Found::Primary(link)) if Some(link.peer()) != except => {
                    if !self.addresses.contains(&address) {
                        self.addresses.push(address);
                    }
                    return Ok(link);
                }
                Ok(Found::Elsewhere(named)) if !known.contains(&named) => {
                    self.ask(&named)?;
                    known.push(named);
                }
                Ok(_) => {}
                Err(error) => failed = error,
            }
        }
        Err(failed)
    }

    fn ask(&mut self, address: &str) -> Result<(), RedisError> {
        if !self.asked.contains(address) {
            let (sender, options, asked) = (self.sender.clone(), self.options, address.to_owned());
            let thread = std::thread::Builder::new().name("outlive-role".to_owned());
            thread.spawn(move || {
                let found = Found::at(&asked, &options);
                // An error means that the client is gone.
                let _ = sender.send((asked, found));
            })?;
            self.asked.insert(address.to_owned());
        }
        Ok(())
    }

    /// `None` once all have answered, or at `until`.
    fn next_answer(&mut self, until: Option<Instant>) -> Option<Answer> {
        if self.asked.is_empty() {
            return None;
        }
        let answers = self.answers.get_mut().unwrap_or_else(PoisonError::into_inner);
        let answer = match until {
            Some(until) => answers
                .recv_timeout(until.saturating_duration_since(Instant::now()))
                .ok(),
            None => answers.recv().ok(),
        };
        answer.inspect(|(address, _)| {
            self.asked.remove(address);
        })
    }
}

impl Found {
    fn at(address: &str, options: &SessionOptions) -> Result<Self, RedisError> {
        let mut link = Link::open(address, options)?;
        let Value::Array(fields) = link.query(&cmd("ROLE"))? else {
            return Ok(Self::Nobody);
        };
        Ok(match fields.as_slice() {
            [Value::BulkString(role), ..] if role == b"master" => Self::Primary(link),
            [_, Value::BulkString(host), Value::Int(port), ..] if !host.is_empty() => {
                let host = String::from_utf8_lossy(host);
                Self::Elsewhere(if host.contains(':') {
                    format!("[{host}]:{port}")
                } else {
                    format!("{host}:{port}")
                })
            }
            _ => Self::Nobody,
        })
    }
}

fn not_found() -> RedisError {
    (redis::ErrorKind::Io, "no member says that it is primary").into()
}
