//! Commands that name no key.

use super::{Args, Command, Handler, NO_KEYS, Outcome, check_arity, is_word, read, shrink, subcommand};
use crate::error::CommandError;
use crate::number::integer;
use crate::reply::Reply;
use crate::store::{Store, View};

pub(super) const COMMANDS: &[Command] = &[
    read("dbsize", 1, NO_KEYS, |view, _| Ok(Reply::count(view.len()))),
    // The data for `INFO keyspace`. The connection answers the other sections of `INFO` itself.
    // The same as the next one without the mean. Old journals may have it.
    read("outlive.keyspace", 1, NO_KEYS, |view, _| {
        Ok(Reply::Array(
            [view.len(), view.expiring().0].map(Reply::count).into(),
        ))
    }),
    read("outlive.counts", 1, NO_KEYS, |view, _| {
        let (expiring, mean_ttl_ms) = view.expiring();
        Ok(Reply::Array(vec![
            Reply::count(view.len()),
            Reply::count(expiring),
            Reply::Int(mean_ttl_ms),
        ]))
    }),
    read("memory", -2, (2, 2, 1), memory),
    Command::new("flushall", -1, NO_KEYS, Handler::ShrinkAll(flush)),
    shrink("flushdb", -1, NO_KEYS, |store, args| {
        flush(std::slice::from_mut(store), args)
    }),
    Command::new("swapdb", 3, NO_KEYS, Handler::ShrinkAll(swapdb)),
    read("time", 1, NO_KEYS, |view, _| {
        let now_ms = view.time_of_day_ms(view.now_ms());
        let (seconds, ms) = (now_ms / 1000, now_ms % 1000);
        Ok(Reply::bulks([seconds.to_string(), (ms * 1000).to_string()]))
    }),
    read("wait", 3, NO_KEYS, |_, args| wait(args)).not_for_scripts(),
    // The connection answers these itself, except inside of a transaction.
    read("ping", -1, NO_KEYS, |_, args| match args {
        [] => Ok(Reply::Status("PONG")),
        [text] => Ok(Reply::bulk(text)),
        _ => Err(CommandError::Arity("ping".into())),
    }),
    read("echo", 2, NO_KEYS, |_, args| Ok(Reply::bulk(args[0]))),
    read("unwatch", 1, NO_KEYS, |_, _| Ok(Reply::OK)).not_for_scripts(),
];

/// Like every read, it is answered after the commit of the writes before it. The pair's region then
/// has them, and counts as the one replica.
fn wait(args: Args<'_>) -> Outcome {
    integer(args[0])?;
    match integer(args[1]) {
        Ok(0..) => Ok(Reply::Int(1)),
        Ok(_) => Err(CommandError::text("ERR timeout is negative")),
        Err(_) => Err(CommandError::text(
            "ERR timeout is not an integer or out of range",
        )),
    }
}

fn swapdb(stores: &mut [Store], args: Args<'_>) -> Outcome {
    let one = integer(args[0]).or(Err(CommandError::text("ERR invalid first DB index")))?;
    let other = integer(args[1]).or(Err(CommandError::text("ERR invalid second DB index")))?;
    match (usize::try_from(one), usize::try_from(other)) {
        (Ok(one), Ok(other)) if one.max(other) < stores.len() => stores.swap(one, other),
        _ => return Err(CommandError::DatabaseIndex),
    }
    Ok(Reply::OK)
}

/// `MEMORY USAGE key [SAMPLES number]`. The size is known without samples.
fn memory(view: View<'_>, args: Args<'_>) -> Outcome {
    if !is_word(args[0], "USAGE") {
        return Err(subcommand::unknown("MEMORY", args[0]));
    }
    check_arity("memory|usage", -3, args.len() + 1)?;
    for option in args[2..].chunks(2) {
        match option {
            [word, number] if is_word(word, "SAMPLES") && integer(number)? >= 0 => {}
            _ => return Err(CommandError::Syntax),
        }
    }
    Ok(view.usage(args[1]).map_or(Reply::Nil, Reply::count))
}

/// `ASYNC` and `SYNC` are alike: the keys are gone at once, and are freed in the background.
fn flush(stores: &mut [Store], args: Args<'_>) -> Outcome {
    match args {
        [] => {}
        [word] if is_word(word, "ASYNC") || is_word(word, "SYNC") => {}
        _ => return Err(CommandError::Syntax),
    }
    stores.iter_mut().for_each(Store::clear);
    Ok(Reply::OK)
}
