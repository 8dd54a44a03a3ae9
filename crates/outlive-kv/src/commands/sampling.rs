//! Random members of sets and sorted sets, and random fields of hashes.

use super::{Args, Command, ONE_KEY, Outcome, is_word, read};
use crate::error::CommandError;
use crate::limits::MAX_REPLY_BYTES;
use crate::memory::afford;
use crate::number::{float_text, integer};
use crate::random::Random;
use crate::reply::Reply;
use crate::store::View;
use crate::value::{Hash, Set};
use crate::zset::ZSet;

pub(super) const COMMANDS: &[Command] = &[
    read("srandmember", -2, ONE_KEY, srandmember).random(),
    read("hrandfield", -2, ONE_KEY, hrandfield).random(),
    read("zrandmember", -2, ONE_KEY, zrandmember).random(),
];

/// Most members that one call repeats.
const MAX_REPEATED: u64 = 1 << 20;
/// The memory that the choice of different members takes for each.
const CHOICE_BYTES: usize = 32;

fn srandmember(view: View<'_>, args: Args<'_>) -> Outcome {
    let wanted = match args {
        [_] => None,
        [_, number] => Some(integer(number)?),
        _ => return Err(CommandError::Syntax),
    };
    let set = view.read::<Set>(args[0])?;
    sample(view, wanted, set.map_or(0, |set| set.0.len()), |place| {
        Some((Reply::bulk(set?.0.get_index(place)?.0), None))
    })
}

fn hrandfield(view: View<'_>, args: Args<'_>) -> Outcome {
    let (wanted, with_values) = parse(args, "WITHVALUES")?;
    let hash = view.read::<Hash>(args[0])?;
    sample(view, wanted, hash.map_or(0, |hash| hash.0.len()), |place| {
        let (field, value) = hash?.0.get_index(place)?;
        Some((Reply::bulk(field), with_values.then(|| Reply::bulk(value))))
    })
}

fn zrandmember(view: View<'_>, args: Args<'_>) -> Outcome {
    let (wanted, with_scores) = parse(args, "WITHSCORES")?;
    let zset = view.read::<ZSet>(args[0])?;
    sample(view, wanted, zset.map_or(0, ZSet::len), |place| {
        let (member, score) = zset?.scores().get_index(place)?;
        let score = with_scores.then(|| Reply::bulk(float_text(score)));
        Some((Reply::bulk(member), score))
    })
}

/// Parses `key [number [option]]`. Also returns whether the option is there.
fn parse(args: Args<'_>, option: &str) -> Result<(Option<i64>, bool), CommandError> {
    let wanted = args.get(1).map(|number| integer(number)).transpose()?;
    match args {
        [_] | [_, _] => Ok((wanted, false)),
        [_, _, word] if is_word(word, option) => Ok((wanted, true)),
        _ => Err(CommandError::Syntax),
    }
}

/// One of `len` members; several different ones; or, with a negative number, several that may
/// repeat. `member_at` returns a member, and its value if the client wants it.
fn sample(
    view: View<'_>,
    wanted: Option<i64>,
    len: usize,
    member_at: impl Fn(usize) -> Option<(Reply, Option<Reply>)>,
) -> Outcome {
    let mut random = Random::new(view.seed());
    let items_at = |place| {
        let found = member_at(place).into_iter();
        found.flat_map(|(member, value)| std::iter::once(member).chain(value))
    };
    let Some(wanted) = wanted else {
        return Ok(items_at(random.below(len)).next().unwrap_or(Reply::Nil));
    };
    if wanted >= 0 || len == 0 {
        let count = usize::try_from(wanted).unwrap_or(len).min(len);
        afford(count * CHOICE_BYTES)?;
        let places = random.different_below(len, count);
        return view.room.array(places.into_iter().flat_map(items_at));
    }
    if wanted.unsigned_abs() > MAX_REPEATED {
        return Err(CommandError::OutOfRange);
    }
    let mut room = MAX_REPLY_BYTES;
    let items = (wanted..0).flat_map(|_| items_at(random.below(len))).map(|item| {
        room = room.checked_sub(item.size()).ok_or(CommandError::ReplyTooLarge)?;
        Ok(item)
    });
    view.room.try_array(items)
}
