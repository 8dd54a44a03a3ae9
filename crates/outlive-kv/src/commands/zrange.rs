//! Ranges of sorted sets: by index, by score, by bytes; forwards and backwards.

use std::ops::Range;

use super::{Args, Outcome, is_word, put_result};
use crate::cow::Blob;
use crate::error::CommandError;
use crate::memory;
use crate::number::{float, float_text, index_range, integer};
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::zset::{Scored, ZSet};

/// A removal holds the names of so many members at a time.
const REMOVAL_BATCH: usize = 256;

type Selection<'a> = Box<dyn Iterator<Item = Scored<'a>> + 'a>;

#[derive(Clone, Copy, PartialEq)]
enum By {
    Index,
    Score,
    Bytes,
}

/// Which members to return, and in which form.
struct RangeOptions {
    by: By,
    reversed: bool,
    with_scores: bool,
    /// Members to skip, and members to return (all if negative).
    limit: Option<(i64, i64)>,
}

pub(super) fn zrange(view: View<'_>, args: Args<'_>) -> Outcome {
    range(view, args, None)
}

pub(super) fn zrangestore(store: &mut Store, args: Args<'_>) -> Outcome {
    let options = RangeOptions::parse(&args[4..], None, false)?;
    let found = collect(select(store.view(), &args[1..], &options)?)?;
    Ok(put_result(store, args[0], found.len(), found))
}

pub(super) fn zrevrange(view: View<'_>, args: Args<'_>) -> Outcome {
    range(view, args, Some((By::Index, true)))
}

pub(super) fn zrangebyscore(view: View<'_>, args: Args<'_>) -> Outcome {
    range(view, args, Some((By::Score, false)))
}

pub(super) fn zrevrangebyscore(view: View<'_>, args: Args<'_>) -> Outcome {
    range(view, args, Some((By::Score, true)))
}

pub(super) fn zrangebylex(view: View<'_>, args: Args<'_>) -> Outcome {
    range(view, args, Some((By::Bytes, false)))
}

pub(super) fn zrevrangebylex(view: View<'_>, args: Args<'_>) -> Outcome {
    range(view, args, Some((By::Bytes, true)))
}

pub(super) fn zcount(view: View<'_>, args: Args<'_>) -> Outcome {
    let (min, max) = (score_border(args[1])?, score_border(args[2])?);
    let Some(zset) = view.read::<ZSet>(args[0])? else {
        return Ok(Reply::Int(0));
    };
    Ok(Reply::count(ranks_between(zset, min, max).len()))
}

pub(super) fn zlexcount(view: View<'_>, args: Args<'_>) -> Outcome {
    let (min, max) = (bytes_border(args[1])?, bytes_border(args[2])?);
    let zset = view.read::<ZSet>(args[0])?;
    Ok(Reply::count(
        zset.map_or(0, |zset| bytes_between(zset, min, max).count()),
    ))
}

pub(super) fn zremrangebyrank(store: &mut Store, args: Args<'_>) -> Outcome {
    let (start, stop) = (integer(args[1])?, integer(args[2])?);
    remove(
        store,
        args[0],
        |zset| index_range(start, stop, zset.len()),
        |_| true,
    )
}

pub(super) fn zremrangebyscore(store: &mut Store, args: Args<'_>) -> Outcome {
    let (min, max) = (score_border(args[1])?, score_border(args[2])?);
    remove(store, args[0], |zset| ranks_between(zset, min, max), |_| true)
}

pub(super) fn zremrangebylex(store: &mut Store, args: Args<'_>) -> Outcome {
    let (min, max) = (bytes_border(args[1])?, bytes_border(args[2])?);
    let is_between = |member: &[u8]| min.is_at_or_below(member) && max.is_at_or_above(member);
    remove(store, args[0], |zset| ranks_around(zset, min, max), is_between)
}

/// Removes the chosen members among some ranks, from the lowest on.
fn remove(
    store: &mut Store,
    key: &[u8],
    ranks: impl FnOnce(&ZSet) -> Range<usize>,
    is_chosen: impl Fn(&[u8]) -> bool,
) -> Outcome {
    let Some(zset) = store.change::<ZSet>(key)? else {
        return Ok(Reply::Int(0));
    };
    let (mut ranks, before) = (ranks(zset), zset.len());
    while !ranks.is_empty() {
        let end = ranks.end.min(ranks.start + REMOVAL_BATCH);
        let members = zset.range(ranks.start..end).map(|(member, _)| member);
        let chosen: Vec<Blob> = members
            .filter(|member| is_chosen(member))
            .map(Blob::from)
            .collect();
        chosen.iter().for_each(|member| _ = zset.remove(member));
        ranks = end - chosen.len()..ranks.end - chosen.len();
    }
    let removed = before - zset.len();
    store.remove_if_empty(key);
    Ok(Reply::count(removed))
}

/// A sorted set of these members, if there is memory for it.
pub(super) fn collect<'a>(members: impl Iterator<Item = Scored<'a>>) -> Result<ZSet, CommandError> {
    memory::build(members, |(member, _)| member.len(), |all| all.collect())
}

impl RangeOptions {
    /// `named` is the kind and direction of the range, if the command's name gives them.
    fn parse(args: Args<'_>, named: Option<(By, bool)>, may_show_scores: bool) -> Result<Self, CommandError> {
        let (mut by, mut reversed) = named.unwrap_or((By::Index, false));
        let (mut words, mut with_scores, mut limit) = (args.iter(), false, None);
        while let Some(word) = words.next() {
            match word {
                word if is_word(word, "WITHSCORES") && may_show_scores => with_scores = true,
                word if is_word(word, "LIMIT") => {
                    let (skip, take) = words.next().zip(words.next()).ok_or(CommandError::Syntax)?;
                    limit = Some((integer(skip)?, integer(take)?));
                }
                _ if named.is_some() => return Err(CommandError::Syntax),
                word if is_word(word, "BYSCORE") && by != By::Bytes => by = By::Score,
                word if is_word(word, "BYLEX") && by != By::Score => by = By::Bytes,
                word if is_word(word, "REV") => reversed = true,
                _ => return Err(CommandError::Syntax),
            }
        }
        match by {
            By::Index if limit.is_some() => Err(CommandError::LimitByIndex),
            By::Bytes if with_scores => Err(CommandError::ScoresByLex),
            _ => Ok(Self {
                by,
                reversed,
                with_scores,
                limit,
            }),
        }
    }

    /// Applies the direction and the limit to members in ascending order.
    fn limited<'a>(&self, found: impl DoubleEndedIterator<Item = Scored<'a>> + 'a) -> Selection<'a> {
        let (skip, take) = self.limit.unwrap_or((0, -1));
        let take = usize::try_from(take).unwrap_or(usize::MAX);
        // A negative offset selects nothing, as in Redis.
        let (skip, take) = usize::try_from(skip).map_or((0, 0), |skip| (skip, take));
        match self.reversed {
            false => Box::new(found.skip(skip).take(take)),
            true => Box::new(found.rev().skip(skip).take(take)),
        }
    }
}

/// A reply with these members, each followed by its score if the client wants that.
pub(super) fn show<'a>(
    view: View<'_>,
    found: impl Iterator<Item = Scored<'a>>,
    with_scores: bool,
) -> Outcome {
    if !with_scores {
        return view.room.bulks(found.map(|(member, _)| member));
    }
    let both = |(member, score): Scored<'a>| [member.to_vec(), float_text(score).into_bytes()];
    view.room.bulks(found.flat_map(both))
}

fn range(view: View<'_>, args: Args<'_>, named: Option<(By, bool)>) -> Outcome {
    let options = RangeOptions::parse(&args[3..], named, true)?;
    show(view, select(view, args, &options)?, options.with_scores)
}

fn select<'a>(view: View<'a>, args: Args<'a>, options: &RangeOptions) -> Result<Selection<'a>, CommandError> {
    // With `REV` the client names the higher bound first, except for a range by index.
    let (low, high) = match (options.by, options.reversed) {
        (By::Index, _) | (_, false) => (args[1], args[2]),
        (_, true) => (args[2], args[1]),
    };
    let zset = view.read::<ZSet>(args[0]);
    let found = match options.by {
        By::Index => {
            let (start, stop) = (integer(low)?, integer(high)?);
            zset?.map(|zset| {
                let (wanted, len) = (index_range(start, stop, zset.len()), zset.len());
                let mirrored = len - wanted.end..len - wanted.start;
                options.limited(zset.range(if options.reversed { mirrored } else { wanted }))
            })
        }
        By::Score => {
            let (min, max) = (score_border(low)?, score_border(high)?);
            zset?.map(|zset| options.limited(zset.range(ranks_between(zset, min, max))))
        }
        By::Bytes => {
            let (min, max) = (bytes_border(low)?, bytes_border(high)?);
            zset?.map(|zset| options.limited(bytes_between(zset, min, max)))
        }
    };
    Ok(found.unwrap_or_else(|| Box::new(std::iter::empty())))
}

/// The ranks of the members between two scores.
fn ranks_between(zset: &ZSet, min: Border<f64>, max: Border<f64>) -> Range<usize> {
    let from = zset.count_before(|(score, _)| !min.is_at_or_below(score));
    let to = zset.count_before(|(score, _)| max.is_at_or_above(score));
    from..to.max(from)
}

fn bytes_between<'a>(
    zset: &'a ZSet,
    min: Border<&'a [u8]>,
    max: Border<&'a [u8]>,
) -> impl DoubleEndedIterator<Item = Scored<'a>> {
    zset.range(ranks_around(zset, min, max))
        .filter(move |(member, _)| min.is_at_or_below(member) && max.is_at_or_above(member))
}

/// Ranks that include the members between two strings.
fn ranks_around(zset: &ZSet, min: Border<&[u8]>, max: Border<&[u8]>) -> Range<usize> {
    let (len, lowest) = (zset.len(), zset.range(0..1).next().map(|(_, score)| score));
    // Members are in the order of their bytes only if all have one score.
    if zset.count_before(|(score, _)| Some(score) == lowest) < len {
        return 0..len;
    }
    zset.count_before(|(_, member)| !min.is_at_or_below(member))
        ..zset.count_before(|(_, member)| max.is_at_or_above(member))
}

/// An end of a range of scores or of bytes.
#[derive(Clone, Copy)]
enum Border<T> {
    Lowest,
    Highest,
    Included(T),
    Excluded(T),
}

impl<T: Copy + PartialOrd> Border<T> {
    fn is_at_or_below(self, value: T) -> bool {
        match self {
            Self::Lowest => true,
            Self::Highest => false,
            Self::Included(own) => own <= value,
            Self::Excluded(own) => own < value,
        }
    }

    fn is_at_or_above(self, value: T) -> bool {
        match self {
            Self::Lowest => false,
            Self::Highest => true,
            Self::Included(own) => own >= value,
            Self::Excluded(own) => own > value,
        }
    }
}

/// Parses `1`, `(1` or `-inf`.
fn score_border(text: &[u8]) -> Result<Border<f64>, CommandError> {
    let border = match text {
        [b'(', score @ ..] => float(score).map(Border::Excluded),
        score => float(score).map(Border::Included),
    };
    border.or(Err(CommandError::RangeNotAFloat))
}

fn bytes_border(text: &[u8]) -> Result<Border<&[u8]>, CommandError> {
    match text {
        b"-" => Ok(Border::Lowest),
        b"+" => Ok(Border::Highest),
        [b'[', bytes @ ..] => Ok(Border::Included(bytes)),
        [b'(', bytes @ ..] => Ok(Border::Excluded(bytes)),
        _ => Err(CommandError::RangeNotAString),
    }
}
