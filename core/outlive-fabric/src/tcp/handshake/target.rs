//! The target's side of the handshake.

use std::io::{self, IoSlice};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ring::rand::{SecureRandom, SystemRandom};
use rustls::ServerConnection;

use super::TOO_SLOW;
use super::messages::{Challenge, HELLO_BYTES, Hello, HelloError, RESPONSE_BYTES, Reply, Response, VERSION};
use crate::proof::{ChannelBinding, Handshake, Nonce, Proof, Transcript, UNBOUND};
use crate::tcp::connection::TcpConnection;
use crate::tcp::socket::{self, Received};
use crate::tcp::tls::{Encryption, HANDSHAKE_BYTE, TlsPolicy};
use crate::tcp::wire::Wire;
use crate::wait::{self, Interest};
use crate::{Admission, Connection, Refusal, Ticket};

/// How long a refused or stopped connection stays open so that its initiator can read the reason.
/// Closing with unread bytes in the queue would reset the connection.
const LINGER: Duration = Duration::from_millis(200);

/// Why a handshake failed.
pub(in crate::tcp) enum Unproven {
    /// The provider refused. The reason is sent.
    Refused(Refusal),
    /// The admission refused, so it need not be notified. The reason is sent.
    Denied(Refusal),
    /// The other side closed the connection, or the target is stopping.
    Gone,
}

impl From<io::Error> for Unproven {
    fn from(error: io::Error) -> Self {
        let inner = error
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<rustls::Error>());
        match inner {
            // A TLS error of the other side, not a closed connection.
            Some(problem) => Self::Refused(Refusal::Protocol(format!("TLS: {problem}"))),
            None => Self::Gone,
        }
    }
}

/// One handshake on the target's side. One deadline covers all of it, however slowly bytes arrive.
pub(in crate::tcp) struct Responder<'a> {
    pub(in crate::tcp) wire: Wire,
    binding: ChannelBinding,
    pub(in crate::tcp) connection: &'a Arc<TcpConnection>,
    admission: &'a dyn Admission,
    deadline: Instant,
}

/// A connection whose initiator has received the target's proof and must now send its own. From
/// here on every refusal is sealed, so that an attacker cannot forge one.
pub(in crate::tcp) struct Challenged {
    pub(in crate::tcp) ticket: Ticket,
    client_nonce: Nonce,
    unit_nonce: Nonce,
}

impl<'a> Responder<'a> {
    /// Begins a handshake. It is encrypted if the initiator begins with TLS and `encryption` allows
    /// it. If the result is an error, the returned responder can only refuse.
    pub(in crate::tcp) fn open(
        stream: TcpStream,
        connection: &'a Arc<TcpConnection>,
        admission: &'a dyn Admission,
        encryption: Option<&Encryption>,
        deadline: Instant,
    ) -> (Self, Result<(), Unproven>) {
        let session = first_bytes(&stream, connection, encryption, deadline);
        let (wire, outcome) = match session {
            Ok(Some(session)) => (Wire::server(stream, *session), Ok(())),
            Ok(None) => (Wire::Plain(stream), Ok(())),
            Err(unproven) => (Wire::Plain(stream), Err(unproven)),
        };
        let mut responder = Self {
            wire,
            binding: UNBOUND,
            connection,
            admission,
            deadline,
        };
        let outcome = outcome.and_then(|()| responder.encrypt());
        (responder, outcome)
    }

    fn encrypt(&mut self) -> Result<(), Unproven> {
        let (connection, deadline) = (self.connection, self.deadline);
        self.wire
            .handshake(|wire, interest| await_ready(wire, connection, interest, deadline))?;
        self.binding = self.wire.binding()?;
        Ok(())
    }

    /// Receives the hello and answers it with a challenge.
    pub(in crate::tcp) fn challenge(&mut self) -> Result<Challenged, Unproven> {
        let hello = self.receive::<_, HELLO_BYTES>(Hello::decode)?;
        let ticket = self.admission.challenge(hello.ticket, self.connection.as_ref());
        let mut challenged = Challenged {
            ticket: ticket.map_err(Unproven::Denied)?,
            client_nonce: hello.nonce,
            unit_nonce: Nonce::default(),
        };
        SystemRandom::new()
            .fill(&mut challenged.unit_nonce)
            .map_err(|_| Unproven::Refused(Refusal::Media("the system has no randomness".to_owned())))?;
        let challenge = Challenge {
            nonce: challenged.unit_nonce,
            connection: self.connection.id(),
            incarnation: challenged.ticket.terms.incarnation,
            proof: self.transcript(&challenged).unit_proof(),
        };
        self.send(&Reply::Challenge(challenge).encode())?;
        Ok(challenged)
    }

    /// Receives the initiator's proof. Returns whether the initiator wants keepalives.
    pub(in crate::tcp) fn await_proof(&mut self, challenged: &Challenged) -> Result<bool, Unproven> {
        let response = self.receive::<_, RESPONSE_BYTES>(Response::decode)?;
        if self.transcript(challenged).accepts_client(&response.proof) {
            return Ok(response.wants_keepalives);
        }
        self.admission
            .failed(challenged.ticket.id, self.connection.as_ref());
        Err(Unproven::Denied(Refusal::Ticket))
    }

    /// Sends the last message of a handshake that has reached the challenge.
    pub(in crate::tcp) fn conclude(
        &mut self,
        challenged: &Challenged,
        reply: &Reply,
        caches: bool,
    ) -> Result<(), Unproven> {
        let transcript = self.transcript(challenged);
        self.send(&reply.seal(caches, |parts| transcript.reply_proof(parts)))
    }

    /// The proof that the adapter of this connection will send.
    pub(in crate::tcp) fn adapter_proof(&self, challenged: &Challenged) -> Proof {
        self.transcript(challenged).adapter_proof()
    }

    /// Refuses before the challenge.
    pub(in crate::tcp) fn refuse(&mut self, refusal: Refusal) -> Result<(), Unproven> {
        self.send(&Reply::Refused(refusal).encode())
    }

    fn transcript<'c>(&self, challenged: &'c Challenged) -> Transcript<'c> {
        self.handshake(challenged).about(&challenged.ticket)
    }

    /// The values that both sides keep from the handshake.
    pub(in crate::tcp) fn handshake(&self, challenged: &Challenged) -> Handshake {
        Handshake {
            version: VERSION,
            client_nonce: challenged.client_nonce,
            unit_nonce: challenged.unit_nonce,
            connection: self.connection.id(),
            binding: self.binding,
        }
    }

    /// Receives one message of at most `N` bytes, and no byte after it.
    fn receive<T, const N: usize>(
        &mut self,
        decode: impl Fn(&[u8]) -> Result<Option<T>, HelloError>,
    ) -> Result<T, Unproven> {
        let mut bytes = [0; N];
        let mut len = 0;
        loop {
            match decode(&bytes[..len]) {
                Ok(Some(message)) => return Ok(message),
                Ok(None) => {}
                Err(error) => return Err(Unproven::Refused(Refusal::Protocol(error.to_string()))),
            }
            match self.wire.receive(&mut bytes[len..]) {
                Ok(Received::Bytes(count)) => len += count,
                Ok(Received::End) | Err(_) => return Err(Unproven::Gone),
                Ok(Received::Nothing) => self.await_ready(Interest::Input)?,
            }
        }
    }

    fn send(&mut self, bytes: &[u8]) -> Result<(), Unproven> {
        let mut left = bytes;
        while !left.is_empty() {
            match self.wire.send(&[IoSlice::new(left)]) {
                Ok(0) => self.await_ready(Interest::Output)?,
                Ok(count) => left = &left[count..],
                Err(_) => return Err(Unproven::Gone),
            }
        }
        Ok(())
    }

    fn await_ready(&mut self, interest: Interest) -> Result<(), Unproven> {
        await_ready(&mut self.wire, self.connection, interest, self.deadline)
    }
}

/// Reads the first byte of the initiator without consuming it, and decides whether to use TLS.
fn first_bytes(
    stream: &TcpStream,
    connection: &TcpConnection,
    encryption: Option<&Encryption>,
    deadline: Instant,
) -> Result<Option<Box<ServerConnection>>, Unproven> {
    let Some(Encryption { policy, certificate }) = encryption else {
        return Ok(None);
    };
    if *policy == TlsPolicy::Off {
        return Ok(None);
    }
    let first = loop {
        match socket::peek(stream)? {
            Some(first) => break first,
            None => {
                let left = deadline.saturating_duration_since(Instant::now());
                let ready = wait::await_ready(stream, Interest::Input, Some(connection.wake()), Some(left));
                check_time(connection, ready, left)?;
            }
        }
    };
    match (first, policy) {
        (HANDSHAKE_BYTE, _) => {
            let session = certificate.accept().map_err(|_| Unproven::Gone)?;
            Ok(Some(Box::new(session)))
        }
        (_, TlsPolicy::Require) => Err(Unproven::Refused(Refusal::Unencrypted)),
        _ => Ok(None),
    }
}

fn await_ready(
    wire: &mut Wire,
    connection: &TcpConnection,
    interest: Interest,
    deadline: Instant,
) -> Result<(), Unproven> {
    let left = deadline.saturating_duration_since(Instant::now());
    let ready = wire.await_ready(interest, Some(connection.wake()), Some(left));
    check_time(connection, ready, left)
}

fn check_time(connection: &TcpConnection, ready: io::Result<bool>, left: Duration) -> Result<(), Unproven> {
    if connection.is_stopping() {
        return Err(Unproven::Gone);
    }
    // The deadline also applies while single bytes keep arriving.
    if ready? && !left.is_zero() {
        return Ok(());
    }
    Err(Unproven::Refused(Refusal::Protocol(TOO_SLOW.into())))
}

/// Closes the sending direction and discards incoming data for a bounded time, so that the other
/// side can read the last message. Ends early if `stopped_by` is told to stop.
pub(in crate::tcp) fn linger(wire: &mut Wire, stopped_by: Option<&TcpConnection>) {
    let deadline = Instant::now() + LINGER;
    if wire.end().is_err() {
        return;
    }
    let stream = wire.stream();
    let mut dropped = vec![0; 64 << 10];
    while let Some(left) = deadline.checked_duration_since(Instant::now()) {
        match socket::receive(stream, &mut dropped) {
            Ok(Received::Bytes(_)) => {}
            Ok(Received::End) | Err(_) => return,
            Ok(Received::Nothing) => {
                let wake = stopped_by.map(TcpConnection::wake);
                let ready = wait::await_ready(stream, Interest::Input, wake, Some(left));
                if !matches!(ready, Ok(true)) || stopped_by.is_some_and(TcpConnection::is_stopping) {
                    return;
                }
            }
        }
    }
}
