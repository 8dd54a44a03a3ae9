//! The `CLIENT` command: the subcommands that clients need to connect, and that operators need to
//! list, unblock and disconnect clients.

use std::collections::BTreeSet;

use super::answer::Answer;
use super::auth;
use super::clients::Filter;
use super::peer::Peer;
use super::shared::Shared;
use crate::commands::subcommand::{self, Subcommands};
use crate::commands::{Args, is_word};
use crate::error::CommandError;
use crate::number::integer;
use crate::reply::Reply;

const SUBCOMMANDS: Subcommands = &[
    ("id", 2, "ID"),
    ("getname", 2, "GETNAME"),
    ("setname", 3, "SETNAME <name>"),
    ("setinfo", 4, "SETINFO LIB-NAME|LIB-VER <value>"),
    ("list", -2, "LIST [TYPE <type> | ID <id> ...]"),
    ("info", 2, "INFO"),
    ("kill", -3, "KILL <address> | <filter> <value> ..."),
    ("unblock", -3, "UNBLOCK <id> [TIMEOUT|ERROR]"),
    ("reply", 3, "REPLY ON|OFF|SKIP"),
    ("no-evict", 3, "NO-EVICT ON|OFF"),
    ("no-touch", 3, "NO-TOUCH ON|OFF"),
    ("help", 2, "HELP"),
];

pub(super) fn client(shared: &Shared, peer: &mut Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    let (name, args) = (subcommand::find("CLIENT", SUBCOMMANDS, args)?, &args[1..]);
    let clients = &shared.clients;
    Ok(Answer::Now(match name {
        "id" => Reply::Int(peer.id.cast_signed()),
        "getname" => clients.name(peer.id).map_or(Reply::Nil, Reply::Bulk),
        "setname" => clients.set_name(peer.id, args[0]).map(|()| Reply::OK)?,
        "setinfo" => clients.set_info(peer.id, args[0], args[1]).map(|()| Reply::OK)?,
        "list" => list(shared, peer, args)?,
        "info" => list(shared, peer, &[b"id", peer.id.to_string().as_bytes()])?,
        // The sentinel's address admits every command without the password.
        "kill" | "unblock" if !auth::is_given(shared, peer) => return Err(CommandError::NoAuthentication),
        "kill" => return kill(shared, peer, args),
        "unblock" => unblock(shared, args)?,
        "reply" => {
            peer.muted = match &args[0].to_ascii_lowercase()[..] {
                b"on" => 0,
                b"off" => u64::MAX,
                b"skip" => peer.muted.max(2),
                _ => return Err(CommandError::Syntax),
            };
            Reply::OK
        }
        "no-evict" | "no-touch" => Reply::OK,
        _ => subcommand::help(SUBCOMMANDS),
    }))
}

fn list(shared: &Shared, peer: &Peer, args: Args<'_>) -> Result<Reply, CommandError> {
    peer.show();
    let describe = |filters: &[Filter<'_>]| shared.clients.describe(filters, &shared.local.waiters);
    Ok(Reply::bulk(match args {
        [] => describe(&[]),
        [word, name] if is_word(word, "TYPE") => describe(&[of_type(name)?]),
        [word, ids @ ..] if is_word(word, "ID") && !ids.is_empty() => {
            // Each client is listed once, which bounds the reply.
            let ids: Result<BTreeSet<_>, _> = ids.iter().map(|id| integer(id)).collect();
            let ids = ids.map_err(|_| CommandError::text("ERR Invalid client ID"))?;
            ids.iter()
                .map(|id| describe(&[Filter::Id(id.cast_unsigned())]))
                .collect()
        }
        _ => return Err(CommandError::Syntax),
    }))
}

fn kill(shared: &Shared, peer: &Peer, args: Args<'_>) -> Result<Answer, CommandError> {
    let filters = match args.as_chunks() {
        ([], [address]) => vec![Filter::Address(address)],
        (options, []) => kill_filters(options, peer.id)?,
        _ => return Err(CommandError::Syntax),
    };
    let killed = shared.clients.kill(&filters, peer.id, &shared.local.waiters);
    let reply = match args {
        [_] if killed.is_empty() => return Err(CommandError::text("ERR No such client")),
        [_] => Reply::OK,
        _ => Reply::count(killed.len()),
    };
    Ok(match killed.contains(&peer.id) {
        true => Answer::Close(reply),
        false => Answer::Now(reply),
    })
}

fn kill_filters<'a>(options: &[[&'a [u8]; 2]], caller: u64) -> Result<Vec<Filter<'a>>, CommandError> {
    let (mut filters, mut spares_caller) = (Vec::new(), true);
    for &[option, value] in options {
        match &option.to_ascii_lowercase()[..] {
            b"id" => match integer(value) {
                Ok(id @ 1..) => filters.push(Filter::Id(id.cast_unsigned())),
                _ => return Err(CommandError::text("ERR client-id should be greater than 0")),
            },
            b"type" => filters.push(of_type(value)?),
            b"addr" => filters.push(Filter::Address(value)),
            b"laddr" => filters.push(Filter::LocalAddress(value)),
            b"user" if value == auth::USER => {}
            b"user" => return Err(naming("ERR No such user", value)),
            b"skipme" if is_word(value, "YES") => spares_caller = true,
            b"skipme" if is_word(value, "NO") => spares_caller = false,
            _ => return Err(CommandError::Syntax),
        }
    }
    filters.extend(spares_caller.then_some(Filter::Except(caller)));
    Ok(filters)
}

fn of_type(name: &[u8]) -> Result<Filter<'static>, CommandError> {
    match &name.to_ascii_lowercase()[..] {
        b"normal" => Ok(Filter::IsSubscriber(false)),
        b"pubsub" => Ok(Filter::IsSubscriber(true)),
        b"master" | b"slave" | b"replica" => Ok(Filter::Replication),
        _ => Err(naming("ERR Unknown client type", name)),
    }
}

fn naming(text: &str, name: &[u8]) -> CommandError {
    CommandError::formatted(format!("{text} '{}'", String::from_utf8_lossy(name)))
}

fn unblock(shared: &Shared, args: Args<'_>) -> Result<Reply, CommandError> {
    let reply = match args {
        [_] => Reply::NilArray,
        [_, reason] if is_word(reason, "TIMEOUT") => Reply::NilArray,
        [_, reason] if is_word(reason, "ERROR") => {
            Reply::Error("UNBLOCKED client unblocked via CLIENT UNBLOCK".into())
        }
        [_, _] => {
            return Err(CommandError::text(
                "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR",
            ));
        }
        _ => return Err(CommandError::Syntax),
    };
    let client = integer(args[0])?.cast_unsigned();
    Ok(Reply::flag(shared.local.waiters.release(client, reply)))
}
