//! Sets.

use super::{
    ALL_KEYS, Args, Command, Manner, NO_KEYS, ONE_KEY, Outcome, algebra, counted_keys, read, scan, shrink,
    write,
};
use crate::cow::Table;
use crate::error::CommandError;
use crate::memory::afford_reply;
use crate::number::count;
use crate::random::mix;
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::value::Set;

pub(super) const COMMANDS: &[Command] = &[
    write("sadd", -3, ONE_KEY, sadd),
    shrink("srem", -3, ONE_KEY, srem),
    shrink("spop", -2, ONE_KEY, spop).that(Manner::Takes),
    read("smembers", 2, ONE_KEY, smembers),
    read("scard", 2, ONE_KEY, |view, args| {
        Ok(Reply::count(read_members(view, args)?.map_or(0, Table::len)))
    }),
    read("sismember", 3, ONE_KEY, |view, args| {
        Ok(Reply::flag(
            read_members(view, args)?.is_some_and(|set| set.contains_key(args[1])),
        ))
    }),
    read("smismember", -3, ONE_KEY, smismember),
    read("sscan", -3, ONE_KEY, scan::sscan),
    write("smove", 4, (1, 2, 1), smove).that(Manner::Moves),
    read("sinter", -2, ALL_KEYS, algebra::sinter),
    read("sunion", -2, ALL_KEYS, algebra::sunion),
    read("sdiff", -2, ALL_KEYS, algebra::sdiff),
    write("sinterstore", -3, ALL_KEYS, algebra::sinterstore),
    write("sunionstore", -3, ALL_KEYS, algebra::sunionstore),
    write("sdiffstore", -3, ALL_KEYS, algebra::sdiffstore),
    read("sintercard", -3, NO_KEYS, algebra::sintercard).keys_by(counted_keys),
];

fn sadd(store: &mut Store, args: Args<'_>) -> Outcome {
    let Set(set) = store.change_or_make(args[0])?;
    let added = set.extend(args[1..].iter().map(|member| (member, ())));
    Ok(Reply::count(added))
}

fn srem(store: &mut Store, args: Args<'_>) -> Outcome {
    let Some(Set(set)) = store.change(args[0])? else {
        return Ok(Reply::Int(0));
    };
    let removed = args[1..].iter().filter(|member| set.swap_remove(member)).count();
    store.remove_if_empty(args[0]);
    Ok(Reply::count(removed))
}

/// Pops members that look random to a client but are the same in both members of the pair. Their
/// positions are derived from the journalled time and the set's size.
fn spop(store: &mut Store, args: Args<'_>) -> Outcome {
    let wanted = match args {
        [_] => None,
        [_, number] => Some(count(number)?),
        _ => return Err(CommandError::Syntax),
    };
    let now_ms = store.now_ms();
    let Some(Set(set)) = store.change(args[0])? else {
        return Ok(wanted.map_or(Reply::Nil, |_| Reply::Array(vec![])));
    };
    if let Some(wanted) = wanted {
        let mean_bytes = set.heap_bytes() / set.len().max(1);
        afford_reply(std::iter::repeat_n(mean_bytes, wanted.min(set.len())))?;
    }
    let take = || match set.len() as u64 {
        0 => None,
        len => set.swap_remove_index(usize::try_from(mix(now_ms ^ (len << 42)) % len).unwrap_or(0)),
    };
    let mut taken = std::iter::from_fn(take);
    let reply = match wanted {
        None => Reply::maybe(taken.next()),
        Some(wanted) => Reply::bulks(taken.take(wanted)),
    };
    store.remove_if_empty(args[0]);
    Ok(reply)
}

fn smembers(view: View<'_>, args: Args<'_>) -> Outcome {
    let members = read_members(view, args)?.into_iter().flat_map(Table::iter);
    view.room.bulks(members.map(|(member, ())| member))
}

fn read_members<'a>(view: View<'a>, args: Args<'_>) -> Result<Option<&'a Table<()>>, CommandError> {
    Ok(view.read(args[0])?.map(|Set(members)| members))
}

fn smismember(view: View<'_>, args: Args<'_>) -> Outcome {
    let set = read_members(view, args)?;
    let found = args[1..]
        .iter()
        .map(|member| Reply::flag(set.is_some_and(|set| set.contains_key(member))));
    Ok(Reply::Array(found.collect()))
}

fn smove(store: &mut Store, args: Args<'_>) -> Outcome {
    let (from, to, member) = (args[0], args[1], args[2]);
    if store.view().entry(from).is_none() {
        return Ok(Reply::Int(0));
    }
    let is_there = read_members(store.view(), args)?.is_some_and(|set| set.contains_key(member));
    store.view().read::<Set>(to)?;
    if is_there && from != to {
        if let Some(Set(set)) = store.change(from)? {
            set.swap_remove(member);
        }
        store.remove_if_empty(from);
        let Set(set) = store.change_or_make(to)?;
        set.insert(member, ());
    }
    Ok(Reply::flag(is_there))
}
