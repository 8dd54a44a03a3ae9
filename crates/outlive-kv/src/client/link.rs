//! A connection to one member. Unlike a connection of the `redis` crate, it lets its caller do
//! something else while a reply is late, and then resume waiting.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use redis::{Cmd, ConnectionAddr, IntoConnectionInfo, Parser, RedisError, Value, cmd};

use super::SessionOptions;

/// See the module. After an error without a code it cannot be used any more.
pub(super) struct Link {
    stream: TcpStream,
    parser: Parser,
    peer: SocketAddr,
    reply_timeout: Duration,
    /// The socket's time-out for reads. Remembered, since setting it costs a system call.
    read_timeout: Duration,
}

impl Link {
    /// Connects to `address`, which may begin with `:password@` as in a Redis URL.
    pub(super) fn open(address: &str, options: &SessionOptions) -> Result<Self, RedisError> {
        let info = format!("redis://{address}/").into_connection_info()?;
        let ConnectionAddr::Tcp(host, port) = info.addr() else {
            return Err(io::Error::from(ErrorKind::InvalidInput).into());
        };
        let stream = connect(host, *port, options.connect_timeout)?;
        stream.set_write_timeout(Some(options.reply_timeout))?;
        let mut link = Self {
            peer: stream.peer_addr()?,
            stream,
            parser: Parser::new(),
            reply_timeout: options.reply_timeout,
            read_timeout: Duration::ZERO,
        };
        let settings = info.redis_settings();
        if let Some(password) = settings.password() {
            link.query(cmd("AUTH").arg(settings.username()).arg(password))?;
        }
        Ok(link)
    }

    /// The member's address.
    pub(super) fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Sends a command and waits for its reply.
    pub(super) fn query(&mut self, command: &Cmd) -> Result<Value, RedisError> {
        self.query_with(command, self.reply_timeout, |_| None)
    }

    /// Like [`query`](Self::query), but calls `late` once nothing has arrived for `patience`. That
    /// gets the time waited so far, and returns when to call it again, or `None` to give up.
    pub(super) fn query_with(
        &mut self,
        command: &Cmd,
        patience: Duration,
        late: impl FnMut(Duration) -> Option<Duration>,
    ) -> Result<Value, RedisError> {
        self.stream.write_all(&command.get_packed_command())?;
        let reply = Reply {
            stream: &self.stream,
            read_timeout: &mut self.read_timeout,
            reply_timeout: self.reply_timeout,
            patience,
            late,
        };
        self.parser.parse_value(reply)?.extract_error()
    }
}

/// Connects to the first of a host's addresses that answers within `timeout`.
pub(crate) fn connect(host: &str, port: u16, timeout: Duration) -> io::Result<TcpStream> {
    let mut connected = Err(ErrorKind::AddrNotAvailable.into());
    for peer in (host, port).to_socket_addrs()? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&peer, timeout));
    }
    let stream = connected?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The bytes of a reply.
struct Reply<'a, F> {
    stream: &'a TcpStream,
    read_timeout: &'a mut Duration,
    reply_timeout: Duration,
    patience: Duration,
    late: F,
}

impl<F: FnMut(Duration) -> Option<Duration>> Read for Reply<'_, F> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let began = Instant::now();
        let mut timeout = self.patience.min(self.reply_timeout);
        loop {
            if timeout != *self.read_timeout {
                self.stream.set_read_timeout(Some(timeout))?;
                *self.read_timeout = timeout;
            }
            match self.stream.read(into) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
                read => return read,
            }
            let waited = began.elapsed();
            let left = self.reply_timeout.saturating_sub(waited);
            let next = (!left.is_zero()).then(|| (self.late)(waited)).flatten();
            timeout = next.ok_or(ErrorKind::TimedOut)?.min(left);
        }
    }
}
