//! Lists.

use std::ops::Range;

use bytes::Bytes;

use super::{Args, Command, Manner, ONE_KEY, Outcome, is_word, read, shrink, write};
use crate::cow::Strings;
use crate::error::CommandError;
use crate::memory::afford_reply;
use crate::number::{count, index_range, integer};
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::value::List;

pub(super) const COMMANDS: &[Command] = &[
    write("lpush", -3, ONE_KEY, |store, args| push(store, args, End::Left)),
    write("rpush", -3, ONE_KEY, |store, args| push(store, args, End::Right)),
    write("lpushx", -3, ONE_KEY, |store, args| {
        push_to_existing(store, args, End::Left)
    }),
    write("rpushx", -3, ONE_KEY, |store, args| {
        push_to_existing(store, args, End::Right)
    }),
    shrink("lpop", -2, ONE_KEY, |store, args| {
        pop(store, args, End::Left, "lpop")
    })
    .that(Manner::Takes),
    shrink("rpop", -2, ONE_KEY, |store, args| {
        pop(store, args, End::Right, "rpop")
    })
    .that(Manner::Takes),
    write("lset", 4, ONE_KEY, lset),
    shrink("lrem", 4, ONE_KEY, lrem),
    shrink("ltrim", 4, ONE_KEY, ltrim),
    write("linsert", 5, ONE_KEY, linsert),
    write("lmove", 5, (1, 2, 1), |store, args| {
        let (from, to) = (End::parse(args[2])?, End::parse(args[3])?);
        move_one(store, args, from, to)
    })
    .that(Manner::Moves),
    write("rpoplpush", 3, (1, 2, 1), |store, args| {
        move_one(store, args, End::Right, End::Left)
    })
    .that(Manner::Moves),
    read("llen", 2, ONE_KEY, |view, args| {
        Ok(Reply::count(
            view.read::<List>(args[0])?.map_or(0, |list| list.0.len()),
        ))
    }),
    read("lrange", 4, ONE_KEY, lrange),
    read("lindex", 3, ONE_KEY, lindex),
    read("lpos", -3, ONE_KEY, lpos),
];

/// `LREM` holds the indices of so many elements at a time.
const REMOVAL_BATCH: usize = if cfg!(test) { 100 } else { 1 << 18 };

#[derive(Clone, Copy)]
pub(super) enum End {
    Left,
    Right,
}

impl End {
    fn parse(word: &[u8]) -> Result<Self, CommandError> {
        match word {
            word if is_word(word, "LEFT") => Ok(Self::Left),
            word if is_word(word, "RIGHT") => Ok(Self::Right),
            _ => Err(CommandError::Syntax),
        }
    }

    /// The indices of so many elements at this end.
    fn range(self, list: &Strings, count: usize) -> Range<usize> {
        let len = list.len();
        match self {
            Self::Left => 0..count.min(len),
            Self::Right => len.saturating_sub(count)..len,
        }
    }

    /// Asks for the memory of a reply with so many elements of this end.
    fn afford(self, list: &Strings, count: usize) -> Result<(), CommandError> {
        afford_reply(list.range(self.range(list, count)).map(|element| element.len()))
    }

    fn take(self, list: &mut Strings) -> Option<Bytes> {
        let range = self.range(list, 1);
        let element = Bytes::copy_from_slice(&list.get(range.start)?);
        list.remove(range);
        Some(element)
    }

    fn add(self, list: &mut Strings, element: &[u8]) {
        match self {
            Self::Left => list.insert(0, element),
            Self::Right => list.insert(list.len(), element),
        }
    }
}

fn push(store: &mut Store, args: Args<'_>, end: End) -> Outcome {
    let List(list) = store.change_or_make(args[0])?;
    for element in &args[1..] {
        end.add(list, element);
    }
    Ok(Reply::count(list.len()))
}

fn push_to_existing(store: &mut Store, args: Args<'_>, end: End) -> Outcome {
    match store.view().read::<List>(args[0])? {
        Some(_) => push(store, args, end),
        None => Ok(Reply::Int(0)),
    }
}

pub(super) fn pop(store: &mut Store, args: Args<'_>, end: End, command: &'static str) -> Outcome {
    let wanted = match args {
        [_] => None,
        [_, number] => Some(count(number)?),
        _ => return Err(CommandError::Arity(command.to_owned())),
    };
    let Some(List(list)) = store.change(args[0])? else {
        return Ok(wanted.map_or(Reply::Nil, |_| Reply::NilArray));
    };
    wanted.map_or(Ok(()), |wanted| end.afford(list, wanted))?;
    let mut taken = std::iter::from_fn(|| end.take(list)).map(Reply::Bulk);
    let reply = match wanted {
        None => taken.next().unwrap_or(Reply::Nil),
        Some(wanted) => Reply::Array(taken.take(wanted).collect()),
    };
    store.remove_if_empty(args[0]);
    Ok(reply)
}

/// Moves an element to another list, or within one.
fn move_one(store: &mut Store, args: Args<'_>, from: End, to: End) -> Outcome {
    let Some(List(source)) = store.view().read(args[0])? else {
        return Ok(Reply::Nil);
    };
    store.view().read::<List>(args[1])?;
    from.afford(source, 1)?;
    let taken = store.change(args[0])?.and_then(|List(list)| from.take(list));
    let Some(element) = taken else {
        return Ok(Reply::Nil);
    };
    let List(list) = store.change_or_make(args[1])?;
    to.add(list, &element);
    store.remove_if_empty(args[0]);
    Ok(Reply::Bulk(element))
}

fn lset(store: &mut Store, args: Args<'_>) -> Outcome {
    let List(list) = store.change(args[0])?.ok_or(CommandError::NoSuchKey)?;
    let place = place(integer(args[1])?, list.len()).ok_or(CommandError::IndexOutOfRange)?;
    list.remove(place..place + 1);
    list.insert(place, args[2]);
    Ok(Reply::OK)
}

/// Removes up to this many equal elements: from the left, from the right if negative, all if zero.
fn lrem(store: &mut Store, args: Args<'_>) -> Outcome {
    let number = integer(args[1])?;
    let Some(List(list)) = store.change(args[0])? else {
        return Ok(Reply::Int(0));
    };
    let most = usize::try_from(number.unsigned_abs())
        .ok()
        .filter(|most| *most > 0);
    let (most, mut removed) = (most.unwrap_or(usize::MAX), 0);
    loop {
        let found = list.find(args[2], number < 0, usize::MAX);
        let mut going: Vec<usize> = found.take(REMOVAL_BATCH.min(most - removed)).collect();
        going.sort_unstable();
        for adjacent in going.chunk_by(|one, next| one + 1 == *next).rev() {
            list.remove(adjacent[0]..adjacent[0] + adjacent.len());
        }
        removed += going.len();
        if going.len() < REMOVAL_BATCH {
            break;
        }
    }
    store.remove_if_empty(args[0]);
    Ok(Reply::count(removed))
}

fn ltrim(store: &mut Store, args: Args<'_>) -> Outcome {
    let (start, stop) = (integer(args[1])?, integer(args[2])?);
    if let Some(List(list)) = store.change(args[0])? {
        let kept = index_range(start, stop, list.len());
        list.remove(kept.end..list.len());
        list.remove(0..kept.start);
        store.remove_if_empty(args[0]);
    }
    Ok(Reply::OK)
}

fn linsert(store: &mut Store, args: Args<'_>) -> Outcome {
    let after = match args[1] {
        word if is_word(word, "BEFORE") => false,
        word if is_word(word, "AFTER") => true,
        _ => return Err(CommandError::Syntax),
    };
    let Some(List(list)) = store.change(args[0])? else {
        return Ok(Reply::Int(0));
    };
    let Some(pivot) = list.find(args[2], false, usize::MAX).next() else {
        return Ok(Reply::Int(-1));
    };
    list.insert(pivot + usize::from(after), args[3]);
    Ok(Reply::count(list.len()))
}

fn lrange(view: View<'_>, args: Args<'_>) -> Outcome {
    let (start, stop) = (integer(args[1])?, integer(args[2])?);
    let Some(List(list)) = view.read(args[0])? else {
        return Ok(Reply::Array(vec![]));
    };
    view.room.bulks(list.range(index_range(start, stop, list.len())))
}

fn lindex(view: View<'_>, args: Args<'_>) -> Outcome {
    let Some(List(list)) = view.read(args[0])? else {
        return Ok(Reply::Nil);
    };
    let place = place(integer(args[1])?, list.len());
    Reply::try_maybe(place.and_then(|place| list.get(place)))
}

/// `LPOS key element [RANK first] [COUNT most] [MAXLEN compared]`. A limit of 0 is none.
fn lpos(view: View<'_>, args: Args<'_>) -> Outcome {
    const ZERO_RANK: &str = "ERR RANK can't be zero: use 1 to start from the first match, 2 from the \
        second ... or use negative to start from the end of the list";
    let limit = |text: &[u8], refusal| match count(text) {
        Ok(0) => Ok(usize::MAX),
        other => other.or(Err(CommandError::text(refusal))),
    };
    let (mut rank, mut most, mut compared) = (1, None, usize::MAX);
    for option in args[2..].chunks(2) {
        match (&option[0].to_ascii_uppercase()[..], &option[1..]) {
            (b"RANK", [b"0"]) => return Err(CommandError::text(ZERO_RANK)),
            (b"RANK", [number]) => rank = integer(number)?,
            (b"COUNT", [number]) => most = Some(limit(number, "ERR COUNT can't be negative")?),
            (b"MAXLEN", [number]) => compared = limit(number, "ERR MAXLEN can't be negative")?,
            _ => return Err(CommandError::Syntax),
        }
    }
    let empty = List::default();
    let List(list) = view.read(args[0])?.unwrap_or(&empty);
    let places = list.find(args[1], rank < 0, compared).map(Reply::count);
    let mut places = places.skip(usize::try_from(rank.unsigned_abs() - 1).unwrap_or(usize::MAX));
    match most {
        Some(most) => view.room.array(places.take(most)),
        None => Ok(places.next().unwrap_or(Reply::Nil)),
    }
}

/// Converts an index, which is negative from the end, to a position.
fn place(index: i64, len: usize) -> Option<usize> {
    let range = index_range(index, index, len);
    // A single index is not clamped to the list, unlike a range.
    let in_range = usize::try_from(index).map_or(index.unsigned_abs() <= len as u64, |index| index < len);
    in_range.then_some(range.start)
}
