//! Managing consumer groups and their pending entries.

use std::sync::Arc;

use super::{array, change_group, ids, last_id, no_group, number, or_nil, read_group, require, unsigned};
use crate::commands::subcommand::{self, Subcommands};
use crate::commands::{Args, Outcome, is_word};
use crate::error::CommandError;
use crate::memory::afford_reply;
use crate::number::integer;
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::stream::{Delivery, Group, Id, Stream};

const SUBCOMMANDS: Subcommands = &[
    ("create", -5, "CREATE key group id|$ [MKSTREAM] [ENTRIESREAD n]"),
    ("createconsumer", 5, "CREATECONSUMER key group consumer"),
    ("delconsumer", 5, "DELCONSUMER key group consumer"),
    ("destroy", 4, "DESTROY key group"),
    ("setid", -5, "SETID key group id|$ [ENTRIESREAD n]"),
    ("help", 2, "HELP"),
];

pub(super) fn xgroup(store: &mut Store, args: Args<'_>) -> Outcome {
    let (action, now_ms) = (subcommand::find("XGROUP", SUBCOMMANDS, args)?, store.now_ms());
    let [_, key, name, ..] = *args else {
        return Ok(subcommand::help(SUBCOMMANDS));
    };
    let (mut makes_stream, mut entries_read) = (false, None);
    let mut options = args.iter().skip(4);
    while let Some(option) = options.next() {
        if action == "create" && is_word(option, "mkstream") {
            makes_stream = true;
        } else if is_word(option, "entriesread")
            && let Some(value) = options.next()
        {
            require(
                integer(value)? >= -1,
                "ERR value for ENTRIESREAD must be positive or -1",
            )?;
            entries_read = unsigned(value)?;
        } else {
            return Err(subcommand::syntax("XGROUP", args));
        }
    }
    let stream = store.view().read::<Stream>(key)?;
    require(
        stream.is_some() || makes_stream,
        "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the \
         MKSTREAM option to create an empty stream automatically.",
    )?;
    let last = last_id(stream);
    if action == "destroy" {
        let stream = store.change_or_make::<Stream>(key)?;
        return Ok(Reply::flag(stream.remove_group(name)));
    }
    if action == "create" {
        if args[3] != b"$" {
            Id::parse(args[3])?;
        }
        let is_new = store
            .change_or_make::<Stream>(key)?
            .groups
            .add(name.into(), Arc::default());
        require(is_new, "BUSYGROUP Consumer Group name already exists")?;
    }
    let (_, group) = change_group(store, key, name)?.ok_or_else(|| no_group(key, name))?;
    group.last_id = match (action, args[3]) {
        ("createconsumer", consumer) => return Ok(Reply::flag(group.add_consumer(consumer, now_ms))),
        ("delconsumer", consumer) => return Ok(Reply::count(group.remove_consumer(consumer))),
        (_, b"$") => last,
        (_, id) => Id::parse_bound(id, 0)?,
    };
    group.entries_read = entries_read;
    Ok(Reply::OK)
}

pub(super) fn xack(store: &mut Store, args: Args<'_>) -> Outcome {
    let Some((_, group)) = change_group(store, args[0], args[1])? else {
        return Ok(Reply::Int(0));
    };
    let acknowledged = ids(&args[2..])?.into_iter().filter(|id| group.acknowledge(*id));
    Ok(Reply::count(acknowledged.count()))
}

pub(super) fn xpending(view: View<'_>, args: Args<'_>) -> Outcome {
    let group = || read_group(view, args).map(|(_, group)| group);
    let (min_idle_ms, range) = match args.len() {
        2 => return summary(group()?),
        5..=8 if is_word(args[2], "idle") => (unsigned(args[3])?.unwrap_or(0), &args[4..]),
        5..=8 => (0_u64, &args[2..]),
        _ => return Err(CommandError::Syntax),
    };
    let [start, end, count, consumer @ ..] = range else {
        return Err(CommandError::Syntax);
    };
    let count = unsigned(count)?.unwrap_or(0);
    let (start, end, group) = (Id::parse_start(start)?, Id::parse_end(end)?, group()?);
    let pending: Box<dyn Iterator<Item = (Id, &[u8], Delivery)>> = match consumer.first() {
        Some(&name) => {
            let consumer = group.consumers().get(name).into_iter();
            let own = consumer.flat_map(move |consumer| consumer.pending.from(start));
            Box::new(own.map(move |(id, delivery)| (*id, name, *delivery)))
        }
        None => Box::new(group.pending(start)),
    };
    let in_range = pending.take_while(|(id, ..)| *id <= end);
    let idle = in_range.filter(|(.., delivery)| delivery.idle_ms(view.now_ms()) >= min_idle_ms);
    view.room.array(idle.take(count).map(|(id, name, delivery)| {
        let idle_ms = number(delivery.idle_ms(view.now_ms()));
        array([id.into(), Reply::bulk(name), idle_ms, number(delivery.count)])
    }))
}

fn summary(group: &Group) -> Outcome {
    afford_reply(group.consumers().iter().map(|(name, _)| name.len()))?;
    let owners = group.owners();
    let ends = [owners.iter().next(), owners.iter().next_back()];
    let [first, last] = ends.map(|end| end.map_or(Reply::Nil, |(id, _)| Reply::from(*id)));
    let busy = group.consumers().iter().filter(|(_, one)| one.pending.len() > 0);
    let counts = busy.map(|(name, one)| Reply::bulks([&name[..], one.pending.len().to_string().as_bytes()]));
    Ok(array([
        Reply::count(owners.len()),
        first,
        last,
        or_nil(counts.collect()),
    ]))
}
