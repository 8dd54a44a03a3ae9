//! `SUBSCRIBE`, `PSUBSCRIBE`, `SSUBSCRIBE` and their opposites.
//!
//! Any client may subscribe to a sentinel's [`events`] at any member. Other channels need the
//! password and the primary.

use std::sync::Arc;

use bytes::Bytes;
use outlive_pair::Request;

use super::answer::Answer;
use super::peer::{Face, Peer};
use super::subscriptions::{Subscriptions, weight};
use super::{Shared, auth, events};
use crate::channels::{Kind, TICK};
use crate::commands::{Args, unknown};
use crate::error::CommandError;
use crate::reply::Reply;
use crate::request::encode;

/// Most memory for the subscriptions of one connection: enough for 400,000 usual names.
const MAX_SUBSCRIBED_BYTES: usize = 256 << 20;
/// Most subscriptions of a client that sees only events. A sentinel has about fifty.
const MAX_SUBSCRIPTIONS: usize = 100;
/// Longest name for such a client. It stays in memory, although the client has no password.
const MAX_NAME_BYTES: usize = 256;

pub(super) fn subscribe(shared: &Shared, peer: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    add(shared, peer, args, Kind::Channel, "subscribe")
}

pub(super) fn psubscribe(shared: &Shared, peer: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    add(shared, peer, args, Kind::Pattern, "psubscribe")
}

pub(super) fn ssubscribe(shared: &Shared, peer: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    if peer.face == Face::Sentinel {
        return Err(unknown(b"SSUBSCRIBE", args));
    }
    add(shared, peer, args, Kind::Shard, "ssubscribe")
}

pub(super) fn sunsubscribe(_: &Shared, peer: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    Ok(remove(peer, args, Kind::Shard, "sunsubscribe"))
}

pub(super) fn unsubscribe(_: &Shared, peer: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    Ok(remove(peer, args, Kind::Channel, "unsubscribe"))
}

pub(super) fn punsubscribe(_: &Shared, peer: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    Ok(remove(peer, args, Kind::Pattern, "punsubscribe"))
}

fn add(
    shared: &Shared,
    peer: &mut Peer,
    names: Args<'_>,
    kind: Kind,
    command: &str,
) -> Result<Answer, CommandError> {
    let sees_data = peer.face == Face::Member && auth::is_given(shared, peer);
    let may_be_events = kind != Kind::Shard && names.iter().all(|name| events::may_be_event(name));
    if peer.face == Face::Member && !may_be_events {
        if !sees_data {
            return Err(CommandError::NoAuthentication);
        }
        if let Some(error) = shared.member.refusal() {
            return Ok(Answer::refusal(&peer.standing, error));
        }
    }
    if !sees_data && names.iter().any(|name| name.len() > MAX_NAME_BYTES) {
        return Err(CommandError::SubscriptionName);
    }
    let bytes = peer.subscriptions.as_ref().map_or(0, Subscriptions::bytes);
    if bytes + names.iter().map(|name| weight(name)).sum::<usize>() > MAX_SUBSCRIBED_BYTES
        || !sees_data && peer.subscribed().iter().sum::<usize>() + names.len() > MAX_SUBSCRIPTIONS
    {
        return Err(CommandError::TooManySubscriptions);
    }
    let confirm = |name: &&[u8]| {
        let open = || Subscriptions::new(shared, peer.id, peer.handle.kill.clone(), peer.is_proxied);
        peer.subscriptions
            .get_or_insert_with(open)
            .add(kind, name, sees_data, peer.is_renewing);
        confirmation(command, kind, Reply::bulk(name), peer)
    };
    Ok(Answer::Messages(names.iter().map(confirm).collect()))
}

/// Ends these subscriptions, or all of the kind if none is named.
fn remove(peer: &mut Peer, names: Args<'_>, kind: Kind, command: &str) -> Answer {
    let names: Vec<Bytes> = match (names, &peer.subscriptions) {
        ([], Some(subscriptions)) => subscriptions.of(kind).iter().cloned().collect(),
        _ => names.iter().map(|name| Bytes::copy_from_slice(name)).collect(),
    };
    if names.is_empty() {
        return Answer::Messages(vec![confirmation(command, kind, Reply::Nil, peer)]);
    }
    let confirm = |name: Bytes| {
        peer.subscriptions.take_if(|subscriptions| {
            subscriptions.remove(kind, &name);
            subscriptions.bytes() == 0
        });
        confirmation(command, kind, Reply::Bulk(name), peer)
    };
    Answer::Messages(names.into_iter().map(confirm).collect())
}

fn confirmation(command: &str, kind: Kind, name: Reply, peer: &Peer) -> Reply {
    let [channels, patterns, shards] = peer.subscribed();
    let left = if kind == Kind::Shard {
        shards
    } else {
        channels + patterns
    };
    Reply::Array(vec![Reply::bulk(command), name, Reply::count(left)])
}

/// In RESP2, a connection with subscriptions can do little else, because its replies could not be
/// told from messages.
pub(super) fn admits(peer: &Peer, command: &[u8]) -> Result<(), CommandError> {
    const OPEN: [&[u8]; 9] = [
        b"ssubscribe",
        b"sunsubscribe",
        b"subscribe",
        b"psubscribe",
        b"unsubscribe",
        b"punsubscribe",
        b"ping",
        b"quit",
        b"reset",
    ];
    if peer.resp3
        || peer.subscriptions.is_none()
        || OPEN.iter().any(|open| command.eq_ignore_ascii_case(open))
    {
        return Ok(());
    }
    let command = String::from_utf8_lossy(command).to_lowercase();
    Err(CommandError::Subscribed(command))
}

/// Gives the subscribers of proxies a cursor that the backup knows. If that fails, a takeover ends
/// their connections.
pub(super) async fn tick(shared: &Shared) {
    drop(shared.member.call(Request::plain(encode(&[TICK]))).await);
}

pub(super) async fn tick_after_snapshots(shared: Arc<Shared>) {
    loop {
        shared.local.channels.await_tick().await;
        tick(&shared).await;
    }
}
