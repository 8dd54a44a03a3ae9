//! Intersections, unions and differences of sorted sets. A set counts as one whose scores are 1.

use super::{
    Args, Command, NO_KEYS, ONE_KEY, Outcome, counted_keys, is_word, put_result, read, write, zrange,
};
use crate::error::CommandError;
use crate::memory;
use crate::number::{count, float, integer};
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::value::Set;
use crate::zset::{Scored, ZSet};

pub(super) const COMMANDS: &[Command] = &[
    read("zunion", -3, NO_KEYS, |view, args| show(view, args, UNION)).keys_by(counted_keys),
    read("zinter", -3, NO_KEYS, |view, args| show(view, args, INTER)).keys_by(counted_keys),
    read("zdiff", -3, NO_KEYS, |view, args| show(view, args, DIFF)).keys_by(counted_keys),
    read("zintercard", -3, NO_KEYS, zintercard).keys_by(counted_keys),
    write("zunionstore", -4, ONE_KEY, |store, args| put(store, args, UNION)).keys_by(sources),
    write("zinterstore", -4, ONE_KEY, |store, args| put(store, args, INTER)).keys_by(sources),
    write("zdiffstore", -4, ONE_KEY, |store, args| put(store, args, DIFF)).keys_by(sources),
];

/// The name of a command, and how it combines its inputs.
type Operation = (&'static str, fn(&Query<'_>) -> Result<ZSet, CommandError>);

const UNION: Operation = ("zunion", union);
const INTER: Operation = ("zinter", |query| zrange::collect(common(query)));
const DIFF: Operation = ("zdiff", difference);

fn sources(args: Args<'_>) -> Vec<&[u8]> {
    counted_keys(args.get(1..).unwrap_or_default())
}

fn show(view: View<'_>, args: Args<'_>, (name, combine): Operation) -> Outcome {
    let query = Query::parse(view, args, name, "")?;
    zrange::show(view, combine(&query)?.iter(), query.with_scores)
}

fn put(store: &mut Store, args: Args<'_>, (name, combine): Operation) -> Outcome {
    let found = combine(&Query::parse(store.view(), &args[1..], name, "store")?)?;
    Ok(put_result(store, args[0], found.len(), found))
}

fn zintercard(view: View<'_>, args: Args<'_>) -> Outcome {
    let query = Query::parse(view, args, INTER.0, "card")?;
    let most = if query.limit == 0 { usize::MAX } else { query.limit };
    Ok(Reply::count(common(&query).take(most).count()))
}

fn union(query: &Query<'_>) -> Result<ZSet, CommandError> {
    let members = query.inputs.iter().flat_map(|input| input.iter());
    let add = |mut all: ZSet, (member, score): Scored<'_>| {
        let old = all.score(&member);
        all.insert(&member, old.map_or(score, |old| (query.aggregate)(old, score)));
        all
    };
    memory::build(
        members,
        |(member, _)| member.len(),
        |all| all.fold(ZSet::default(), add),
    )
}

/// The members that all inputs have.
fn common<'a>(query: &Query<'a>) -> impl Iterator<Item = Scored<'a>> {
    query.inputs[0].iter().filter_map(|(member, score)| {
        let add = |sum, input: &Input<'_>| Some((query.aggregate)(sum, input.score(&member)?));
        Some((member, query.inputs[1..].iter().try_fold(score, add)?))
    })
}

fn difference(query: &Query<'_>) -> Result<ZSet, CommandError> {
    let (first, others) = (query.inputs[0], &query.inputs[1..]);
    let is_left = |member: &[u8]| others.iter().all(|input| input.score(member).is_none());
    zrange::collect(first.iter().filter(|(member, _)| is_left(member)))
}

/// The arguments of a command, with the values of its keys.
struct Query<'a> {
    /// Never empty.
    inputs: Vec<Input<'a>>,
    aggregate: fn(f64, f64) -> f64,
    with_scores: bool,
    limit: usize,
}

impl<'a> Query<'a> {
    /// Parses `number key … option …`. The command's name consists of `name` and `suffix`.
    fn parse(view: View<'a>, args: Args<'_>, name: &str, suffix: &str) -> Result<Self, CommandError> {
        let Ok(number @ 1..) = usize::try_from(integer(args[0])?) else {
            let text = format!("ERR at least 1 input key is needed for '{name}{suffix}' command");
            return Err(CommandError::formatted(text));
        };
        let (keys, mut options) = args[1..].split_at_checked(number).ok_or(CommandError::Syntax)?;
        let inputs = keys.iter().map(|key| Input::read(view, key));
        let mut query = Self {
            inputs: inputs.collect::<Result<_, _>>()?,
            aggregate: sum,
            with_scores: false,
            limit: 0,
        };
        let has_weights = name != DIFF.0 && suffix != "card";
        while let Some((word, rest)) = options.split_first() {
            options = match (&word.to_ascii_uppercase()[..], rest) {
                (b"WEIGHTS", _) if has_weights && rest.len() >= number => {
                    for (input, weight) in query.inputs.iter_mut().zip(rest) {
                        input.weight =
                            float(weight).or(Err(CommandError::text("ERR weight value is not a float")))?;
                    }
                    &rest[number..]
                }
                (b"AGGREGATE", [how, rest @ ..]) if has_weights => {
                    query.aggregate = match how {
                        how if is_word(how, "SUM") => sum,
                        how if is_word(how, "MIN") => f64::min,
                        how if is_word(how, "MAX") => f64::max,
                        _ => return Err(CommandError::Syntax),
                    };
                    rest
                }
                (b"WITHSCORES", _) if suffix.is_empty() => {
                    query.with_scores = true;
                    rest
                }
                (b"LIMIT", [most, rest @ ..]) if suffix == "card" => {
                    query.limit = count(most).or(Err(CommandError::NegativeLimit))?;
                    rest
                }
                _ => return Err(CommandError::Syntax),
            };
        }
        // An intersection walks only the smallest input. Redis also adds the scores in this order,
        // which decides how their sum is rounded.
        if name != DIFF.0 {
            query.inputs.sort_by_key(|input| input.len());
        }
        Ok(query)
    }
}

/// The value of one key: a set, a sorted set, or neither if the key does not exist.
#[derive(Clone, Copy)]
struct Input<'a> {
    set: Option<&'a Set>,
    zset: Option<&'a ZSet>,
    weight: f64,
}

impl<'a> Input<'a> {
    fn read(view: View<'a>, key: &[u8]) -> Result<Self, CommandError> {
        let (set, zset) = match view.read(key) {
            Ok(zset) => (None, zset),
            Err(_) => (view.read(key)?, None),
        };
        Ok(Self {
            set,
            zset,
            weight: 1.0,
        })
    }

    fn len(self) -> usize {
        self.set.map_or(0, |set| set.0.len()) + self.zset.map_or(0, ZSet::len)
    }

    /// The members with their weighted scores.
    fn iter(self) -> impl Iterator<Item = Scored<'a>> {
        let plain = self.set.into_iter().flat_map(|set| set.0.iter());
        let scored = self.zset.into_iter().flat_map(ZSet::iter);
        let all = scored.chain(plain.map(|(member, ())| (member, 1.0)));
        all.map(move |(member, score)| (member, zero_if_nan(score * self.weight)))
    }

    /// A member's weighted score. It may be NaN, which no aggregate passes on.
    fn score(self, member: &[u8]) -> Option<f64> {
        match self.set {
            Some(Set(set)) => set.contains_key(member).then_some(self.weight),
            None => Some(self.zset?.score(member)? * self.weight),
        }
    }
}

fn sum(one: f64, other: f64) -> f64 {
    zero_if_nan(one + other)
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}
