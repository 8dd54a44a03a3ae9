//! Reads past a request that is too large to keep.
//!
//! If the connection ended instead, a client that is still sending would see only a reset, and many
//! libraries would send the request again.
//!
//! A `DEL` is not refused if its keys fit once they are [packed](PackedKeys).

use bytes::{Buf, Bytes, BytesMut};

use super::Reader;
use crate::commands::{Command, Manner, PackedKeys};
use crate::error::SMALLER;
use crate::link::Note;
use crate::request::{MAX_REQUEST_BYTES, MAX_WORDS, ProtocolError, encode, length, words};
use crate::server::auth;

/// A greater length is taken for garbage. Redis accepts no longer request by default.
const MAX_LENGTH: usize = 1 << 30;
/// Longest word that is kept for packing. A request of this size is never packed.
const SHORT_BYTES: usize = 64 << 10;

/// What is known of a long request after some of its words.
enum Packing {
    Unnamed,
    Deletion(PackedKeys),
    Impossible,
}

impl Packing {
    fn push(&mut self, word: &[u8]) {
        let deletes = |command: &Command| matches!(command.manner, Manner::Deletes);
        match self {
            Self::Unnamed if Command::find(word).is_some_and(deletes) => {
                *self = Self::Deletion(PackedKeys::default());
            }
            Self::Deletion(keys) if keys.bound_bytes() < MAX_REQUEST_BYTES => keys.push(word),
            _ => *self = Self::Impossible,
        }
    }

    fn into_request(self, limit_bytes: usize) -> Option<Bytes> {
        match self {
            Self::Deletion(keys) if keys.bound_bytes() <= limit_bytes => Some(encode(&keys.words())),
            _ => None,
        }
    }
}

impl Reader {
    /// Packs a deletion that the framer has accepted, if it is too long for this pair's journal.
    pub(super) fn fitted(&self, request: Bytes) -> Bytes {
        if request.len() <= SHORT_BYTES || request.len() <= self.shared.member.max_request_bytes() {
            return request;
        }
        let mut packing = Packing::Unnamed;
        words(&request)
            .iter()
            .flatten()
            .for_each(|word| packing.push(word));
        packing
            .into_request(self.shared.member.max_request_bytes())
            .unwrap_or(request)
    }

    /// Removes the request that the framer has refused, and returns its packed form or else the
    /// error for it. `None` if it is malformed, or the connection ends first.
    pub(super) async fn pass_over(
        &mut self,
        error: &ProtocolError,
        buffer: &mut BytesMut,
    ) -> Option<Result<Bytes, String>> {
        use ProtocolError::{ArrayLength, BulkLength, TooBig};
        if !matches!(error, ArrayLength | BulkLength | TooBig) || !auth::is_given(&self.shared, &self.peer) {
            return None;
        }
        self.note(vec![Note::Overlong]).await.ok()?;
        let mut packing = Packing::Unnamed;
        for _ in 0..self.take_length(b'*', buffer).await? {
            let mut left = self.take_length(b'$', buffer).await?;
            if left > SHORT_BYTES {
                packing = Packing::Impossible;
            }
            while buffer.len() < left + 2 {
                if matches!(packing, Packing::Impossible) {
                    left -= buffer.split_to(left.min(buffer.len())).len();
                }
                self.read_more(buffer).await?;
            }
            packing.push(buffer.split_to(left + 2).strip_suffix(b"\r\n")?);
        }
        *buffer = BytesMut::from(&buffer[..]);
        let limit = self.shared.member.max_request_bytes();
        if let Some(request) = packing.into_request(limit) {
            return Some(Ok(request));
        }
        let why = format!("TOOLARGE the request has more than {limit} bytes or {MAX_WORDS} words{SMALLER}");
        self.peer.transaction.refuse(Some(why.clone()));
        Some(Err(why))
    }

    async fn take_length(&mut self, sign: u8, buffer: &mut BytesMut) -> Option<usize> {
        loop {
            let errors = (ProtocolError::BulkLength, ProtocolError::BulkLengthTooBig);
            if let Some(&first) = buffer.first()
                && let Some((number, end)) = length(buffer, 0, errors).ok()?
            {
                buffer.advance(end);
                return (number.try_into().ok()).filter(|number| first == sign && *number <= MAX_LENGTH);
            }
            self.read_more(buffer).await?;
        }
    }

    async fn read_more(&mut self, buffer: &mut BytesMut) -> Option<()> {
        (!self.is_leaving && !self.is_stream_complete()).then_some(())?;
        self.await_more(buffer).await;
        (!self.is_leaving).then_some(())
    }
}
