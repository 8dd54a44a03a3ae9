//! `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`.
//!
//! Each command is checked when it is queued. If one is refused, `EXEC` is refused, too, and
//! nothing has changed.

use bytes::Bytes;

use super::answer::Answer;
use super::inquiries::is_inquiry;
use super::peer::{Face, Peer};
use super::shared::Shared;
use super::transaction::Transaction;
use crate::commands::{Args, Call, unknown};
use crate::error::CommandError;
use crate::reply::Reply;

/// Queues a command, or refuses it and the whole transaction. `is_local`: whether the connection
/// itself would answer the command outside of a transaction.
pub(super) fn queue(
    shared: &Shared,
    peer: &mut Peer,
    words: Args<'_>,
    is_local: bool,
) -> Result<Answer, CommandError> {
    if let Some(error) = shared.member.refusal() {
        // If this member is soon primary again, `EXEC` must not carry out the later commands alone.
        peer.transaction.refuse(None);
        return Ok(Answer::refusal(&peer.standing, error));
    }
    let command = match Call::resolve(words) {
        Ok(call) if call.command.is_ordinary() => Ok(Some(call.command)),
        Err(error) if !is_local => Err(error),
        _ if is_inquiry(words) => Ok(None),
        _ => Err(CommandError::NotInTransaction),
    };
    let command = command.inspect_err(|_| peer.transaction.refuse(None))?;
    let address = command.map(|it| it.address(peer.database, peer.resp3));
    if (peer.transaction).push(command.zip(address.as_deref()), words, peer.resp3) > shared.max_request_bytes
    {
        let limit_bytes = shared.member.max_request_bytes();
        let error = CommandError::TransactionTooLarge { limit_bytes };
        peer.transaction.refuse(Some(error.to_string()));
        return Err(error);
    }
    Ok(Answer::Now(Reply::Status("QUEUED")))
}

pub(super) fn multi(_: &Shared, peer: &mut Peer, _: Args<'_>) -> Result<Answer, CommandError> {
    if peer.face == Face::Sentinel {
        return Err(unknown(b"MULTI", &[]));
    }
    if peer.transaction.is_open() {
        return Err(CommandError::NestedMulti);
    }
    peer.transaction.open();
    Ok(Answer::Now(Reply::OK))
}

pub(super) fn exec(_: &Shared, peer: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    if !args.is_empty() {
        peer.transaction = Transaction::default();
        return Err(CommandError::ExecArity);
    }
    peer.transaction.finish().map(Answer::Exec)
}

pub(super) fn discard(_: &Shared, peer: &mut Peer, _: Args<'_>) -> Result<Answer, CommandError> {
    if !peer.transaction.is_open() {
        return Err(CommandError::NoMulti("DISCARD"));
    }
    peer.transaction = Transaction::default();
    Ok(Answer::Now(Reply::OK))
}

pub(super) fn watch(_: &Shared, peer: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    if peer.face == Face::Sentinel {
        return Err(unknown(b"WATCH", args));
    }
    if peer.transaction.is_open() {
        return Err(CommandError::WatchInMulti);
    }
    Ok(Answer::Watch(
        args.iter().map(|key| Bytes::copy_from_slice(key)).collect(),
    ))
}

pub(super) fn unwatch(_: &Shared, peer: &mut Peer, _: Args<'_>) -> Result<Answer, CommandError> {
    peer.transaction.unwatch();
    Ok(Answer::Now(Reply::OK))
}
