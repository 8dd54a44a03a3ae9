//! `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`.
//!
//! Each command is checked when it is queued. If one is refused, `EXEC` is refused, too, and
//! nothing has changed.

use bytes::Bytes;

use super::answer::Answer;
use super::peer::{Face, Peer};
use super::resp3::Shape;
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
        peer.transaction.refuse();
        return Ok(Answer::refusal(&peer.standing, error));
    }
    let queued = match Call::resolve(words) {
        Ok(call) if call.command.is_ordinary() => {
            let mut all = call.command.address(peer.database, peer.resp3);
            // A part of the request would keep the whole read buffer in memory.
            all.extend(words.iter().map(|word| Bytes::copy_from_slice(word)));
            peer.transaction
                .push(all, Shape::of(words), shared.max_request_bytes)
        }
        Err(error) if !is_local => Err(error),
        _ => Err(CommandError::NotInTransaction),
    };
    match queued {
        Ok(()) => Ok(Answer::Now(Reply::Status("QUEUED"))),
        Err(error) => {
            peer.transaction.refuse();
            Err(error)
        }
    }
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
    Ok(match peer.transaction.finish()? {
        Some(exec) => Answer::Exec(exec),
        None => Answer::Now(Reply::NilArray),
    })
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
