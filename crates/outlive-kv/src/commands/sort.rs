//! `SORT`. Texts are compared by their bytes, not by a locale, so that all members agree.

use bytes::Bytes;

use super::{Args, Command, ONE_KEY, Outcome, put_result, read, strings, write};
use crate::cow::Item;
use crate::error::CommandError;
use crate::memory::{self, Meter, afford, afford_reply};
use crate::number::{float, integer};
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::value::{Hash, List, Value};

pub(super) const COMMANDS: &[Command] = &[
    write("sort", -2, ONE_KEY, sort).keys_by(destination),
    read("sort_ro", -2, ONE_KEY, |view, args| {
        Sort::parse(args, false)?.run(view, args[0]).and_then(show)
    }),
];

/// Most bytes that `BY` and `GET` may fetch, because they can repeat a value for each element. A
/// replay must reach the same result, so this and the next number never change.
const MAX_FETCHED_BYTES: usize = 64 << 20;
/// Bytes counted for each look-up, beside its pattern and its value.
const LOOKUP_BYTES: usize = 16;
const TOO_LARGE: CommandError = CommandError::text("TOOLARGE BY and GET would fetch more than 64 MiB");
const NOT_A_NUMBER: CommandError =
    CommandError::text("ERR One or more scores can't be converted into double");

fn destination(args: Args<'_>) -> Vec<&[u8]> {
    Vec::from_iter(Sort::parse(args, true).ok().and_then(|sort| sort.destination))
}

fn sort(store: &mut Store, args: Args<'_>) -> Outcome {
    let sort = Sort::parse(args, true)?;
    let found = sort.run(store.view(), args[0])?;
    let Some(key) = sort.destination else {
        return show(found);
    };
    let values = found.into_iter().map(Option::unwrap_or_default);
    let list = List(memory::build(values, Bytes::len, |all| all.collect())?);
    Ok(put_result(store, key, list.0.len(), list))
}

fn show(found: Vec<Option<Bytes>>) -> Outcome {
    afford_reply(found.iter().map(|value| value.as_ref().map_or(0, Bytes::len)))?;
    let values = found
        .into_iter()
        .map(|value| value.map_or(Reply::Nil, Reply::Bulk));
    Ok(Reply::Array(values.collect()))
}

/// The options of `SORT`.
#[derive(Default)]
struct Sort<'a> {
    by: Option<&'a [u8]>,
    /// Whether a pattern of `BY` had no `*`.
    is_unsorted: bool,
    is_alphabetic: bool,
    is_descending: bool,
    /// Elements to skip, and elements to return (all if negative).
    limit: Option<(i64, i64)>,
    gets: Vec<&'a [u8]>,
    destination: Option<&'a [u8]>,
}

impl<'a> Sort<'a> {
    fn parse(args: Args<'a>, may_store: bool) -> Result<Self, CommandError> {
        let (mut sort, mut words) = (Self::default(), args.iter().skip(1));
        while let Some(word) = words.next() {
            let mut next = || words.next().copied().ok_or(CommandError::Syntax);
            match &word.to_ascii_uppercase()[..] {
                b"ASC" => sort.is_descending = false,
                b"DESC" => sort.is_descending = true,
                b"ALPHA" => sort.is_alphabetic = true,
                b"LIMIT" => {
                    let (skip, take) = (next()?, next()?);
                    sort.limit = Some((integer(skip)?, integer(take)?));
                }
                b"BY" => sort.is_unsorted |= !sort.by.insert(next()?).contains(&b'*'),
                b"GET" => sort.gets.push(next()?),
                b"STORE" if may_store => sort.destination = Some(next()?),
                _ => return Err(CommandError::Syntax),
            }
        }
        Ok(sort)
    }

    fn run(&self, view: View<'_>, key: &[u8]) -> Result<Vec<Option<Bytes>>, CommandError> {
        let mut room = MAX_FETCHED_BYTES;
        let mut fetch = |pattern: Option<&[u8]>, element: &[u8]| {
            let Some(pattern) = pattern else {
                return afford(element.len()).map(|()| Some(Bytes::copy_from_slice(element)));
            };
            let value = look_up(view, pattern, element).transpose()?;
            let bytes = LOOKUP_BYTES + pattern.len() + value.as_ref().map_or(0, Bytes::len);
            room = room.checked_sub(bytes).ok_or(TOO_LARGE)?;
            Ok::<_, CommandError>(value)
        };
        let (mut elements, mut meter) = (elements(view, key)?, Meter::default());
        let bytes = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
        if !self.is_unsorted {
            let mut weighed = Vec::new();
            for element in elements {
                let one = match fetch(self.by, &element)? {
                    text if self.is_alphabetic => (0.0, text, element),
                    Some(text) if !text.is_empty() => (float(&text).or(Err(NOT_A_NUMBER))?, None, element),
                    _ => (0.0, None, element),
                };
                meter.push(&mut weighed, bytes(&one.1), one)?;
            }
            // Sorting takes a buffer of at most the same size.
            afford(size_of_val(&weighed[..]))?;
            weighed.sort_by(|one, other| one.partial_cmp(other).expect("no weight is NaN"));
            elements = weighed.into_iter().map(|(.., element)| element).collect();
        }
        if self.is_descending {
            elements.reverse();
        }
        let (skip, take) = self.limit.unwrap_or((0, -1));
        let chosen = elements.iter().skip(usize::try_from(skip).unwrap_or(0));
        let mut found = Vec::new();
        for element in chosen.take(usize::try_from(take).unwrap_or(usize::MAX)) {
            for at in 0..self.gets.len().max(1) {
                let value = fetch(self.gets.get(at).copied(), element)?;
                meter.push(&mut found, bytes(&value), value)?;
            }
        }
        Ok(found)
    }
}

/// The elements of a key in their own order, which for a set is that of their bytes.
fn elements<'a>(view: View<'a>, key: &[u8]) -> Result<Vec<Item<'a>>, CommandError> {
    let (mut all, mut meter) = (Vec::new(), Meter::default());
    let mut push = |element| meter.push(&mut all, 0, element);
    match view.entry(key).map(|entry| &entry.value) {
        None => {}
        Some(Value::List(list)) => list.0.iter().try_for_each(push)?,
        Some(Value::ZSet(zset)) => zset.iter().try_for_each(|(member, _)| push(member))?,
        Some(Value::Set(set)) => {
            set.0.iter().try_for_each(|(member, ())| push(member))?;
            all.sort_unstable();
        }
        Some(_) => return Err(CommandError::WrongType),
    }
    Ok(all)
}

/// The string that `a*b` names, or the field that `a*b->field` names, with the element for `*`.
fn look_up(view: View<'_>, pattern: &[u8], element: &[u8]) -> Option<Result<Bytes, CommandError>> {
    if pattern == b"#" {
        return Some(Ok(Bytes::copy_from_slice(element)));
    }
    let star = pattern.iter().position(|byte| *byte == b'*')?;
    let (before, after) = (&pattern[..star], &pattern[star + 1..]);
    let Some(arrow) = after.windows(3).position(|bytes| bytes.starts_with(b"->")) else {
        return view
            .read(&[before, element, after].concat())
            .ok()?
            .map(strings::copy);
    };
    let Hash(hash) = view.read(&[before, element, &after[..arrow]].concat()).ok()??;
    Some(Ok(Bytes::copy_from_slice(&hash.get(&after[arrow + 2..])?)))
}
