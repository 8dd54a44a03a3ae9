//! A real `redis-server`, to compare replies with.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use outlive_kv::request;

/// A running `redis-server`.
pub(crate) struct Redis {
    process: Child,
    port: u16,
}

/// Returns replies as they were sent.
pub(crate) struct Connection(BufReader<TcpStream>);

impl Redis {
    /// Starts one without data; `None` if it is not installed.
    pub(crate) fn start() -> Option<Self> {
        Self::start_with(&[])
    }

    /// The same with further options.
    pub(crate) fn start_with(options: &[&str]) -> Option<Self> {
        // The port is free now. If another process takes it first, Redis does not start and the
        // test fails.
        let port = TcpListener::bind("127.0.0.1:0")
            .and_then(|probe| probe.local_addr())
            .expect("a port")
            .port();
        let process = Command::new("redis-server")
            .args([
                "--port",
                &port.to_string(),
                "--bind",
                "127.0.0.1",
                "--save",
                "",
                "--appendonly",
                "no",
            ])
            .args(options)
            .stdout(Stdio::null())
            .spawn();
        let Ok(process) = process else {
            println!("SKIPPED: nothing was compared; install redis-server (apt-get install redis-server)");
            return None;
        };
        let redis = Self { process, port };
        let started = Instant::now();
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert!(
                started.elapsed() < Duration::from_secs(30),
                "redis-server does not answer"
            );
            std::thread::sleep(Duration::from_millis(10));
        }
        Some(redis)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.port).into()
    }

    pub(crate) fn connect(&self) -> Connection {
        Connection::new(TcpStream::connect(self.address()).expect("connects"))
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Connection {
    pub(crate) fn new(socket: TcpStream) -> Self {
        socket.set_nodelay(true).expect("sets");
        Self(BufReader::new(socket))
    }

    pub(crate) fn ask(&mut self, command: &[String]) -> Vec<u8> {
        self.0
            .get_mut()
            .write_all(&request::encode(command))
            .expect("sends");
        self.receive().expect("a reply")
    }

    /// The next reply, or `None` if the server has ended the connection.
    pub(crate) fn receive(&mut self) -> Option<Vec<u8>> {
        match self.0.fill_buf() {
            Err(error) if error.kind() == ErrorKind::ConnectionReset => return None,
            bytes => bytes.expect("no timeout").first()?,
        };
        let mut reply = Vec::new();
        self.read_reply(&mut reply);
        Some(reply)
    }

    fn read_reply(&mut self, reply: &mut Vec<u8>) {
        let from = reply.len();
        self.0.read_until(b'\n', reply).expect("a line");
        let line = String::from_utf8_lossy(&reply[from..]).into_owned();
        let number = line[1..].trim_end().parse::<i64>();
        match (line.as_bytes()[0], number) {
            (b'$' | b'=', Ok(len @ 0..)) => {
                let start = reply.len();
                reply.resize(start + usize::try_from(len).expect("fits") + 2, 0);
                self.0.read_exact(&mut reply[start..]).expect("a string");
            }
            (b'*' | b'~' | b'>', Ok(count)) => (0..count).for_each(|_| self.read_reply(reply)),
            (b'%', Ok(count)) => (0..count * 2).for_each(|_| self.read_reply(reply)),
            _ => {}
        }
    }
}
