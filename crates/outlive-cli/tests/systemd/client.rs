//! Clients that count on both hosts at once, and check each answer against all acknowledged ones.
//!
//! An answer below an acknowledged count shows a lost write, or a host that answers beside the
//! owner.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use outlive_harness::Machines;

use crate::site::eventually;

const TIMEOUT: Duration = Duration::from_secs(1);

/// How to reach a counter.
#[derive(Clone, Copy)]
pub(crate) enum Counter {
    /// A key of Redis at this port, with the password of the guides.
    Redis(u16),
    /// The row of the table `counter`.
    Postgres,
}

#[derive(Default)]
pub(crate) struct Clients {
    acknowledged: AtomicU64,
    /// The writes that `a` and `b` have acknowledged.
    writes: [AtomicU64; 2],
    /// Held by the writer of `a` or `b` during a write.
    writing: [Mutex<()>; 2],
    stale: Mutex<Vec<String>>,
    is_over: AtomicBool,
}

impl Clients {
    /// Keeps the clients counting during `faults`.
    pub(crate) fn during(machines: &Machines, counter: Counter, faults: impl FnOnce(&Self)) {
        struct Ends<'a>(&'a AtomicBool);
        impl Drop for Ends<'_> {
            fn drop(&mut self) {
                self.0.store(true, SeqCst);
            }
        }
        let clients = &Self::default();
        thread::scope(|scope| {
            let _ends = Ends(&clients.is_over);
            // A write may wait for ever, so reads have clients of their own.
            for (host, step) in [('a', 0), ('a', 1), ('b', 0), ('b', 1)] {
                scope.spawn(move || {
                    machines.plug_in().unwrap();
                    clients.keep_asking(counter, host, step);
                });
            }
            faults(clients);
        });
        clients.assert_fresh();
    }

    /// Waits until this host has acknowledged some more writes.
    pub(crate) fn await_writes(&self, host: char) {
        let writes = &self.writes[usize::from(host == 'b')];
        let before = writes.load(SeqCst);
        eventually(&format!("{host} takes writes"), || {
            writes.load(SeqCst) > before + 10
        });
        self.assert_fresh();
    }

    /// Lets this host get only reads while the result is held. A write that waits for its commit
    /// would silence Redis, even if nothing froze it.
    pub(crate) fn only_read(&self, host: char) -> MutexGuard<'_, ()> {
        self.writing[usize::from(host == 'b')].lock().unwrap()
    }

    fn assert_fresh(&self) {
        let first = self.stale.lock().unwrap().first().cloned();
        assert_eq!(first, None);
    }

    fn keep_asking(&self, counter: Counter, host: char, step: u64) {
        while !self.is_over.load(SeqCst) {
            let writing = (step > 0).then(|| self.writing[usize::from(host == 'b')].lock());
            let least = self.acknowledged.load(SeqCst) + step;
            if let Ok(count) = counter.add(host, step) {
                if count < least {
                    let stale = format!("{host} has answered {count} in place of at least {least}");
                    self.stale.lock().unwrap().push(stale);
                }
                self.acknowledged.fetch_max(count * step, SeqCst);
                self.writes[usize::from(host == 'b')].fetch_add(step, SeqCst);
            }
            drop(writing);
            thread::sleep(Duration::from_millis(100));
        }
    }
}

impl Counter {
    /// Returns the new count. A step of zero only reads.
    fn add(self, host: char, step: u64) -> io::Result<u64> {
        let port = match self {
            Self::Redis(port) => port,
            Self::Postgres => 5432,
        };
        let stream = TcpStream::connect_timeout(&(Machines::address(host), port).into(), TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let count = match self {
            Self::Redis(_) => redis(stream, if step == 0 { "get n" } else { "incr n" }),
            Self::Postgres if step == 0 => postgres(stream, "select n from counter"),
            Self::Postgres => postgres(stream, "update counter set n = n + 1 returning n"),
        };
        count?.parse().map_err(io::Error::other)
    }
}

fn redis(mut stream: TcpStream, command: &str) -> io::Result<String> {
    stream.write_all(format!("auth secret\r\n{command}\r\n").as_bytes())?;
    let mut lines = BufReader::new(stream).lines().skip(1);
    let mut next = || lines.next().unwrap_or(Err(io::ErrorKind::UnexpectedEof.into()));
    Ok(match next()?.as_str() {
        "$-1" => "0".to_owned(),
        length if length.starts_with('$') => next()?,
        other => other.trim_start_matches(':').to_owned(),
    })
}

/// Returns the first value of the result, once its transaction has ended without an error.
fn postgres(mut stream: TcpStream, query: &str) -> io::Result<String> {
    let framed = |body: &[u8]| [&(u32::try_from(body.len()).unwrap() + 4).to_be_bytes(), body].concat();
    stream.write_all(&framed(b"\0\x03\0\0user\0postgres\0\0"))?;
    stream.write_all(&[b"Q", &framed(format!("{query}\0").as_bytes())[..]].concat())?;
    let mut value = None;
    loop {
        let mut head = [0; 5];
        stream.read_exact(&mut head)?;
        let [kind, length @ ..] = head;
        let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
        stream.read_exact(&mut body)?;
        match kind {
            b'D' => value = Some(String::from_utf8_lossy(&body[6..]).into_owned()),
            b'E' => return Err(io::Error::other("the query has failed")),
            b'Z' if let Some(value) = value.take() => return Ok(value),
            _ => {}
        }
    }
}
