//! The initiator's side of the handshake.

use std::io::{self, IoSlice};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use ring::rand::{SecureRandom, SystemRandom};

use super::TOO_SLOW;
use super::messages::{
    Challenge, Hello, HelloError, REPLY_HEAD_BYTES, Reply, ReplyHead, Response, VERSION, caches, sealed_parts,
};
use crate::lookup::Lookup;
use crate::proof::{ChannelBinding, Handshake, Nonce, Proof, Transcript, UNBOUND};
use crate::tcp::ConnectOptions;
use crate::tcp::socket::{self, Received};
use crate::tcp::wire::Wire;
use crate::wait::Interest;
use crate::{FabricError, Refusal, SessionInfo, Ticket};

/// An admitted connection.
pub(in crate::tcp) struct Established {
    pub(in crate::tcp) wire: Wire,
    pub(in crate::tcp) session: SessionInfo,
    pub(in crate::tcp) max_op_bytes: u32,
    pub(in crate::tcp) caches: bool,
    /// The values that both sides keep from the handshake.
    pub(in crate::tcp) handshake: Handshake,
    /// The proof with which this connection's adapter is admitted.
    pub(in crate::tcp) adapter_proof: Proof,
}

/// Connects. The target must prove that it knows the ticket's secret before this side proves it to
/// the target.
pub(in crate::tcp) fn connect(
    address: &str,
    ticket: &Ticket,
    options: &ConnectOptions,
) -> Result<Established, FabricError> {
    let failed = |source| failed(address, source);
    let candidates = Lookup::begin(address).wait().map_err(failed)?;
    let deadline = Instant::now() + options.connect_timeout;
    let stream = reach(&candidates, deadline).map_err(failed)?;
    socket::prepare(&stream).map_err(failed)?;
    let wire = match &options.tls {
        None => Wire::Plain(stream),
        Some(pinned) => {
            let session = pinned
                .connect()
                .map_err(|error| failed(io::Error::other(error)))?;
            Wire::client(stream, session)
        }
    };
    let mut nonce = Nonce::default();
    SystemRandom::new()
        .fill(&mut nonce)
        .map_err(|_| failed(io::Error::other("the system has no randomness")))?;
    let mut attempt = Attempt {
        address,
        wire,
        deadline,
        ticket,
        nonce,
        binding: UNBOUND,
        caches: false,
    };
    attempt.encrypt()?;
    let challenge = attempt.challenge()?;
    let handshake = attempt.handshake(&challenge);
    let transcript = handshake.about(ticket);
    if challenge.incarnation != ticket.terms.incarnation || !transcript.accepts_unit(&challenge.proof) {
        return Err(impostor(address));
    }
    let (proof, adapter_proof) = (transcript.client_proof(), transcript.adapter_proof());
    let response = Response {
        proof,
        wants_keepalives: true,
    }
    .encode();
    match attempt.exchange(&response, Some(&transcript))? {
        Reply::Welcome {
            session,
            max_op_bytes,
        } => Ok(Established {
            session,
            max_op_bytes,
            caches: attempt.caches,
            handshake,
            adapter_proof,
            wire: attempt.wire,
        }),
        Reply::Refused(refusal) => Err(refused(address, refusal)),
        Reply::Challenge(_) => Err(broken(HelloError::OutOfTurn)),
    }
}

/// One handshake on the initiator's side.
struct Attempt<'a> {
    address: &'a str,
    wire: Wire,
    deadline: Instant,
    ticket: &'a Ticket,
    nonce: Nonce,
    binding: ChannelBinding,
    /// Whether the target has said in its last message that it caches.
    caches: bool,
}

impl Attempt<'_> {
    /// Performs the TLS handshake, if the connection is encrypted.
    fn encrypt(&mut self) -> Result<(), FabricError> {
        let deadline = self.deadline;
        let done = self
            .wire
            .handshake(|wire, interest| await_ready(wire, interest, deadline));
        done.and_then(|()| self.wire.binding())
            .map(|binding| self.binding = binding)
            .map_err(
                |error| match error.get_ref().and_then(|inner| inner.downcast_ref()) {
                    Some(rustls::Error::InvalidCertificate(_)) => impostor(self.address),
                    _ => failed(self.address, error),
                },
            )
    }

    fn challenge(&mut self) -> Result<Challenge, FabricError> {
        let hello = Hello {
            ticket: self.ticket.id,
            nonce: self.nonce,
        };
        match self.exchange(&hello.encode(), None)? {
            Reply::Challenge(challenge) => Ok(challenge),
            Reply::Refused(refusal) if may_come_first(&refusal) => Err(refused(self.address, refusal)),
            Reply::Refused(_) => Err(impostor(self.address)),
            Reply::Welcome { .. } => Err(broken(HelloError::OutOfTurn)),
        }
    }

    fn handshake(&self, challenge: &Challenge) -> Handshake {
        Handshake {
            version: VERSION,
            client_nonce: self.nonce,
            unit_nonce: challenge.nonce,
            connection: challenge.connection,
            binding: self.binding,
        }
    }

    /// Sends one message and receives the target's reply. With a transcript, the reply must be
    /// sealed.
    fn exchange(&mut self, message: &[u8], sealed: Option<&Transcript<'_>>) -> Result<Reply, FabricError> {
        let (address, deadline) = (self.address, self.deadline);
        // A message this short fits into any socket's buffer. If the target has already refused, it
        // may not accept the message.
        let said = self.wire.send(&[IoSlice::new(message)]);
        let mut bytes = [0; REPLY_HEAD_BYTES];
        let received = receive_exactly(&mut self.wire, &mut bytes, deadline);
        received.map_err(|error| failed(address, said.err().unwrap_or(error)))?;
        let head = ReplyHead::decode(&bytes).map_err(broken)?;
        let head = head.ok_or_else(|| broken(HelloError::Field))?;
        self.caches = caches(&bytes);
        let mut body = vec![0; head.body_len];
        receive_exactly(&mut self.wire, &mut body, deadline).map_err(|error| failed(address, error))?;
        if let Some(transcript) = sealed {
            let (parts, proof) = sealed_parts(&bytes, &body);
            if !transcript.accepts_reply(parts, &proof) {
                return Err(impostor(address));
            }
        }
        head.with_body(&body).map_err(broken)
    }
}

/// Whether a refusal is acceptable before the target has proven its identity. A refusal for a
/// reason that a target can know only after the ticket was used (a fence, a failed medium) must be
/// sealed, because the initiator would act on it. An unsealed one comes from an impostor.
fn may_come_first(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::Ticket
            | Refusal::Limit { .. }
            | Refusal::ShuttingDown
            | Refusal::Protocol(_)
            | Refusal::Unencrypted
    )
}

/// A refusal is final. But a process that was paused in its handshake can try again.
fn refused(address: &str, refusal: Refusal) -> FabricError {
    match refusal {
        Refusal::Protocol(why) if why == TOO_SLOW => {
            failed(address, io::Error::new(io::ErrorKind::TimedOut, why))
        }
        refusal => FabricError::Refused(refusal),
    }
}

fn broken(error: HelloError) -> FabricError {
    FabricError::Protocol(error.to_string())
}

fn impostor(address: &str) -> FabricError {
    FabricError::Impostor {
        address: address.to_owned(),
    }
}

fn failed(address: &str, source: io::Error) -> FabricError {
    FabricError::Connect {
        address: address.to_owned(),
        source,
    }
}

fn reach(candidates: &[SocketAddr], deadline: Instant) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for candidate in candidates {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        match TcpStream::connect_timeout(candidate, left) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn receive_exactly(wire: &mut Wire, into: &mut [u8], deadline: Instant) -> io::Result<()> {
    let mut filled = 0;
    while filled < into.len() {
        match wire.receive(&mut into[filled..])? {
            Received::Bytes(count) => filled += count,
            Received::End => return Err(io::ErrorKind::UnexpectedEof.into()),
            Received::Nothing => await_ready(wire, Interest::Input, deadline)?,
        }
    }
    Ok(())
}

fn await_ready(wire: &mut Wire, interest: Interest, deadline: Instant) -> io::Result<()> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() || !wire.await_ready(interest, None, Some(left))? {
        return Err(io::ErrorKind::TimedOut.into());
    }
    Ok(())
}
