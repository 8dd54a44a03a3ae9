//! Hashes.

use super::{Args, Command, ONE_KEY, Outcome, read, scan, shrink, write};
use crate::cow::{Blob, Item, Table};
use crate::decimal::Decimal;
use crate::error::CommandError;
use crate::number::integer;
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::value::Hash;

pub(super) const COMMANDS: &[Command] = &[
    write("hset", -4, ONE_KEY, |store, args| {
        put_fields(store, args, "hset").map(Reply::count)
    }),
    write("hmset", -4, ONE_KEY, |store, args| {
        put_fields(store, args, "hmset").map(|_| Reply::OK)
    }),
    write("hsetnx", 4, ONE_KEY, hsetnx),
    shrink("hdel", -3, ONE_KEY, hdel),
    write("hincrby", 4, ONE_KEY, hincrby),
    write("hincrbyfloat", 4, ONE_KEY, hincrbyfloat),
    read("hscan", -3, ONE_KEY, scan::hscan),
    read("hget", 3, ONE_KEY, hget),
    read("hmget", -3, ONE_KEY, hmget),
    read("hgetall", 2, ONE_KEY, |view, args| {
        fields(view, args, |field, value| [field, value])
    }),
    read("hkeys", 2, ONE_KEY, |view, args| {
        fields(view, args, |field, _| [field])
    }),
    read("hvals", 2, ONE_KEY, |view, args| {
        fields(view, args, |_, value| [value])
    }),
    read("hlen", 2, ONE_KEY, |view, args| {
        Ok(Reply::count(read_fields(view, args)?.map_or(0, Table::len)))
    }),
    read("hexists", 3, ONE_KEY, |view, args| {
        Ok(Reply::flag(
            read_fields(view, args)?.is_some_and(|hash| hash.contains_key(args[1])),
        ))
    }),
    read("hstrlen", 3, ONE_KEY, |view, args| {
        let hash = read_fields(view, args)?;
        Ok(Reply::count(
            hash.and_then(|hash| hash.get(args[1]))
                .map_or(0, |value| value.len()),
        ))
    }),
];

/// Sets the fields and returns how many are new.
fn put_fields(store: &mut Store, args: Args<'_>, command: &str) -> Result<usize, CommandError> {
    let (pairs, []) = args[1..].as_chunks::<2>() else {
        return Err(CommandError::Arity(command.to_owned()));
    };
    let Hash(hash) = store.change_or_make(args[0])?;
    Ok(hash.extend(pairs.iter().map(|&[field, value]| (field, Item::from(value)))))
}

fn hsetnx(store: &mut Store, args: Args<'_>) -> Outcome {
    let Hash(hash) = store.change_or_make(args[0])?;
    let is_set = !hash.contains_key(args[1]) && hash.insert(args[1], args[2].into());
    Ok(Reply::flag(is_set))
}

fn hdel(store: &mut Store, args: Args<'_>) -> Outcome {
    let Some(Hash(hash)) = store.change(args[0])? else {
        return Ok(Reply::Int(0));
    };
    let removed = args[1..].iter().filter(|field| hash.swap_remove(field)).count();
    store.remove_if_empty(args[0]);
    Ok(Reply::count(removed))
}

fn hincrby(store: &mut Store, args: Args<'_>) -> Outcome {
    let by = integer(args[2])?;
    // Nothing below fails for a new hash, so no empty one is left behind.
    let Hash(hash) = store.change_or_make(args[0])?;
    let old = hash.get(args[1]).map_or(Ok(0), |value| integer(&value));
    let old = old.or(Err(CommandError::HashNotAnInteger))?;
    let new = old.checked_add(by).ok_or(CommandError::Overflow)?;
    hash.insert(args[1], new.to_string().as_bytes().into());
    Ok(Reply::Int(new))
}

fn hincrbyfloat(store: &mut Store, args: Args<'_>) -> Outcome {
    let by = Decimal::parse(args[2]).ok_or(CommandError::NotAFloat)?;
    let old = read_fields(store.view(), args)?.and_then(|hash| hash.get(args[1]));
    let old = Decimal::parse(old.as_deref().unwrap_or(b"0")).ok_or(CommandError::HashNotAFloat)?;
    let new = old
        .checked_add(by)
        .ok_or(CommandError::FloatTooLarge)?
        .to_string();
    let Hash(hash) = store.change_or_make(args[0])?;
    hash.insert(args[1], new.as_bytes().into());
    Ok(Reply::bulk(new))
}

fn hget(view: View<'_>, args: Args<'_>) -> Outcome {
    Reply::try_maybe(read_fields(view, args)?.and_then(|hash| hash.get(args[1])))
}

fn hmget(view: View<'_>, args: Args<'_>) -> Outcome {
    let hash = read_fields(view, args)?;
    let values = args[1..]
        .iter()
        .map(|field| Reply::try_maybe(hash.and_then(|hash| hash.get(field))));
    view.room.try_array(values)
}

fn fields<'a, const N: usize>(
    view: View<'a>,
    args: Args<'_>,
    part: fn(Item<'a>, Item<'a>) -> [Item<'a>; N],
) -> Outcome {
    let entries = read_fields(view, args)?.into_iter().flat_map(Table::iter);
    view.room
        .bulks(entries.flat_map(|(field, value)| part(field, value)))
}

fn read_fields<'a>(view: View<'a>, args: Args<'_>) -> Result<Option<&'a Table<Blob>>, CommandError> {
    Ok(view.read(args[0])?.map(|Hash(fields)| fields))
}
