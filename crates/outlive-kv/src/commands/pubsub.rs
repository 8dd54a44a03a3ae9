//! `PUBLISH` and `PUBSUB`. Subscriptions belong to connections: see `server/subscribe.rs`.

use bytes::Bytes;

use super::subcommand::{self, Subcommands};
use super::{Call, Command, Manner, NO_KEYS, Outcome, step};
use crate::channels::{Kind, Message};
use crate::reply::Reply;
use crate::step::Step;

pub(super) const COMMANDS: &[Command] = &[
    step("publish", 3, NO_KEYS, publish),
    step("pubsub", -2, NO_KEYS, pubsub).that(Manner::Inspects),
];

const SUBCOMMANDS: Subcommands = &[
    ("channels", -2, "CHANNELS [pattern]"),
    ("numsub", -2, "NUMSUB [channel ...]"),
    ("numpat", 2, "NUMPAT"),
    ("help", 2, "HELP"),
];

fn publish(step: &mut Step<'_>, call: Call<'_>) -> Outcome {
    let publication = step.local.channels.address(Message {
        channel: Bytes::copy_from_slice(call.args()[0]),
        text: Bytes::copy_from_slice(call.args()[1]),
        is_data: true,
    });
    step.charge(publication.bytes())?;
    let receivers = publication.receivers();
    step.after_commit(|| publication.deliver());
    Ok(Reply::count(receivers))
}

fn pubsub(step: &mut Step<'_>, call: Call<'_>) -> Outcome {
    let channels = &step.local.channels;
    match (
        subcommand::find("PUBSUB", SUBCOMMANDS, call.args())?,
        &call.args()[1..],
    ) {
        ("channels", []) => Ok(Reply::bulks(channels.matching(b"*"))),
        ("channels", [pattern]) => Ok(Reply::bulks(channels.matching(pattern))),
        ("channels", _) => Err(subcommand::syntax("PUBSUB", call.args())),
        ("numsub", names) => {
            let counted = |name: &&[u8]| [Reply::bulk(name), Reply::count(channels.subscribers(name))];
            Ok(Reply::Array(names.iter().flat_map(counted).collect()))
        }
        ("numpat", []) => Ok(Reply::count(channels.count(Kind::Pattern))),
        _ => Ok(subcommand::help(SUBCOMMANDS)),
    }
}
