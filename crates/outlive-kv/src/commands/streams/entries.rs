//! Adding, listing and removing a stream's entries.

use super::{ids, or_all, require, unsigned};
use crate::commands::{Args, Outcome, is_word};
use crate::error::CommandError;
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::stream::{Id, Keep, Stream};

/// Most entries that approximate trimming removes without `LIMIT`, as in Redis.
const DEFAULT_LIMIT: usize = 10_000;

pub(super) fn xadd(store: &mut Store, args: Args<'_>) -> Outcome {
    let (key, now_ms) = (args[0], store.now_ms());
    let (options, mut rest) = Options::parse(&args[1..], true)?;
    let wanted = rest.split_off_first().map(|id| NewId::parse(id)).transpose()?;
    let limit = options.limit()?;
    let (Some(wanted), (fields @ [_, ..], [])) = (wanted, rest.as_chunks()) else {
        return Err(CommandError::Arity("xadd".into()));
    };
    require(
        wanted != NewId::Exactly(Id::ZERO),
        "ERR The ID specified in XADD must be greater than 0-0",
    )?;
    if options.must_exist && store.view().entry(key).is_none() {
        return Ok(Reply::Nil);
    }
    // A new stream accepts every id, so an error leaves none behind.
    let log = &mut store.change_or_make::<Stream>(key)?.log;
    let id = wanted.after(log.last_id, now_ms)?;
    log.add(id, fields);
    if let Some(keep) = options.keep {
        log.trim(keep, limit);
    }
    Ok(id.into())
}

/// The place of the `*` among the arguments of `XADD`, if they have one for the id.
pub(crate) fn place_of_star(args: Args<'_>) -> Option<usize> {
    let (_, rest) = Options::parse(&args[1..], true).ok()?;
    matches!(rest, [b"*", ..]).then(|| args.len() - rest.len())
}

/// The id for which that `*` stands at this time.
pub(crate) fn next_id(view: View<'_>, key: &[u8], now_ms: u64) -> Option<Id> {
    let last = view
        .read::<Stream>(key)
        .ok()?
        .map_or(Id::ZERO, |it| it.log.last_id);
    NewId::Now.after(last, now_ms).ok()
}

pub(super) fn xtrim(store: &mut Store, args: Args<'_>) -> Outcome {
    let (options, []) = Options::parse(&args[1..], false)? else {
        return Err(CommandError::Syntax);
    };
    require(
        options.keep.is_some() || options.limit != Some(0),
        "ERR syntax error, XTRIM must be called with a trimming strategy",
    )?;
    let limit = options.limit()?;
    let found = store.change::<Stream>(args[0])?.zip(options.keep);
    Ok(Reply::count(
        found.map_or(0, |(stream, keep)| stream.log.trim(keep, limit)),
    ))
}

pub(super) fn xdel(store: &mut Store, args: Args<'_>) -> Outcome {
    let Some(stream) = store.change::<Stream>(args[0])? else {
        return Ok(Reply::Int(0));
    };
    let deleted = ids(&args[1..])?.into_iter().filter(|id| stream.log.delete(*id));
    Ok(Reply::count(deleted.count()))
}

pub(super) fn xsetid(store: &mut Store, args: Args<'_>) -> Outcome {
    let (id, mut added, mut deleted) = (Id::parse(args[1])?, None::<u64>, Id::ZERO);
    for option in args[2..].chunks(2) {
        match option {
            [name, value] if is_word(name, "entriesadded") => {
                added = unsigned(value)?;
                require(added.is_some(), "ERR entries_added must be positive")?;
            }
            [name, value] if is_word(name, "maxdeletedid") => {
                deleted = Id::parse(value)?;
                require(
                    deleted <= id,
                    "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
                )?;
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    let Stream { log, .. } = store.change(args[0])?.ok_or(CommandError::NoSuchKey)?;
    require(
        log.entries.last_id() <= id,
        "ERR The ID specified in XSETID is smaller than the target stream top item",
    )?;
    require(
        added.is_none_or(|added| added >= log.entries.len() as u64),
        "ERR The entries_added specified in XSETID is smaller than the target stream length",
    )?;
    log.last_id = id;
    log.entries_added = added.unwrap_or(log.entries_added);
    if deleted != Id::ZERO {
        log.max_deleted_id = deleted;
    }
    Ok(Reply::OK)
}

pub(super) fn xlen(view: View<'_>, args: Args<'_>) -> Outcome {
    let stream = view.read::<Stream>(args[0])?;
    Ok(Reply::count(stream.map_or(0, |stream| stream.log.entries.len())))
}

pub(super) fn range(view: View<'_>, args: Args<'_>, backwards: bool) -> Outcome {
    let (start, end) = if backwards { (2, 1) } else { (1, 2) };
    let (start, end) = (Id::parse_start(args[start])?, Id::parse_end(args[end])?);
    let mut count = usize::MAX;
    for option in args[3..].chunks(2) {
        match option {
            [name, value] if is_word(name, "count") => count = unsigned(value)?.unwrap_or(0),
            _ => return Err(CommandError::Syntax),
        }
    }
    let stream = view.read::<Stream>(args[0])?;
    let Some(all) = stream.map(|stream| &stream.log.entries) else {
        return Ok(Reply::Array(vec![]));
    };
    let (earlier, later) = (all.back_from(end), all.from(start));
    match backwards {
        _ if count == 0 => Ok(Reply::NilArray),
        true => (view.room).array(
            earlier
                .take_while(|one| one.id >= start)
                .take(count)
                .map(Reply::from),
        ),
        false => (view.room).array(later.take_while(|one| one.id <= end).take(count).map(Reply::from)),
    }
}

/// The id argument of `XADD`: `*`, `MS-*` or an id.
#[derive(Clone, Copy, PartialEq)]
enum NewId {
    Now,
    At(u64),
    Exactly(Id),
}

impl NewId {
    fn parse(text: &[u8]) -> Result<Self, CommandError> {
        match text {
            b"*" => Ok(Self::Now),
            [ms @ .., b'-', b'*'] if !ms.contains(&b'-') => Ok(Self::At(Id::parse(ms)?.ms)),
            _ => Id::parse(text).map(Self::Exactly),
        }
    }

    fn after(self, last: Id, now_ms: u64) -> Result<Id, CommandError> {
        let exhausted = "ERR The stream has exhausted the last possible ID, unable to add more items";
        let next = last.next().ok_or(CommandError::text(exhausted))?;
        let id = match self {
            Self::Now => next.max(Id::new(now_ms, 0)),
            Self::At(ms) if ms == next.ms => next,
            Self::At(ms) => Id::new(ms, 0),
            Self::Exactly(id) => id,
        };
        require(
            id > last,
            "ERR The ID specified in XADD is equal or smaller than the target stream top item",
        )?;
        Ok(id)
    }
}

/// The options of `XADD` and `XTRIM`.
#[derive(Default)]
struct Options {
    keep: Option<Keep>,
    is_approximate: bool,
    limit: Option<usize>,
    must_exist: bool,
}

impl Options {
    /// Reads the leading options, and returns the words after them.
    fn parse(mut rest: Args<'_>, adds: bool) -> Result<(Self, Args<'_>), CommandError> {
        let mut options = Self::default();
        loop {
            rest = match rest {
                [name, value, after @ ..] if is_word(name, "maxlen") || is_word(name, "minid") => {
                    require(
                        options.keep.is_none(),
                        "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
                    )?;
                    options.is_approximate = *value == b"~";
                    let signed = after.split_first().filter(|_| matches!(*value, b"~" | b"="));
                    let (value, after) = signed.unwrap_or((value, after));
                    options.keep = match is_word(name, "maxlen") {
                        true => unsigned(value)?.map(Keep::Last),
                        false => Some(Keep::From(Id::parse(value)?)),
                    };
                    require(options.keep.is_some(), "ERR The MAXLEN argument must be >= 0.")?;
                    after
                }
                [name, value, after @ ..] if is_word(name, "limit") => {
                    options.limit = unsigned(value)?;
                    require(options.limit.is_some(), "ERR The LIMIT argument must be >= 0.")?;
                    after
                }
                [name, after @ ..] if adds && is_word(name, "nomkstream") => {
                    options.must_exist = true;
                    after
                }
                _ => return Ok((options, rest)),
            };
        }
    }

    /// Most entries to remove, if trimming is approximate.
    fn limit(&self) -> Result<Option<usize>, CommandError> {
        let error = match self.limit {
            limit if self.is_approximate => return Ok(Some(limit.map_or(DEFAULT_LIMIT, or_all))),
            None => return Ok(None),
            Some(1..) if self.keep.is_none() => {
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
            }
            Some(_) => "ERR syntax error, LIMIT cannot be used without the special ~ option",
        };
        Err(CommandError::text(error))
    }
}
