//! The `COMMAND` command, which lists the available commands.

use crate::commands::{Args, Command, Handler, subcommand};
use crate::error::CommandError;
use crate::memory;
use crate::reply::{Reply, Room};

/// Names and arities of the commands that a connection answers itself.
type Local<'a> = &'a [(&'static str, i8)];

pub(super) fn command(args: Args<'_>, local: Local<'_>) -> Result<Reply, CommandError> {
    let Some((subcommand, names)) = args.split_first() else {
        return Ok(all(local));
    };
    let reply = match &subcommand.to_ascii_lowercase()[..] {
        b"count" => Reply::count(everything(local).count()),
        b"list" => Reply::bulks(everything(local).map(|(name, _)| name)),
        b"info" if names.is_empty() => all(local),
        b"info" => memory::checked(|| Room::ANY.array(names.iter().map(|name| one(name, local))))?,
        // There is no documentation here. Clients then use their own.
        b"docs" => Reply::Array(vec![]),
        _ => return Err(subcommand::unknown("COMMAND", subcommand)),
    };
    Ok(reply)
}

fn all(local: Local<'_>) -> Reply {
    Reply::Array(everything(local).map(|(_, reply)| reply).collect())
}

fn everything(local: Local<'_>) -> impl Iterator<Item = (&'static str, Reply)> {
    let data = Command::all().map(|command| {
        let flags: &[&str] = match command.handler {
            Handler::Read(_) | Handler::Watch | Handler::Kept => &["readonly"],
            Handler::Write(_) | Handler::Transaction | Handler::Guarded | Handler::Replied => {
                &["write", "denyoom"]
            }
            Handler::Shrink(_)
            | Handler::ShrinkAll(_)
            | Handler::Step(_)
            | Handler::Once
            | Handler::Sessions => &["write"],
        };
        (
            command.name,
            describe(command.name, command.arity, flags, command.keys),
        )
    });
    // A few have a second form for transactions, which is in the table of data commands.
    let is_only_local = |(name, _): &&(&str, i8)| Command::find(name.as_bytes()).is_none();
    let local = local.iter().filter(is_only_local);
    data.chain(local.map(|&(name, arity)| (name, describe(name, arity, &["loading"], (0, 0, 0)))))
}

fn one(name: &[u8], local: Local<'_>) -> Reply {
    let found = everything(local).find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
    found.map_or(Reply::NilArray, |(_, reply)| reply)
}

fn describe(name: &str, arity: i8, flags: &[&'static str], (first, last, step): (i8, i8, i8)) -> Reply {
    let int = |n: i8| Reply::Int(n.into());
    let flags = Reply::Array(flags.iter().map(|flag| Reply::Status(flag)).collect());
    Reply::Array(vec![
        Reply::bulk(name),
        int(arity),
        flags,
        int(first),
        int(last),
        int(step),
    ])
}
