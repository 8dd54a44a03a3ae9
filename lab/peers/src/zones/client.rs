//! One small client for all systems. It sends prepared bytes, and checks the reply.
//!
//! The clients share the processors with the servers, and client libraries differ widely in their
//! cost, above all in a debug build. This client costs each system about the same.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use super::PATIENCE;
use crate::error::{PeerError, Result};
use crate::redis_server::VALUE_BYTES;
use crate::stage::Stage;

/// The table into which [`Request::Insert`] writes.
pub(super) const TABLE: &str = "CREATE TABLE state (value text)";
/// The pause between two attempts to write during a failover.
const PAUSE: Duration = Duration::from_micros(200);

// Frame types and flags of HTTP/2 (RFC 9113).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
/// The headers of etcd's `Put` in HPACK (RFC 7541), which enter the connection's table.
const FIRST_HEADERS: &[u8] = b"\x83\x86\x44\x14/etcdserverpb.KV/Put\x41\x04etcd\x5f\x10application/grpc";
/// The same headers by their places in that table.
const LATER_HEADERS: &[u8] = b"\x83\x86\xc0\xbf\xbe";

/// What a client asks for. Each write has a value of [`VALUE_BYTES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Set,
    /// A `SET` and a `WAIT` for one replica, sent together.
    SetAndWait,
    /// Reads what the client of the same number has set.
    Get,
    /// etcd's write.
    Put,
    /// PostgreSQL's write.
    Insert,
    /// NATS JetStream's write.
    Publish,
    /// Creates the stream for that write, unless it exists.
    CreateStream {
        replicas: usize,
    },
}

pub(super) struct Client {
    stream: BufReader<TcpStream>,
    request: Request,
    bytes: Vec<u8>,
    next_stream_id: u32,
}

impl Client {
    /// `number` selects the key. Connecting and each read take at most `timeout`.
    pub(super) fn connect(
        address: SocketAddr,
        request: Request,
        number: usize,
        timeout: Duration,
    ) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, timeout)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        let key = format!("key:{number:012}");
        let mut client = Self {
            stream: BufReader::new(stream),
            request,
            bytes: request.encode(&key),
            next_stream_id: 1,
        };
        if request == Request::Put {
            let window = frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes());
            client.send(
                &[
                    &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..],
                    &frame(SETTINGS, 0, 0, &[]),
                    &window,
                ]
                .concat(),
            )?;
        } else if request == Request::Insert {
            client.send(b"\0\0\0\x17\0\x03\0\0user\0postgres\0\0")?;
            client.read_postgres()?;
        } else if matches!(request, Request::Publish | Request::CreateStream { .. }) {
            // The key is the subject of the client's replies.
            client.send(format!("CONNECT {{\"verbose\":false}}\r\nSUB {key} 1\r\n").as_bytes())?;
        }
        Ok(client)
    }

    /// Makes the request, and returns whether it succeeded. An error ends the connection's use.
    pub(super) fn call(&mut self) -> io::Result<bool> {
        if self.request == Request::Put {
            return self.call_grpc();
        }
        if self.request == Request::Publish {
            let answer = self.call_nats()?;
            return Ok(answer.contains(r#""seq":"#) && !answer.contains(r#""error":"#));
        }
        self.send(&self.bytes)?;
        match self.request {
            Request::Insert => self.read_postgres(),
            Request::SetAndWait => Ok([self.line()?, self.line()?] == ["+OK\r\n", ":1\r\n"]),
            Request::Get => {
                Ok(self.line()? == format!("${VALUE_BYTES}\r\n") && self.line()?.starts_with('x'))
            }
            _ => Ok(self.line()? == "+OK\r\n"),
        }
    }

    /// Makes a request that must succeed.
    pub(super) fn succeed(&mut self) -> Result<()> {
        self.call()?.then_some(()).ok_or_else(|| PeerError::Answer {
            peer: "the server",
            answer: format!("{:?} with an error", self.request),
        })
    }

    /// Makes a request of NATS, and returns the reply, which is one line of JSON.
    pub(super) fn call_nats(&mut self) -> io::Result<String> {
        self.send(&self.bytes)?;
        loop {
            let line = self.line()?;
            match line.split_whitespace().next() {
                Some("MSG") => return self.line(),
                Some("PING") => self.send(b"PONG\r\n")?,
                Some("INFO") => {}
                _ => return Err(io::Error::other(line)),
            }
        }
    }

    /// A call that fails has no message in its reply.
    fn call_grpc(&mut self) -> io::Result<bool> {
        let id = self.next_stream_id;
        self.next_stream_id += 2;
        let headers = if id == 1 { FIRST_HEADERS } else { LATER_HEADERS };
        self.send(
            &[
                frame(HEADERS, END_HEADERS, id, headers),
                frame(DATA, END_STREAM, id, &self.bytes),
            ]
            .concat(),
        )?;
        let mut has_message = false;
        loop {
            let [a, b, c, kind, flags, stream_id @ ..] = self.header::<9>()?;
            let payload = self.payload(u32::from_be_bytes([0, a, b, c]))?;
            match kind {
                SETTINGS if flags & ACK == 0 => self.send(&frame(SETTINGS, ACK, 0, &[]))?,
                PING if flags & ACK == 0 => self.send(&frame(PING, ACK, 0, &payload))?,
                _ if stream_id != id.to_be_bytes() => {}
                DATA => has_message = true,
                HEADERS if flags & END_STREAM != 0 => return Ok(has_message),
                RST_STREAM => return Ok(false),
                _ => {}
            }
        }
    }

    /// Reads until the server is ready for a query. Returns false if it has reported an error.
    fn read_postgres(&mut self) -> io::Result<bool> {
        let mut has_succeeded = true;
        loop {
            let [kind, length @ ..] = self.header::<5>()?;
            self.payload(u32::from_be_bytes(length).saturating_sub(4))?;
            match kind {
                b'E' => has_succeeded = false,
                b'Z' => return Ok(has_succeeded),
                _ => {}
            }
        }
    }

    fn send(&self, bytes: &[u8]) -> io::Result<()> {
        self.stream.get_ref().write_all(bytes)
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match self.stream.read_line(&mut line)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(line),
        }
    }

    fn header<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut header = [0; N];
        self.stream.read_exact(&mut header).map(|()| header)
    }

    /// No expected reply comes near 64 KiB.
    fn payload(&mut self, length: u32) -> io::Result<Vec<u8>> {
        let mut payload = vec![0; u16::try_from(length).map_err(io::Error::other)?.into()];
        self.stream.read_exact(&mut payload).map(|()| payload)
    }
}

/// Each client makes one request at a time. Returns the number of all requests, and their rate.
pub(super) fn repeat(clients: &mut [Client], time: Duration) -> Result<(f64, f64)> {
    let began = Instant::now();
    let work = |client: &mut Client| {
        let mut count = 0.0;
        while count == 0.0 || began.elapsed() < time {
            client.succeed()?;
            count += 1.0;
        }
        Ok(count)
    };
    let count = std::thread::scope(|scope| {
        let threads = Vec::from_iter(clients.iter_mut().map(|client| scope.spawn(move || work(client))));
        let counts = threads
            .into_iter()
            .map(|thread| thread.join().expect("a client does not panic"));
        counts.sum::<Result<f64>>()
    })?;
    Ok((count, count / began.elapsed().as_secs_f64()))
}

impl Request {
    /// Makes the request on a new connection. It must succeed.
    pub(super) fn once(self, address: SocketAddr) -> Result<()> {
        Client::connect(address, self, 0, PATIENCE)?.succeed()
    }

    /// The time from the start of `fail` until a write at `survivor` succeeds.
    pub(super) fn gap(
        self,
        stage: &Stage<'_>,
        survivor: SocketAddr,
        fail: impl FnOnce() -> Result<()>,
    ) -> Result<Duration> {
        let (timeout, pause) = match self {
            // A member does not answer a write that it has passed to the dead leader.
            Self::Put => (Duration::from_millis(30), PAUSE),
            // Each attempt costs a starting PostgreSQL a process.
            Self::Insert => (PATIENCE, Duration::from_millis(20)),
            _ => (PATIENCE, PAUSE),
        };
        let connect = |timeout| Client::connect(survivor, self, 0, timeout).ok();
        let mut connected = connect(timeout);
        let failed = Instant::now();
        fail()?;
        while failed.elapsed() < PATIENCE {
            stage.check()?;
            // The timeout grows, in case a healthy commit takes longer under these conditions.
            let timeout = timeout.max(failed.elapsed() / 50);
            if let Some(mut client) = connected.take().or_else(|| connect(timeout)) {
                match client.call() {
                    Ok(true) => return Ok(failed.elapsed()),
                    Ok(false) => connected = Some(client),
                    Err(_) => {}
                }
            }
            std::thread::sleep(pause);
        }
        Err(PeerError::Stuck("a write after the failure"))
    }

    fn encode(self, key: &str) -> Vec<u8> {
        let value = "x".repeat(VALUE_BYTES);
        let set = redis::cmd("SET").arg(key).arg(&value).get_packed_command();
        let publish = |subject, body: &str| format!("PUB {subject} {key} {}\r\n{body}\r\n", body.len());
        match self {
            Self::Publish => publish("state", &value).into_bytes(),
            Self::CreateStream { replicas } => {
                let stream = serde_json::json!({"name": "state", "num_replicas": replicas});
                publish("$JS.API.STREAM.CREATE.state", &stream.to_string()).into_bytes()
            }
            Self::Set => set,
            Self::SetAndWait => [set, redis::cmd("WAIT").arg(1).arg(0).get_packed_command()].concat(),
            Self::Get => redis::cmd("GET").arg(key).get_packed_command(),
            Self::Put => {
                let message = crate::etcd::encode_put(key, value.as_bytes());
                [&[0][..], &length(message.len()), &message].concat()
            }
            Self::Insert => {
                let query = format!("INSERT INTO state VALUES ('{value}')\0");
                [&b"Q"[..], &length(query.len() + 4), query.as_bytes()].concat()
            }
        }
    }
}

fn frame(kind: u8, flags: u8, stream_id: u32, payload: &[u8]) -> Vec<u8> {
    [
        &length(payload.len())[1..],
        &[kind, flags],
        &stream_id.to_be_bytes(),
        payload,
    ]
    .concat()
}

fn length(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("requests are short").to_be_bytes()
}

#[cfg(test)]
mod tests {
    use std::net::{Shutdown, TcpListener};

    use super::*;

    /// The result of one call to a server that sends these bytes. `None` stands for an error.
    fn outcome(request: Request, reply: &[u8]) -> Option<bool> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let client = std::thread::spawn(move || Client::connect(address, request, 0, PATIENCE)?.call());
        let (mut server, _) = listener.accept().unwrap();
        server.write_all(reply).unwrap();
        let _ = server.shutdown(Shutdown::Write);
        client.join().unwrap().ok()
    }

    #[test]
    fn only_an_acknowledged_request_counts() {
        let (message, end) = (frame(DATA, 0, 1, &[0; 5]), frame(HEADERS, END_STREAM, 1, &[]));
        let cases: [(_, &[u8], _); 14] = [
            (Request::Set, b"+OK\r\n", Some(true)),
            (Request::Set, b"-READONLY\r\n", Some(false)),
            (Request::Set, b"", None),
            (Request::SetAndWait, b"+OK\r\n:1\r\n", Some(true)),
            (Request::SetAndWait, b"+OK\r\n:0\r\n", Some(false)),
            (Request::Get, b"$-1\r\n", Some(false)),
            (Request::Put, &[&message[..], &end].concat(), Some(true)),
            (Request::Put, &end, Some(false)),
            (Request::Put, &message, None),
            (
                Request::Publish,
                b"INFO {}\r\nMSG k 1 9\r\n{\"seq\":1}\r\n",
                Some(true),
            ),
            (
                Request::Publish,
                b"MSG k 1 20\r\n{\"error\":{},\"seq\":0}\r\n",
                Some(false),
            ),
            (Request::Publish, b"-ERR 'Stale Connection'\r\n", None),
            (
                Request::Insert,
                b"Z\0\0\0\x05IC\0\0\0\x04Z\0\0\0\x05I",
                Some(true),
            ),
            (
                Request::Insert,
                b"Z\0\0\0\x05IE\0\0\0\x04Z\0\0\0\x05I",
                Some(false),
            ),
        ];
        for (request, reply, expected) in cases {
            assert_eq!(outcome(request, reply), expected, "{request:?} {reply:?}");
        }
    }
}
