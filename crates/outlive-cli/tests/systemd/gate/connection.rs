//! A connection to a store that keeps a set of numbers, in the store's own protocol.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};

const CONNECTS_WITHIN: Duration = Duration::from_secs(1);
/// How often a connection that waits for a reply asks whether to give up.
const GIVE_UP_POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub(super) enum Protocol {
    /// The applications of `sets.py`.
    Http,
    /// The members of a set of Redis.
    Redis,
    /// The subjects of a stream of NATS JetStream.
    Nats,
}

pub(super) struct Connection<'a> {
    protocol: Protocol,
    address: SocketAddr,
    gives_up: &'a dyn Fn() -> bool,
    /// `None` until the first request, and after the server has announced the end.
    stream: Option<BufReader<PatientStream<'a>>>,
}

impl<'a> Connection<'a> {
    /// The connection waits for each reply until `gives_up` says otherwise.
    pub(super) fn new(protocol: Protocol, address: SocketAddr, gives_up: &'a dyn Fn() -> bool) -> Self {
        Self {
            protocol,
            address,
            gives_up,
            stream: None,
        }
    }

    /// Creates the set, if the store needs that. It may be repeated.
    pub(super) fn create(&mut self) -> io::Result<()> {
        let Protocol::Nats = self.protocol else {
            return Ok(());
        };
        let settings = json!({"name": "numbers", "subjects": ["numbers.*"]});
        let reply = self.nats("$JS.API.STREAM.CREATE.numbers", &settings)?;
        expect(reply["config"].is_object(), reply)
    }

    /// Succeeds if the store has acknowledged the number.
    pub(super) fn add(&mut self, number: u64) -> io::Result<()> {
        match self.protocol {
            Protocol::Http => expect(self.http("PUT", number)?, "404"),
            Protocol::Redis => expect(self.redis("sadd", number)?, "0"),
            Protocol::Nats => {
                let reply = self.nats(&format!("numbers.{number}"), &json!(number))?;
                expect(reply["error"].is_null() && reply["seq"].is_u64(), reply)
            }
        }
    }

    pub(super) fn has(&mut self, number: u64) -> io::Result<bool> {
        const NO_MESSAGE_FOUND: u64 = 10037;
        match self.protocol {
            Protocol::Http => self.http("GET", number),
            Protocol::Redis => self.redis("sismember", number),
            Protocol::Nats => {
                let query = json!({"last_by_subj": format!("numbers.{number}")});
                let reply = self.nats("$JS.API.STREAM.MSG.GET.numbers", &query)?;
                let is_found = reply["message"].is_object();
                expect(is_found || reply["error"]["err_code"] == NO_MESSAGE_FOUND, reply)?;
                Ok(is_found)
            }
        }
    }

    /// Returns whether the status is 200 or 404. The replies have no body.
    fn http(&mut self, method: &str, number: u64) -> io::Result<bool> {
        self.send(&format!("{method} /{number} HTTP/1.1\r\nHost: store\r\n\r\n"))?;
        let mut head = vec![self.line()?];
        while head.last().is_some_and(|line| !line.is_empty()) {
            head.push(self.line()?);
        }
        if head.iter().any(|line| line == "Connection: close") {
            self.stream = None;
        }
        let is_found = head[0] == "HTTP/1.1 200 OK";
        expect(is_found || head[0] == "HTTP/1.1 404 Not Found", &head[0])?;
        Ok(is_found)
    }

    /// Returns whether the reply is 1 or 0.
    fn redis(&mut self, command: &str, number: u64) -> io::Result<bool> {
        self.send(&format!("{command} numbers {number}\r\n"))?;
        let reply = self.line()?;
        expect(reply == ":0" || reply == ":1", &reply)?;
        Ok(reply == ":1")
    }

    /// Sends a request, and returns its reply. Both are one line of JSON.
    fn nats(&mut self, subject: &str, request: &Value) -> io::Result<Value> {
        if self.stream.is_none() {
            self.send("CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true}\r\n")?;
            let inbox = self.inbox()?;
            self.send(&format!("SUB {inbox} 1\r\n"))?;
        }
        let (inbox, request) = (self.inbox()?, request.to_string());
        self.send(&format!(
            "PUB {subject} {inbox} {}\r\n{request}\r\n",
            request.len()
        ))?;
        loop {
            let line = self.line()?;
            match line.split(' ').next() {
                Some("MSG") => return Ok(serde_json::from_str(&self.line()?)?),
                Some("PING") => self.send("PONG\r\n")?,
                kind => expect(kind == Some("INFO"), &line)?,
            }
        }
    }

    /// The subject of this connection's replies.
    fn inbox(&mut self) -> io::Result<String> {
        let port = self.stream()?.get_ref().socket.local_addr()?.port();
        Ok(format!("_INBOX.{port}"))
    }

    fn send(&mut self, text: &str) -> io::Result<()> {
        self.stream()?.get_mut().socket.write_all(text.as_bytes())
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.stream()?.read_line(&mut line)?;
        let line = line.strip_suffix("\r\n").ok_or(ErrorKind::UnexpectedEof)?;
        Ok(line.to_owned())
    }

    fn stream(&mut self) -> io::Result<&mut BufReader<PatientStream<'a>>> {
        if self.stream.is_none() {
            let socket = TcpStream::connect_timeout(&self.address, CONNECTS_WITHIN)?;
            socket.set_read_timeout(Some(GIVE_UP_POLL))?;
            socket.set_nodelay(true)?;
            let gives_up = self.gives_up;
            self.stream = Some(BufReader::new(PatientStream { socket, gives_up }));
        }
        Ok(self.stream.as_mut().unwrap())
    }
}

struct PatientStream<'a> {
    socket: TcpStream,
    gives_up: &'a dyn Fn() -> bool,
}

impl Read for PatientStream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.socket.read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock && !(self.gives_up)() => {}
                result => return result,
            }
        }
    }
}

fn expect(is_expected: bool, reply: impl ToString) -> io::Result<()> {
    match is_expected {
        true => Ok(()),
        false => Err(io::Error::other(reply.to_string())),
    }
}
