//! `PUBLISH`, `SPUBLISH` and `PUBSUB`. Subscriptions belong to connections: see
//! `server/subscribe.rs`.

use bytes::Bytes;

use super::subcommand::{self, Subcommands};
use super::{Call, Command, Manner, NO_KEYS, Outcome, step};
use crate::channels::{Kind, Message, TICK};
use crate::memory::afford;
use crate::reply::Reply;
use crate::step::Step;

pub(super) const COMMANDS: &[Command] = &[
    step("publish", 3, NO_KEYS, |step, call| {
        publish(step, call, Kind::Channel)
    }),
    step("spublish", 3, NO_KEYS, |step, call| {
        publish(step, call, Kind::Shard)
    }),
    step("pubsub", -2, NO_KEYS, pubsub).that(Manner::Inspects),
    step(TICK, 1, NO_KEYS, tick).internal(),
];

const SUBCOMMANDS: Subcommands = &[
    ("channels", -2, "CHANNELS [pattern]"),
    ("numsub", -2, "NUMSUB [channel ...]"),
    ("numpat", 2, "NUMPAT"),
    ("shardchannels", -2, "SHARDCHANNELS [pattern]"),
    ("shardnumsub", -2, "SHARDNUMSUB [shardchannel ...]"),
    ("help", 2, "HELP"),
];

fn publish(step: &mut Step<'_>, call: Call<'_>, kind: Kind) -> Outcome {
    let message = Message {
        kind,
        channel: Bytes::copy_from_slice(call.args()[0]),
        text: Bytes::copy_from_slice(call.args()[1]),
        is_data: true,
    };
    let publication = step.local.channels.address(message, step.is_full());
    let receivers = publication.receivers();
    // The connection of each subscriber makes a copy.
    afford(receivers * call.args().iter().map(|word| word.len()).sum::<usize>())?;
    step.charge(publication.bytes())?;
    step.note(publication.note(), call.args()[0])?;
    step.after_commit(|| publication.deliver());
    Ok(Reply::count(receivers))
}

fn tick(step: &mut Step<'_>, _: Call<'_>) -> Outcome {
    let channels = step.local.channels.clone();
    if let Some(tick) = channels.plan_tick(step.is_full()) {
        step.note(tick.note, b"")?;
        step.after_commit(move || channels.commit_tick(tick));
    }
    Ok(Reply::OK)
}

fn pubsub(step: &mut Step<'_>, call: Call<'_>) -> Outcome {
    let channels = &step.local.channels;
    let name = subcommand::find("PUBSUB", SUBCOMMANDS, call.args())?;
    let (kind, name) = (name.strip_prefix("shard")).map_or((Kind::Channel, name), |rest| (Kind::Shard, rest));
    match (name, &call.args()[1..]) {
        ("channels", []) => call.room.bulks(channels.matching(kind, b"*")),
        ("channels", [pattern]) => call.room.bulks(channels.matching(kind, pattern)),
        ("channels", _) => Err(subcommand::syntax("PUBSUB", call.args())),
        ("numsub", names) => {
            let counted = |name: &&[u8]| [Reply::bulk(name), Reply::count(channels.subscribers(kind, name))];
            Ok(Reply::Array(names.iter().flat_map(counted).collect()))
        }
        ("numpat", []) => Ok(Reply::count(channels.count(Kind::Pattern))),
        _ => Ok(subcommand::help(SUBCOMMANDS)),
    }
}
