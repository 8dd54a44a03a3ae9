//! `LMPOP` and `ZMPOP`, which pop from the first of several keys that exists.

use super::lists::{self, End};
use super::{Args, Command, Manner, NO_KEYS, Outcome, counted_keys, is_word, shrink, zsets};
use crate::error::CommandError;
use crate::number::count;
use crate::reply::Reply;
use crate::store::Store;

pub(super) const COMMANDS: &[Command] = &[
    shrink("lmpop", -4, NO_KEYS, lmpop)
        .keys_by(counted_keys)
        .that(Manner::Takes),
    shrink("zmpop", -4, NO_KEYS, zmpop)
        .keys_by(counted_keys)
        .that(Manner::Takes),
];

fn lmpop(store: &mut Store, args: Args<'_>) -> Outcome {
    let ends = [("LEFT", End::Left), ("RIGHT", End::Right)];
    pop_first(store, args, ends, |store, args, end| {
        lists::pop(store, args, end, "lmpop")
    })
}

fn zmpop(store: &mut Store, args: Args<'_>) -> Outcome {
    let ends = [("MIN", false), ("MAX", true)];
    pop_first(store, args, ends, |store, args, highest| {
        Ok(match zsets::pop(store, args, highest)? {
            Reply::Array(popped) => Reply::pairs(popped),
            other => other,
        })
    })
}

/// Carries out `number key … end [COUNT most]`. `pop` gets the key and the count.
fn pop_first<E>(
    store: &mut Store,
    args: Args<'_>,
    ends: [(&str, E); 2],
    pop: fn(&mut Store, Args<'_>, E) -> Outcome,
) -> Outcome {
    let positive = |text: &[u8]| count(text).ok().filter(|number| *number > 0);
    let number = positive(args[0]).ok_or(CommandError::NumKeys)?;
    let Some((keys, [end, options @ ..])) = args[1..].split_at_checked(number) else {
        return Err(CommandError::Syntax);
    };
    let named = ends.into_iter().find(|(name, _)| is_word(end, name));
    let (_, end) = named.ok_or(CommandError::Syntax)?;
    let most: &[u8] = match options {
        [] => b"1",
        [word, most, ..] if is_word(word, "COUNT") && positive(most).is_none() => {
            return Err(CommandError::text("ERR count should be greater than 0"));
        }
        [word, most] if is_word(word, "COUNT") => most,
        _ => return Err(CommandError::Syntax),
    };
    let Some(key) = keys.iter().find(|key| store.view().entry(key).is_some()) else {
        return Ok(Reply::NilArray);
    };
    Ok(Reply::Array(vec![
        Reply::bulk(key),
        pop(store, &[key, most], end)?,
    ]))
}
