//! Intersections, unions and differences of sets.

use super::{Args, Outcome, is_word, put_result};
use crate::cow::{Item, Table};
use crate::error::CommandError;
use crate::memory;
use crate::number::count;
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::value::Set;

type Members = Table<()>;
type Member<'a> = (Item<'a>, ());
/// Combines sets; `None` stands for a key that does not exist.
type Combine = fn(&[Option<&Members>]) -> Result<Members, CommandError>;

pub(super) fn sinter(view: View<'_>, keys: Args<'_>) -> Outcome {
    members(view, keys, intersection)
}

pub(super) fn sunion(view: View<'_>, keys: Args<'_>) -> Outcome {
    members(view, keys, union)
}

pub(super) fn sdiff(view: View<'_>, keys: Args<'_>) -> Outcome {
    members(view, keys, difference)
}

pub(super) fn sinterstore(store: &mut Store, args: Args<'_>) -> Outcome {
    put(store, args, intersection)
}

pub(super) fn sunionstore(store: &mut Store, args: Args<'_>) -> Outcome {
    put(store, args, union)
}

pub(super) fn sdiffstore(store: &mut Store, args: Args<'_>) -> Outcome {
    put(store, args, difference)
}

/// `SINTERCARD number key … [LIMIT most]`.
pub(super) fn sintercard(view: View<'_>, args: Args<'_>) -> Outcome {
    let number = count(args[0]).ok().filter(|number| *number > 0);
    let number = number.ok_or(CommandError::NumKeys)?;
    let (keys, mut options) = args[1..]
        .split_at_checked(number)
        .ok_or(CommandError::TooManyKeys)?;
    let mut limit = 0;
    while let Some((word, rest)) = options.split_first() {
        let ([most, rest @ ..], true) = (rest, is_word(word, "LIMIT")) else {
            return Err(CommandError::Syntax);
        };
        limit = count(most).or(Err(CommandError::NegativeLimit))?;
        options = rest;
    }
    let sets = read(view, keys)?;
    let found = common(&sets);
    Ok(Reply::count(match limit {
        0 => found.count(),
        most => found.take(most).count(),
    }))
}

fn members(view: View<'_>, keys: Args<'_>, how: Combine) -> Outcome {
    let found = how(&read(view, keys)?)?;
    view.room.bulks(found.iter().map(|(member, ())| member))
}

fn put(store: &mut Store, args: Args<'_>, how: Combine) -> Outcome {
    let found = how(&read(store.view(), &args[1..])?)?;
    Ok(put_result(store, args[0], found.len(), Set(found)))
}

fn read<'a>(view: View<'a>, keys: Args<'_>) -> Result<Vec<Option<&'a Members>>, CommandError> {
    let set = |key: &&[u8]| Ok(view.read(key)?.map(|Set(members)| members));
    keys.iter().map(set).collect()
}

fn intersection(sets: &[Option<&Members>]) -> Result<Members, CommandError> {
    collect(common(sets))
}

/// The members that all sets have.
fn common<'a>(sets: &[Option<&'a Members>]) -> impl Iterator<Item = Member<'a>> {
    let sets: Option<Vec<&Members>> = sets.iter().copied().collect();
    let sets = sets.unwrap_or_default();
    let smallest = sets.iter().copied().min_by_key(|set| set.len());
    let candidates = smallest.into_iter().flat_map(|set| set.iter());
    candidates.filter(move |(member, ())| sets.iter().all(|set| set.contains_key(member)))
}

fn union(sets: &[Option<&Members>]) -> Result<Members, CommandError> {
    collect(sets.iter().flatten().flat_map(|set| set.iter()))
}

fn difference(sets: &[Option<&Members>]) -> Result<Members, CommandError> {
    let (first, others) = sets.split_first().unwrap_or((&None, &[]));
    let candidates = first.iter().flat_map(|set| set.iter());
    collect(candidates.filter(|(member, ())| !others.iter().flatten().any(|set| set.contains_key(member))))
}

fn collect<'a>(members: impl Iterator<Item = Member<'a>>) -> Result<Members, CommandError> {
    memory::build(members, |(member, ())| member.len(), |all| Members::of(all))
}
