//! The commands in a transaction that ask about the member, and not about the data.
//!
//! The connection answers them just before the transaction runs. Their replies then get their
//! places among the others, so the journal never has them.

use bytes::Bytes;

use super::answer::Answer;
use super::peer::Peer;
use super::shared::Shared;
use super::{info, local};
use crate::commands::{Args, is_word};
use crate::error::CommandError;
use crate::limits::MAX_REPLY_BYTES;
use crate::reply::{Head, Reply, length};
use crate::request::words;

pub(super) struct Inquiry {
    /// The number of commands before it in the transaction.
    pub(super) place: usize,
    pub(super) request: Bytes,
}

/// Replies with their places, in order.
pub(super) type Inserts = Vec<(usize, Reply)>;

pub(super) fn is_inquiry(words: Args<'_>) -> bool {
    let is = |at: usize, word| words.get(at).is_some_and(|it| is_word(it, word));
    is(0, "info")
        || is(0, "role") && words.len() == 1
        || is(0, "config") && is(1, "get")
        || is(0, "client") && is(1, "list")
}

pub(super) async fn answer(shared: &Shared, peer: &mut Peer, inquiries: Vec<Inquiry>) -> Inserts {
    let (mut inserts, mut bytes) = (Vec::new(), 0);
    for Inquiry { place, request } in inquiries {
        let words = words(&request).expect("the connection has encoded it");
        let command = local::find(words[0]).expect("an inquiry is a local command");
        let reply = match (bytes < MAX_REPLY_BYTES).then(|| command.answer(shared, peer, &words)) {
            Some(Ok(Answer::Now(reply))) => reply,
            Some(Ok(Answer::Info(sections))) => info::reply(shared, peer.face, &sections).await,
            Some(Ok(_)) => CommandError::NotInTransaction.into(),
            Some(Err(error)) => error.into(),
            None => CommandError::ReplyTooLarge.into(),
        };
        bytes += reply.size();
        inserts.push((place, reply));
    }
    inserts
}

/// Completes the reply to `EXEC`. `None` unless the transaction has run.
pub(super) fn insert(inserts: &Inserts, reply: &[u8]) -> Option<Vec<u8>> {
    let head = Head::of(reply).filter(|head| head.sign == b'*')?;
    let count = usize::try_from(head.number?).ok()? + inserts.len();
    let (mut whole, mut rest, mut placed) = (Vec::new(), &reply[head.bytes..], 0);
    length(&mut whole, b'*', count);
    for (place, inserted) in inserts {
        let before = rest.split_off(..bytes_of(rest, place - placed)?)?;
        whole.extend_from_slice(before);
        inserted.write(&mut whole);
        placed = place + 1;
    }
    whole.extend_from_slice(rest);
    Some(whole)
}

/// The length of so many values.
fn bytes_of(encoded: &[u8], mut values: usize) -> Option<usize> {
    let mut end = 0;
    while values > 0 {
        let head = Head::of(encoded.get(end..)?)?;
        let (text_bytes, inner) = head.rest()?;
        (end, values) = (end + head.bytes + text_bytes, values - 1 + inner);
    }
    Some(end)
}
