//! Redeeming another ticket on an admitted connection. A backup that takes a region over then
//! writes on the connection that it has read over, and need not open a new one.
//!
//! Both sides prove that they know the new ticket's secret, each with one message. They use the
//! nonces of the connection's own handshake.

use std::sync::Arc;

use super::connection::TcpConnection;
use super::handshake::messages::{HelloError, REPLY_HEAD_BYTES, Reply, ReplyHead, sealed_parts};
use crate::proof::{Handshake, Proof, Transcript};
use crate::{Admission, Admitted, Refusal, TicketId};

/// The target's side.
pub(super) struct Redeemer<'a> {
    pub(super) admission: &'a dyn Admission,
    pub(super) connection: &'a Arc<TcpConnection>,
    pub(super) handshake: Handshake,
    pub(super) max_op_bytes: u32,
}

impl Redeemer<'_> {
    /// Redeems the ticket. Returns the access that it grants, and the answer: a sealed welcome.
    pub(super) fn redeem(&self, id: TicketId, proof: &Proof) -> Result<(Admitted, Vec<u8>), Refusal> {
        let ticket = self.admission.challenge(id, self.connection.as_ref())?;
        let transcript = self.handshake.about(&ticket);
        if !transcript.accepts_client(proof) {
            self.admission.failed(id, self.connection.as_ref());
            return Err(Refusal::Ticket);
        }
        let admitted = self.admission.admit(&ticket, Arc::clone(self.connection) as _)?;
        let welcome = Reply::Welcome {
            session: admitted.session.clone(),
            max_op_bytes: self.max_op_bytes,
        };
        let answer = welcome.encode_sealed(|parts| transcript.reply_proof(parts));
        Ok((admitted, answer))
    }
}

/// The target's answer, or `None` if its seal is wrong.
pub(super) fn open_answer(answer: &[u8], transcript: &Transcript<'_>) -> Result<Option<Reply>, HelloError> {
    let (head, body) = answer
        .split_first_chunk::<REPLY_HEAD_BYTES>()
        .ok_or(HelloError::Field)?;
    let reply = ReplyHead::decode(head)?.ok_or(HelloError::Field)?;
    let body = body.get(..reply.body_len).ok_or(HelloError::Field)?;
    let (parts, proof) = sealed_parts(head, body);
    if !transcript.accepts_reply(parts, &proof) {
        return Ok(None);
    }
    reply.with_body(body).map(Some)
}
