//! The commands of [HyperLogLogs](crate::hyperloglog).

use super::{ALL_KEYS, Args, Command, ONE_KEY, Outcome, read, write};
use crate::error::CommandError;
use crate::hyperloglog::HyperLogLog;
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::value::Text;

pub(super) const COMMANDS: &[Command] = &[
    write("pfadd", -2, ONE_KEY, pfadd),
    read("pfcount", -2, ALL_KEYS, pfcount),
    write("pfmerge", -2, ALL_KEYS, pfmerge),
];

fn pfadd(store: &mut Store, args: Args<'_>) -> Outcome {
    let stored = load(store.view(), args[0])?;
    let mut has_changed = stored.is_none();
    let mut hyperloglog = stored.unwrap_or_default();
    for element in &args[1..] {
        has_changed |= hyperloglog.add(element);
    }
    if has_changed {
        *store.change_or_make::<Text>(args[0])? = hyperloglog.encode();
    }
    Ok(Reply::flag(has_changed))
}

/// Unlike Redis, it does not cache the count in the string, because that would take a commit.
fn pfcount(view: View<'_>, args: Args<'_>) -> Outcome {
    Ok(Reply::Int(match args {
        [key] => view.read::<Text>(key)?.map_or(Ok(0), HyperLogLog::count_of)?,
        keys => union(view, keys)?.count(),
    }))
}

fn pfmerge(store: &mut Store, args: Args<'_>) -> Outcome {
    let merged = union(store.view(), args)?.encode();
    *store.change_or_make::<Text>(args[0])? = merged;
    Ok(Reply::OK)
}

fn union(view: View<'_>, keys: Args<'_>) -> Result<HyperLogLog, CommandError> {
    let mut union = load(view, keys[0])?.unwrap_or_default();
    for key in &keys[1..] {
        if let Some(other) = load(view, key)? {
            union.merge(&other);
        }
    }
    Ok(union)
}

fn load(view: View<'_>, key: &[u8]) -> Result<Option<HyperLogLog>, CommandError> {
    view.read::<Text>(key)?.map(HyperLogLog::decode).transpose()
}
