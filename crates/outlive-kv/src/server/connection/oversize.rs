//! Reads past a request that is too large to keep.
//!
//! If the connection ended instead, a client that is still sending would see only a reset, and many
//! libraries would send the request again.

use bytes::{Buf, BytesMut};

use super::Reader;
use crate::error::SMALLER;
use crate::link::Note;
use crate::request::{MAX_WORDS, ProtocolError, length};
use crate::server::auth;

/// A greater length is taken for garbage. Redis accepts no longer request by default.
const MAX_LENGTH: usize = 1 << 30;

impl Reader {
    /// Removes the request that the framer has refused, and returns the error for it. `None` if it
    /// is malformed, or the connection ends first.
    pub(super) async fn pass_over(&mut self, error: &ProtocolError, buffer: &mut BytesMut) -> Option<String> {
        use ProtocolError::{ArrayLength, BulkLength, TooBig};
        if !matches!(error, ArrayLength | BulkLength | TooBig) || !auth::is_given(&self.shared, &self.peer) {
            return None;
        }
        self.note(vec![Note::Refuses]).await.ok()?;
        for _ in 0..self.take_length(b'*', buffer).await? {
            let mut left = self.take_length(b'$', buffer).await?;
            while buffer.len() < left + 2 {
                left -= buffer.split_to(left.min(buffer.len())).len();
                self.read_more(buffer).await?;
            }
            buffer.split_to(left + 2).ends_with(b"\r\n").then_some(())?;
        }
        *buffer = BytesMut::from(&buffer[..]);
        let limit = self.shared.member.max_request_bytes();
        let why = format!("TOOLARGE the request has more than {limit} bytes or {MAX_WORDS} words{SMALLER}");
        self.peer.transaction.refuse(Some(why.clone()));
        Some(why)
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
