//! The types that RESP3 has for the reply to each command.

use super::Reply;

/// How a command's reply in RESP3 differs from that in RESP2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// As in RESP2, except for nulls.
    Plain,
    /// A floating-point number.
    Double,
    Set,
    /// A message that is not the reply to a command.
    Push,
    /// Alternating fields and values become a map. The last value has this shape.
    Map(&'static Shape),
    /// An array of pairs becomes a map.
    PairsAsMap,
    /// Alternating names and values become an array of pairs. The values have this shape.
    Pairs(&'static Shape),
    /// An array whose items have this shape.
    All(&'static Shape),
    /// An array whose last item has this shape.
    Last(&'static Shape),
    /// The replies to the commands of a transaction.
    Each(Vec<Shape>),
}

const MAP: Shape = Shape::Map(&Shape::Plain);
const MAPS: Shape = Shape::All(&MAP);
const SCORED: Shape = Shape::Pairs(&Shape::Double);
const ONE_SCORED: Shape = Shape::Last(&Shape::Double);
/// A key, and the members that were taken from it.
const POPPED: Shape = Shape::Last(&Shape::All(&ONE_SCORED));
/// A stream ends with its groups, and a group with its consumers.
const FULL_STREAM: Shape = Shape::Map(&Shape::All(&Shape::Map(&MAPS)));

impl Shape {
    /// The shape of the reply to a command. `words` begins with its name.
    pub(crate) fn of(words: &[&[u8]]) -> Self {
        let upper = |at: usize| words.get(at).map(|word| word.to_ascii_uppercase());
        let has = |from: usize, name: &[u8]| {
            words
                .iter()
                .skip(from)
                .any(|word| word.eq_ignore_ascii_case(name))
        };
        let after_keys = || crate::number::count(words[1]).unwrap_or(0).saturating_add(2);
        match (&upper(0).unwrap_or_default()[..], upper(1).as_deref()) {
            (b"HELLO" | b"HGETALL", _) | (b"CONFIG", Some(b"GET")) | (b"COMMAND", Some(b"DOCS")) => MAP,
            (b"XINFO", Some(b"STREAM")) if has(3, b"FULL") => FULL_STREAM,
            (b"SENTINEL", Some(b"MASTER")) | (b"XINFO", Some(b"STREAM")) => MAP,
            (b"SENTINEL", Some(b"MASTERS" | b"SENTINELS")) | (b"XINFO", Some(b"GROUPS" | b"CONSUMERS")) => {
                MAPS
            }
            (b"XREAD" | b"XREADGROUP", _) => Self::PairsAsMap,
            (b"SUBSCRIBE" | b"PSUBSCRIBE" | b"UNSUBSCRIBE" | b"PUNSUBSCRIBE", _) => Self::Push,
            (b"SSUBSCRIBE" | b"SUNSUBSCRIBE", _) => Self::Push,
            (b"SMEMBERS" | b"SPOP" | b"SINTER" | b"SUNION" | b"SDIFF", _) => Self::Set,
            (b"HRANDFIELD", _) if has(3, b"WITHVALUES") => Self::Pairs(&Self::Plain),
            (b"ZSCORE" | b"ZINCRBY", _) => Self::Double,
            (b"ZADD", _) if has(2, b"INCR") => Self::Double,
            (b"ZMSCORE", _) => Self::All(&Self::Double),
            (b"ZPOPMIN" | b"ZPOPMAX", _) if words.len() > 2 => SCORED,
            (b"ZPOPMIN" | b"ZPOPMAX" | b"BZPOPMIN" | b"BZPOPMAX", _) => ONE_SCORED,
            (b"ZMPOP" | b"BZMPOP", _) => POPPED,
            (b"ZUNION" | b"ZINTER" | b"ZDIFF", Some(_)) if has(after_keys(), b"WITHSCORES") => SCORED,
            (b"ZRANGE" | b"ZREVRANGE" | b"ZRANGEBYSCORE" | b"ZREVRANGEBYSCORE" | b"ZRANDMEMBER", _)
                if has(2, b"WITHSCORES") =>
            {
                SCORED
            }
            _ => Self::Plain,
        }
    }

    /// The shape of one item of an array that has `count` items in RESP2.
    pub(crate) fn item(&self, at: usize, count: usize) -> &Self {
        match self {
            Self::All(shape) => shape,
            Self::Pairs(shape) if at % 2 == 1 => shape,
            Self::Map(shape) | Self::Last(shape) if at + 1 == count => shape,
            Self::Each(shapes) if at < shapes.len() => &shapes[at],
            _ => &Self::Plain,
        }
    }

    /// Gives a command's reply the types of RESP3, for a script that asks for them.
    pub(crate) fn typed(&self, reply: Reply) -> Reply {
        let items = match reply {
            Reply::Array(items) => items,
            Reply::Bulk(text) if *self == Self::Double => return Reply::Double(text),
            other => return other,
        };
        let count = items.len();
        let typed = |(at, item)| self.item(at, count).typed(item);
        let items = items.into_iter().enumerate().map(typed);
        let both = |pair| match pair {
            Reply::Array(both) => both,
            other => vec![other],
        };
        match self {
            Self::Set => Reply::Set(items.collect()),
            Self::Map(_) => Reply::Map(items.collect()),
            Self::PairsAsMap => Reply::Map(items.flat_map(both).collect()),
            Self::Pairs(_) => Reply::pairs(items),
            _ => Reply::Array(items.collect()),
        }
    }
}
