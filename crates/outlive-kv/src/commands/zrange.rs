//! Ranges of sorted sets: by index, by score, by bytes; forwards and backwards.

use std::ops::Range;

use super::{Args, Outcome, is_word, put_result};
use crate::cow::{Blob, Item};
use crate::error::CommandError;
use crate::number::{float, float_text, index_range, integer};
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::zset::ZSet;

type Scored<'a> = (Item<'a>, f64);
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
    range(view, args, &zrange_options(args, true)?)
}

pub(super) fn zrangestore(store: &mut Store, args: Args<'_>) -> Outcome {
    let options = zrange_options(&args[1..], false)?;
    let found: ZSet = select(store.view(), &args[1..], &options)?.collect();
    Ok(put_result(store, args[0], found.len(), found))
}

fn zrange_options(args: Args<'_>, may_show_scores: bool) -> Result<RangeOptions, CommandError> {
    let mut options = RangeOptions {
        by: By::Index,
        reversed: false,
        with_scores: false,
        limit: None,
    };
    let mut rest = &args[3..];
    while let Some((word, after)) = rest.split_first() {
        rest = after;
        match word {
            word if is_word(word, "BYSCORE") && options.by != By::Bytes => options.by = By::Score,
            word if is_word(word, "BYLEX") && options.by != By::Score => options.by = By::Bytes,
            word if is_word(word, "REV") => options.reversed = true,
            word if is_word(word, "WITHSCORES") && !may_show_scores => return Err(CommandError::Syntax),
            word => rest = options.take_common(word, rest)?,
        }
    }
    if options.limit.is_some() && options.by == By::Index {
        return Err(CommandError::LimitByIndex);
    }
    if options.with_scores && options.by == By::Bytes {
        return Err(CommandError::ScoresByLex);
    }
    Ok(options)
}

pub(super) fn zrevrange(view: View<'_>, args: Args<'_>) -> Outcome {
    let with_scores = match &args[3..] {
        [] => false,
        [word] if is_word(word, "WITHSCORES") => true,
        _ => return Err(CommandError::Syntax),
    };
    range(
        view,
        args,
        &RangeOptions {
            by: By::Index,
            reversed: true,
            with_scores,
            limit: None,
        },
    )
}

pub(super) fn zrangebyscore(view: View<'_>, args: Args<'_>) -> Outcome {
    range_by(view, args, By::Score, false)
}

pub(super) fn zrevrangebyscore(view: View<'_>, args: Args<'_>) -> Outcome {
    range_by(view, args, By::Score, true)
}

pub(super) fn zrangebylex(view: View<'_>, args: Args<'_>) -> Outcome {
    range_by(view, args, By::Bytes, false)
}

pub(super) fn zrevrangebylex(view: View<'_>, args: Args<'_>) -> Outcome {
    range_by(view, args, By::Bytes, true)
}

pub(super) fn zcount(view: View<'_>, args: Args<'_>) -> Outcome {
    let (min, max) = (ScoreBorder::parse(args[1])?, ScoreBorder::parse(args[2])?);
    let Some(zset) = view.read::<ZSet>(args[0])? else {
        return Ok(Reply::Int(0));
    };
    Ok(Reply::count(ranks_between(zset, min, max).len()))
}

pub(super) fn zlexcount(view: View<'_>, args: Args<'_>) -> Outcome {
    let (min, max) = (BytesBorder::parse(args[1])?, BytesBorder::parse(args[2])?);
    let zset = view.read::<ZSet>(args[0])?;
    Ok(Reply::count(
        zset.map_or(0, |zset| bytes_between(zset, min, max).count()),
    ))
}

pub(super) fn zremrangebyrank(store: &mut Store, args: Args<'_>) -> Outcome {
    let (start, stop) = (integer(args[1])?, integer(args[2])?);
    remove(store, args[0], |zset| {
        members(zset.range(index_range(start, stop, zset.len())))
    })
}

pub(super) fn zremrangebyscore(store: &mut Store, args: Args<'_>) -> Outcome {
    let (min, max) = (ScoreBorder::parse(args[1])?, ScoreBorder::parse(args[2])?);
    remove(store, args[0], |zset| {
        members(zset.range(ranks_between(zset, min, max)))
    })
}

pub(super) fn zremrangebylex(store: &mut Store, args: Args<'_>) -> Outcome {
    let (min, max) = (BytesBorder::parse(args[1])?, BytesBorder::parse(args[2])?);
    remove(store, args[0], |zset| members(bytes_between(zset, min, max)))
}

fn members<'a>(found: impl Iterator<Item = Scored<'a>>) -> Vec<Blob> {
    found.map(|(member, _)| member.into()).collect()
}

fn remove(store: &mut Store, key: &[u8], choose: impl Fn(&ZSet) -> Vec<Blob>) -> Outcome {
    let Some(zset) = store.change::<ZSet>(key)? else {
        return Ok(Reply::Int(0));
    };
    let chosen = choose(zset);
    chosen.iter().for_each(|member| {
        zset.remove(member);
    });
    store.remove_if_empty(key);
    Ok(Reply::count(chosen.len()))
}

fn range_by(view: View<'_>, args: Args<'_>, by: By, reversed: bool) -> Outcome {
    let mut options = RangeOptions {
        by,
        reversed,
        with_scores: false,
        limit: None,
    };
    let mut rest = &args[3..];
    while let Some((word, after)) = rest.split_first() {
        rest = options.take_common(word, after)?;
    }
    if options.with_scores && by == By::Bytes {
        return Err(CommandError::ScoresByLex);
    }
    range(view, args, &options)
}

impl RangeOptions {
    /// Parses an option that all range commands have. Returns the remaining arguments.
    fn take_common<'a>(&mut self, word: &[u8], rest: Args<'a>) -> Result<Args<'a>, CommandError> {
        if is_word(word, "WITHSCORES") {
            self.with_scores = true;
            return Ok(rest);
        }
        match rest {
            [skip, take, rest @ ..] if is_word(word, "LIMIT") => {
                self.limit = Some((integer(skip)?, integer(take)?));
                Ok(rest)
            }
            _ => Err(CommandError::Syntax),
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
pub(super) fn show<'a>(found: impl Iterator<Item = Scored<'a>>, with_scores: bool) -> Reply {
    let shown = found.flat_map(|(member, score)| {
        let score = with_scores.then(|| Reply::bulk(float_text(score)));
        std::iter::once(Reply::bulk(member)).chain(score)
    });
    Reply::Array(shown.collect())
}

fn range(view: View<'_>, args: Args<'_>, options: &RangeOptions) -> Outcome {
    Ok(show(select(view, args, options)?, options.with_scores))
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
            let (min, max) = (ScoreBorder::parse(low)?, ScoreBorder::parse(high)?);
            zset?.map(|zset| options.limited(zset.range(ranks_between(zset, min, max))))
        }
        By::Bytes => {
            let (min, max) = (BytesBorder::parse(low)?, BytesBorder::parse(high)?);
            zset?.map(|zset| options.limited(bytes_between(zset, min, max)))
        }
    };
    Ok(found.unwrap_or_else(|| Box::new(std::iter::empty())))
}

/// The ranks of the members between two scores.
fn ranks_between(zset: &ZSet, min: ScoreBorder, max: ScoreBorder) -> Range<usize> {
    let from = zset.count_before(|score| !min.is_at_or_below(score));
    let to = zset.count_before(|score| max.is_at_or_above(score));
    from..to.max(from)
}

fn bytes_between<'a>(
    zset: &'a ZSet,
    min: BytesBorder<'a>,
    max: BytesBorder<'a>,
) -> impl DoubleEndedIterator<Item = Scored<'a>> {
    zset.iter()
        .filter(move |(member, _)| min.is_at_or_below(member) && max.is_at_or_above(member))
}

/// A bound by score: `1`, `(1`, `-inf`.
#[derive(Clone, Copy)]
struct ScoreBorder {
    score: f64,
    excluded: bool,
}

impl ScoreBorder {
    fn parse(text: &[u8]) -> Result<Self, CommandError> {
        let (text, excluded) = text.strip_prefix(b"(").map_or((text, false), |text| (text, true));
        let score = float(text).map_err(|_| CommandError::RangeNotAFloat)?;
        Ok(Self { score, excluded })
    }

    fn is_at_or_below(self, score: f64) -> bool {
        self.score < score || (!self.excluded && self.score == score)
    }

    fn is_at_or_above(self, score: f64) -> bool {
        self.score > score || (!self.excluded && self.score == score)
    }
}

/// A bound by bytes: `[a`, `(a`, `-`, `+`.
#[derive(Clone, Copy)]
enum BytesBorder<'a> {
    Lowest,
    Highest,
    At { bytes: &'a [u8], excluded: bool },
}

impl<'a> BytesBorder<'a> {
    fn parse(text: &'a [u8]) -> Result<Self, CommandError> {
        match text {
            b"-" => Ok(Self::Lowest),
            b"+" => Ok(Self::Highest),
            [b'[', bytes @ ..] => Ok(Self::At {
                bytes,
                excluded: false,
            }),
            [b'(', bytes @ ..] => Ok(Self::At {
                bytes,
                excluded: true,
            }),
            _ => Err(CommandError::RangeNotAString),
        }
    }

    fn is_at_or_below(&self, member: &[u8]) -> bool {
        match self {
            Self::Lowest => true,
            Self::Highest => false,
            Self::At { bytes, excluded } => *bytes < member || (!excluded && *bytes == member),
        }
    }

    fn is_at_or_above(&self, member: &[u8]) -> bool {
        match self {
            Self::Lowest => false,
            Self::Highest => true,
            Self::At { bytes, excluded } => *bytes > member || (!excluded && *bytes == member),
        }
    }
}
