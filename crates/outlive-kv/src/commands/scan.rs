//! `SCAN`, `HSCAN`, `SSCAN` and `ZSCAN`: iterations in steps.

use super::{Args, Outcome, is_word};
use crate::cow::{Packable, Table};
use crate::error::CommandError;
use crate::glob;
use crate::number::{float_text, integer};
use crate::reply::Reply;
use crate::store::View;
use crate::value::{Hash, Set};
use crate::zset::ZSet;

/// Number of items that one call visits by default, as in Redis.
const DEFAULT_COUNT: usize = 10;
/// A collection of up to this many items is returned in one reply, as in Redis.
const FEW: usize = 128;

struct Options<'a> {
    pattern: Option<&'a [u8]>,
    type_name: Option<&'a [u8]>,
    count: usize,
}

impl<'a> Options<'a> {
    fn parse(args: Args<'a>) -> Result<Self, CommandError> {
        let mut options = Self {
            pattern: None,
            type_name: None,
            count: DEFAULT_COUNT,
        };
        let (pairs, []) = args.as_chunks::<2>() else {
            return Err(CommandError::Syntax);
        };
        for [word, value] in pairs {
            if is_word(word, "MATCH") {
                options.pattern = Some(*value);
            } else if is_word(word, "TYPE") {
                options.type_name = Some(*value);
            } else if is_word(word, "COUNT") {
                options.count = usize::try_from(integer(value)?).unwrap_or(0);
                if options.count == 0 {
                    return Err(CommandError::Syntax);
                }
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }

    fn matches(&self, text: &[u8]) -> bool {
        self.pattern.is_none_or(|pattern| glob::matches(pattern, text))
    }
}

fn cursor(text: &[u8]) -> Result<usize, CommandError> {
    let text = std::str::from_utf8(text).ok();
    text.and_then(|text| text.parse().ok())
        .ok_or(CommandError::InvalidCursor)
}

fn step<T: AsRef<[u8]>>(view: View<'_>, next: usize, found: impl IntoIterator<Item = T>) -> Outcome {
    view.room
        .array([Reply::bulk(next.to_string()), view.room.bulks(found)?])
}

pub(super) fn scan(view: View<'_>, args: Args<'_>) -> Outcome {
    let cursor = cursor(args[0])?;
    let options = Options::parse(&args[1..])?;
    let (found, next) = view.scan(cursor, options.count);
    let found = found.filter(|(key, entry)| {
        let has_type = |name| is_word(name, entry.value.type_name());
        options.matches(key) && options.type_name.is_none_or(has_type)
    });
    step(view, next, found.map(|(key, _)| key))
}

pub(super) fn hscan(view: View<'_>, args: Args<'_>) -> Outcome {
    let cursor = cursor(args[1])?;
    let hash = view.read(args[0])?.map(|Hash(fields)| fields);
    scan_table(view, hash, cursor, args, |field, value| {
        [field.to_vec(), value.to_vec()]
    })
}

pub(super) fn sscan(view: View<'_>, args: Args<'_>) -> Outcome {
    let cursor = cursor(args[1])?;
    let set = view.read(args[0])?.map(|Set(members)| members);
    scan_table(view, set, cursor, args, |member, ()| [member.to_vec()])
}

pub(super) fn zscan(view: View<'_>, args: Args<'_>) -> Outcome {
    let cursor = cursor(args[1])?;
    let scores = view.read::<ZSet>(args[0])?.map(ZSet::scores);
    scan_table(view, scores, cursor, args, |member, score| {
        [member.to_vec(), float_text(score).into_bytes()]
    })
}

fn scan_table<'a, V: Packable, const N: usize>(
    view: View<'_>,
    table: Option<&'a Table<V>>,
    cursor: usize,
    args: Args<'_>,
    show: fn(&[u8], V::Ref<'a>) -> [Vec<u8>; N],
) -> Outcome {
    // As in Redis, the options do not matter if there is no such key.
    let Some(table) = table else {
        return step(view, 0, [b""; 0]);
    };
    let options = Options::parse(&args[2..])?;
    if options.type_name.is_some() {
        return Err(CommandError::Syntax);
    }
    let (places, next) = if table.len() <= FEW {
        (0..table.len(), 0)
    } else {
        crate::store::next_places(table.len(), cursor, options.count)
    };
    let found = places.rev().filter_map(|place| table.get_index(place));
    let found = found.filter(|(item, _)| options.matches(item));
    step(view, next, found.flat_map(|(item, value)| show(&item, value)))
}
