//! Nonblocking sockets.

use std::io::{self, IoSlice, Read};
use std::net::TcpStream;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};

/// A host that acknowledges nothing for this long is gone. The heartbeats of higher layers detect
/// that earlier; this time-out frees the connection.
const USER_TIMEOUT: Duration = Duration::from_secs(10);
/// An idle connection is probed every second, so that a dead host [shows](super::silence) long
/// before that time-out.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(1);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_RETRIES: u32 = 9;
/// Enough to keep a fast link busy between two sends. A link of 10 Mbit/s sends it in 0.1 s.
const SHORT_QUEUE_BYTES: u32 = 128 << 10;

/// The result of one nonblocking receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Received {
    Bytes(usize),
    Nothing,
    End,
}

/// Sets the options of every connection: no Nagle delay, early retransmission, detection of a
/// silent host, nonblocking.
pub(super) fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    super::retransmit_sooner(stream);
    stream.set_nonblocking(true)?;
    let socket = SockRef::from(stream);
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(KEEPALIVE_INTERVAL)
        .with_retries(KEEPALIVE_RETRIES);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.set_tcp_user_timeout(Some(USER_TIMEOUT))
}

/// Makes the socket accept only what it can send soon. Otherwise it queues megabytes.
pub(super) fn shorten_queue(stream: &TcpStream) -> io::Result<()> {
    SockRef::from(stream).set_tcp_notsent_lowat(SHORT_QUEUE_BYTES)
}

pub(super) fn receive(mut stream: &TcpStream, into: &mut [u8]) -> io::Result<Received> {
    loop {
        return match stream.read(into) {
            Ok(0) => Ok(Received::End),
            Ok(count) => Ok(Received::Bytes(count)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Received::Nothing),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => Err(error),
        };
    }
}

/// Sends as much of `parts` as the socket accepts now, which may be 0.
pub(super) fn send(stream: &TcpStream, parts: &[IoSlice<'_>]) -> io::Result<usize> {
    loop {
        let socket = SockRef::from(stream);
        let sent = match parts {
            // Cheaper, because the kernel need not read a list of buffers.
            [only] => socket.send_with_flags(only, libc::MSG_NOSIGNAL),
            parts => socket.send_vectored_with_flags(parts, libc::MSG_NOSIGNAL),
        };
        return match sent {
            Ok(count) => Ok(count),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => Err(error),
        };
    }
}

/// The first byte that has arrived, without consuming it. `None` while there is none.
pub(super) fn peek(stream: &TcpStream) -> io::Result<Option<u8>> {
    let mut first = [0];
    loop {
        return match stream.peek(&mut first) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => Ok(Some(first[0])),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => Err(error),
        };
    }
}
