//! A Redis client that adds numbers to a set, and then checks that the set has each one that was
//! acknowledged.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::release::PATIENCE;
use crate::step::Failure;

/// A dead node resets no connection, so the client gives up a connect or a request after this time.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The time between two writes.
const PAUSE: Duration = Duration::from_millis(20);
const KEY: &str = "numbers";

/// All writes to one Service, over all events.
pub(super) struct Ledger {
    service: SocketAddr,
    /// No number is sent twice, so a later write cannot hide the loss of an earlier one.
    sent: u64,
    pub(super) acknowledged: Vec<u64>,
}

/// What a client has seen during one event.
pub(super) struct Outcome {
    pub(super) ledger: Ledger,
    /// The longest time between two acknowledgements.
    pub(super) gap: Duration,
    /// Acknowledged numbers that the set lacks, also those of earlier events.
    pub(super) lost: Vec<u64>,
}

/// A thread that writes until it is finished or dropped.
pub(super) struct Client {
    /// When each acknowledged write was sent.
    writes: Receiver<Instant>,
    /// Dropping it ends the writes.
    running: Sender<()>,
    thread: JoinHandle<io::Result<Outcome>>,
    service: SocketAddr,
}

impl Client {
    /// Begins to write from the network namespace `network`.
    pub(super) fn start(ledger: Ledger, network: File) -> Self {
        let ((written, writes), (running, ended)) = (mpsc::channel(), mpsc::channel());
        Self {
            writes,
            running,
            service: ledger.service,
            thread: thread::spawn(move || {
                enter(&network)?;
                ledger.write(&written, &ended)
            }),
        }
    }

    /// Waits until a write is acknowledged that was sent after `moment`.
    pub(super) fn await_write(&self, moment: Instant) -> Result<(), Failure> {
        let complaint = |why| Failure::check(format!("{} acknowledges no write", self.service), why);
        while self.writes.recv_timeout(PATIENCE).map_err(complaint)? < moment {}
        Ok(())
    }

    /// Ends the writes after one more, so that the last gap is complete, and reads the set.
    pub(super) fn finish(self) -> Result<Outcome, Failure> {
        self.await_write(Instant::now())?;
        drop(self.running);
        let outcome = self.thread.join();
        let outcome = outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        outcome.map_err(|error| Failure::check(format!("cannot read from {}", self.service), error))
    }
}

impl Ledger {
    pub(super) fn new(service: SocketAddr) -> Self {
        Self {
            service,
            sent: 0,
            acknowledged: Vec::new(),
        }
    }

    fn write(mut self, written: &Sender<Instant>, ended: &Receiver<()>) -> io::Result<Outcome> {
        let (mut connection, mut last, mut gap) = (None, None::<Instant>, Duration::ZERO);
        while ended.try_recv() == Err(TryRecvError::Empty) {
            let sent_at = Instant::now();
            connection = self.add(connection).ok();
            if connection.is_some() {
                let now = Instant::now();
                gap = gap.max(now - last.replace(now).unwrap_or(now));
                // The receiver is gone only if the run has failed.
                let _ = written.send(sent_at);
            }
            thread::sleep(PAUSE);
        }
        Ok(Outcome {
            lost: self.lost()?,
            ledger: self,
            gap,
        })
    }

    /// Adds the next number. Returns the connection if the write was acknowledged.
    fn add(&mut self, connection: Option<Connection>) -> io::Result<Connection> {
        let mut connection = connection.map_or_else(|| Connection::open(self.service), Ok)?;
        self.sent += 1;
        connection.send(&["SADD", KEY, &self.sent.to_string()])?;
        connection.number(":")?;
        self.acknowledged.push(self.sent);
        Ok(connection)
    }

    fn lost(&self) -> io::Result<Vec<u64>> {
        let began = Instant::now();
        let stored = loop {
            match Connection::open(self.service).and_then(Connection::members) {
                Err(_) if began.elapsed() < PATIENCE => thread::sleep(PAUSE),
                stored => break stored?,
            }
        };
        let acknowledged = self.acknowledged.iter().copied();
        Ok(acknowledged.filter(|number| !stored.contains(number)).collect())
    }
}

struct Connection(BufReader<TcpStream>);

impl Connection {
    fn open(service: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&service, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Self(BufReader::new(stream)))
    }

    fn members(mut self) -> io::Result<HashSet<u64>> {
        self.send(&["SMEMBERS", KEY])?;
        let count = self.number("*")?;
        (0..count)
            .map(|_| self.number("$").and_then(|_length| self.number("")))
            .collect()
    }

    fn send(&mut self, words: &[&str]) -> io::Result<()> {
        let count = format!("*{}\r\n", words.len());
        let words = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
        let request: String = std::iter::once(count).chain(words).collect();
        self.0.get_mut().write_all(request.as_bytes())
    }

    /// Reads a line with a number after `prefix`. Any other line is an error.
    fn number(&mut self, prefix: &str) -> io::Result<u64> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        let digits = line
            .strip_prefix(prefix)
            .and_then(|rest| rest.strip_suffix("\r\n"));
        let number = digits.and_then(|digits| digits.parse().ok());
        number.ok_or_else(|| io::Error::other(format!("the answer is {line:?}")))
    }
}

/// Moves this thread into a network namespace.
fn enter(network: &File) -> io::Result<()> {
    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
    use std::os::fd::AsFd;

    move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network)).map_err(Into::into)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// A server that gives each connection the same answers, whatever it is asked.
    fn answering(answers: &'static str) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let _ = stream.write_all(answers.as_bytes());
                let _ = io::copy(&mut stream, &mut io::sink());
            }
        });
        address
    }

    #[test]
    fn a_lost_write_is_caught() {
        let mut ledger = Ledger::new(answering("*3\r\n$1\r\n1\r\n$1\r\n4\r\n$1\r\n3\r\n"));
        ledger.acknowledged = vec![1, 2, 3];
        assert_eq!(ledger.lost().unwrap(), [2]);
    }

    #[test]
    fn an_error_is_no_acknowledgement() {
        let mut ledger = Ledger::new(answering("-LOADING 1\r\n"));
        assert!(ledger.add(None).is_err());
        assert!(ledger.acknowledged.is_empty());
    }
}
