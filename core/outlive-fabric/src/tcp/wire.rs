//! The transport of a connection: a socket, or TLS over a socket. Nothing here blocks or grows.
//!
//! A plain wire is only the socket. A TLS wire also buffers bytes, which a caller has to consider
//! before it waits for the socket:
//!
//! - plaintext that was decrypted and not yet taken ([`has_unread`](Wire::has_unread)), while the
//!   socket may have nothing more;
//! - ciphertext that the socket has not accepted yet ([`has_unsent`](Wire::has_unsent)).
//!
//! [`await_ready`](Wire::await_ready) handles both.

use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use rustls::{ClientConnection, Connection, ServerConnection};

use super::socket::{self, Received};
use super::tls;
use crate::proof::{ChannelBinding, UNBOUND};
use crate::wait::{Interest, Wake, await_ready, poll};

/// The most ciphertext that one receive takes from the socket: four records in one system call.
const CIPHER_BYTES: usize = 64 << 10;
/// The most ciphertext that waits for the socket. Beyond it, no more data is accepted for sending.
const UNSENT_BYTES: usize = 128 << 10;

/// The transport of one connection.
pub(super) enum Wire {
    Plain(TcpStream),
    Tls(Box<TlsWire>),
}

pub(super) struct TlsWire {
    stream: TcpStream,
    session: Connection,
    /// Received from the socket and not yet decrypted.
    cipher: Vec<u8>,
    start: usize,
    end: usize,
    /// The length of the decrypted data that was not yet taken.
    plaintext: usize,
    /// The other side has closed its sending direction.
    ended: bool,
    /// The received data cannot be decrypted. Everything after it is ignored.
    failed: Option<rustls::Error>,
}

impl Wire {
    pub(super) fn client(stream: TcpStream, session: ClientConnection) -> Self {
        Self::Tls(Box::new(TlsWire::new(stream, session.into())))
    }

    pub(super) fn server(stream: TcpStream, session: ServerConnection) -> Self {
        Self::Tls(Box::new(TlsWire::new(stream, session.into())))
    }

    /// Performs the TLS handshake. `wait` waits for the socket, or aborts the handshake with an
    /// error. Without TLS there is nothing to do.
    ///
    /// # Errors
    /// The error of `wait`, or the fault of the other side.
    pub(super) fn handshake<E: From<io::Error>>(
        &mut self,
        mut wait: impl FnMut(&mut Self, Interest) -> Result<(), E>,
    ) -> Result<(), E> {
        loop {
            let Self::Tls(tls) = self else { return Ok(()) };
            tls.push()?;
            let interest = if tls.session.wants_write() {
                Interest::Output
            } else if !tls.session.is_handshaking() {
                return Ok(());
            } else if tls.ended {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            } else if tls.take_in()? || tls.ended {
                continue;
            } else {
                Interest::Input
            };
            wait(self, interest)?;
        }
    }

    /// The value that proofs over this wire are bound to. Available after the TLS handshake.
    pub(super) fn binding(&self) -> io::Result<ChannelBinding> {
        match self {
            Self::Plain(_) => Ok(UNBOUND),
            Self::Tls(tls) => tls::binding(&tls.session).map_err(broken),
        }
    }

    /// Receives once, without waiting.
    pub(super) fn receive(&mut self, into: &mut [u8]) -> io::Result<Received> {
        match self {
            Self::Plain(stream) => socket::receive(stream, into),
            Self::Tls(tls) => tls.receive(into),
        }
    }

    /// Sends as much of `parts` as is accepted now, which may be 0.
    pub(super) fn send(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => socket::send(stream, parts),
            Self::Tls(tls) => tls.send(parts),
        }
    }

    /// Whether a receive would return data although the socket has none.
    pub(super) fn has_unread(&self) -> bool {
        match self {
            Self::Plain(_) => false,
            Self::Tls(tls) => tls.has_unread(),
        }
    }

    /// Whether accepted data has not reached the socket yet.
    pub(super) fn has_unsent(&self) -> bool {
        match self {
            Self::Plain(_) => false,
            Self::Tls(tls) => tls.session.wants_write(),
        }
    }

    /// The socket, if payload may be received from it directly into memory.
    pub(super) fn direct(&self) -> Option<BorrowedFd<'_>> {
        match self {
            Self::Plain(stream) => Some(stream.as_fd()),
            Self::Tls(_) => None,
        }
    }

    /// Waits until something can be received or sent, until `wake` is woken, or until `timeout` has
    /// passed (`None`: never). Returns false after the timeout. Pending TLS data is sent during the
    /// wait.
    pub(super) fn await_ready(
        &mut self,
        interest: Interest,
        wake: Option<&Wake>,
        timeout: Option<Duration>,
    ) -> io::Result<bool> {
        match self {
            Self::Plain(stream) => await_ready(stream, interest, wake, timeout),
            Self::Tls(tls) => tls.await_ready(interest, wake, timeout),
        }
    }

    /// Closes the sending direction, as far as that is possible without waiting.
    pub(super) fn end(&mut self) -> io::Result<()> {
        if let Self::Tls(tls) = self {
            tls.session.send_close_notify();
            tls.push()?;
        }
        self.stream().shutdown(Shutdown::Write)
    }

    /// The socket underneath.
    pub(super) fn stream(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(tls) => &tls.stream,
        }
    }
}

impl AsFd for Wire {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream().as_fd()
    }
}

impl TlsWire {
    fn new(stream: TcpStream, mut session: Connection) -> Self {
        session.set_buffer_limit(Some(UNSENT_BYTES));
        Self {
            stream,
            session,
            cipher: vec![0; CIPHER_BYTES],
            start: 0,
            end: 0,
            plaintext: 0,
            ended: false,
            failed: None,
        }
    }

    fn has_unread(&self) -> bool {
        self.plaintext > 0 || self.start < self.end
    }

    /// Fills `into` with the available data. The number of receives from the socket is bounded,
    /// because TLS records may be empty.
    fn receive(&mut self, into: &mut [u8]) -> io::Result<Received> {
        let mut filled = 0;
        let mut is_drained = false;
        let looks = 1 + into.len().div_ceil(CIPHER_BYTES);
        for _ in 0..looks {
            loop {
                filled += self.take_plaintext(&mut into[filled..])?;
                if filled == into.len() || self.start == self.end {
                    break;
                }
                match self.decrypt() {
                    Ok(()) => {}
                    // The next receive reports the error again, after the caller has taken the data
                    // before it.
                    Err(_) if filled > 0 => return Ok(Received::Bytes(filled)),
                    Err(error) => return Err(error),
                }
            }
            if filled == into.len() || self.ended || is_drained && filled > 0 {
                break;
            }
            match self.refill() {
                Ok(true) => is_drained = self.end < CIPHER_BYTES,
                Ok(false) => break,
                Err(_) if filled > 0 => break,
                Err(error) => return Err(error),
            }
        }
        if filled > 0 {
            return Ok(Received::Bytes(filled));
        }
        if let Some(error) = &self.failed {
            return Err(broken(error.clone()));
        }
        if self.ended && !self.has_unread() {
            return Ok(Received::End);
        }
        // A caller that spins never calls `await_ready`, so pending data is sent here.
        self.push()?;
        Ok(Received::Nothing)
    }

    fn take_plaintext(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let wanted = self.plaintext.min(into.len());
        let mut taken = 0;
        while taken < wanted {
            let count = self.session.reader().read(&mut into[taken..wanted])?;
            if count == 0 {
                break;
            }
            taken += count;
        }
        self.plaintext -= taken;
        Ok(taken)
    }

    /// Receives ciphertext if none is buffered. Returns false when the socket has nothing.
    fn refill(&mut self) -> io::Result<bool> {
        match socket::receive(&self.stream, &mut self.cipher)? {
            Received::Bytes(count) => {
                (self.start, self.end) = (0, count);
                Ok(true)
            }
            Received::Nothing => Ok(false),
            // A missing close_notify is accepted: every frame contains its length, so a truncated
            // one is always detected.
            Received::End => {
                self.ended = true;
                Ok(false)
            }
        }
    }

    /// Decrypts a part of the buffered ciphertext. Earlier plaintext must have been taken.
    fn decrypt(&mut self) -> io::Result<()> {
        let mut unread = &self.cipher[self.start..self.end];
        let before = unread.len();
        let taken = self.session.read_tls(&mut unread);
        self.start += before - unread.len();
        if taken? == 0 {
            self.start = self.end;
            self.ended = true;
            return Ok(());
        }
        match self.session.process_new_packets() {
            Ok(state) => {
                self.plaintext = state.plaintext_bytes_to_read();
                self.ended |= state.peer_has_closed();
                Ok(())
            }
            Err(error) => {
                // Sends the TLS alert with the reason, as far as the socket accepts it.
                let _ = self.push();
                self.failed = Some(error.clone());
                Err(broken(error))
            }
        }
    }

    /// Receives and decrypts once, for the handshake. Returns false when nothing had arrived.
    fn take_in(&mut self) -> io::Result<bool> {
        if self.start == self.end && !self.refill()? {
            return Ok(false);
        }
        self.decrypt()?;
        Ok(true)
    }

    fn send(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.push()?;
        let taken = self.session.writer().write_vectored(parts)?;
        self.push()?;
        Ok(taken)
    }

    /// Sends as much of the pending data as the socket accepts.
    fn push(&mut self) -> io::Result<()> {
        while self.session.wants_write() {
            match self.session.write_tls(&mut Socket(&self.stream)) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn await_ready(
        &mut self,
        interest: Interest,
        wake: Option<&Wake>,
        timeout: Option<Duration>,
    ) -> io::Result<bool> {
        let begun = Instant::now();
        loop {
            let is_unsent = self.session.wants_write();
            if interest.wants_input() && self.has_unread() || interest.wants_output() && !is_unsent {
                return Ok(true);
            }
            let asked = if is_unsent {
                interest.and_output()
            } else {
                interest
            };
            let left = timeout.map(|timeout| timeout.saturating_sub(begun.elapsed()));
            let ready = poll(&self.stream, asked, wake, left)?;
            if !ready.any() {
                return Ok(false);
            }
            if ready.output {
                self.push()?;
            }
            if ready.woken || ready.input || interest.wants_output() {
                return Ok(true);
            }
        }
    }
}

/// The socket as TLS writes to it.
struct Socket<'a>(&'a TcpStream);

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match socket::send(self.0, parts)? {
            0 => Err(io::ErrorKind::WouldBlock.into()),
            count => Ok(count),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Wraps the TLS error without loss, so that a client can tell a wrong certificate from other
/// errors.
fn broken(error: rustls::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
