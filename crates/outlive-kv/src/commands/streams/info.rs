//! `XINFO`.

use super::{array, no_group, number, or_all, unsigned};
use crate::commands::subcommand::{self, Subcommands};
use crate::commands::{Args, Outcome, is_word};
use crate::error::CommandError;
use crate::memory::afford_reply;
use crate::reply::Reply;
use crate::store::View;
use crate::stream::{Consumer, Group, Id, Log, Stream};

const SUBCOMMANDS: Subcommands = &[
    ("consumers", 4, "CONSUMERS key group"),
    ("groups", 3, "GROUPS key"),
    ("stream", -3, "STREAM key [FULL [COUNT n]]"),
    ("help", 2, "HELP"),
];

/// Most items of each list in `STREAM FULL` without `COUNT`.
const FULL_COUNT: usize = 10;

type Field = (&'static str, Reply);

pub(super) fn xinfo(view: View<'_>, args: Args<'_>) -> Outcome {
    let topic = subcommand::find("XINFO", SUBCOMMANDS, args)?;
    let [_, key, rest @ ..] = args else {
        return Ok(subcommand::help(SUBCOMMANDS));
    };
    let stream = view.read::<Stream>(key)?.ok_or(CommandError::NoSuchKey)?;
    match (topic, rest) {
        ("consumers", &[name]) => {
            let group = stream.groups.get(name).ok_or_else(|| no_group(key, name))?;
            view.room.array(group.consumers().iter().map(|(name, consumer)| {
                map([
                    ("name", Reply::bulk(name)),
                    ("pending", Reply::count(consumer.pending.len())),
                    ("idle", number(view.now_ms().saturating_sub(consumer.seen_ms))),
                ])
            }))
        }
        ("groups", _) => view.room.array(stream.groups.iter().map(|(name, group)| {
            let sizes = [
                ("name", Reply::bulk(name)),
                ("consumers", Reply::count(group.consumers().len())),
                ("pending", Reply::count(group.owners().len())),
            ];
            map(sizes.into_iter().chain(progress(&stream.log, group)))
        })),
        (_, []) => {
            let entries = &stream.log.entries;
            afford_reply(
                stream
                    .log
                    .lengths([entries.first_id(), entries.last_id()].into_iter()),
            )?;
            let entry = |id| entries.get(id).map_or(Reply::Nil, Reply::from);
            Ok(map(counters(&stream.log).into_iter().chain([
                ("groups", Reply::count(stream.groups.len())),
                ("first-entry", entry(entries.first_id())),
                ("last-entry", entry(entries.last_id())),
            ])))
        }
        (_, [word]) if is_word(word, "full") => full(stream, FULL_COUNT),
        (_, [word, option, count]) if is_word(word, "full") && is_word(option, "count") => {
            full(stream, unsigned(count)?.map_or(FULL_COUNT, or_all))
        }
        _ => Err(subcommand::syntax("XINFO", args)),
    }
}

fn full(Stream { log, groups, .. }: &Stream, count: usize) -> Outcome {
    let of_groups = groups.iter().flat_map(|(_, group)| {
        let pending = group.pending(Id::ZERO).take(count).map(|(_, name, _)| name.len());
        let consumers = group.consumers().iter().flat_map(|(name, consumer)| {
            std::iter::repeat_n(name.len(), 1 + consumer.pending.len().min(count))
        });
        pending.chain(consumers).flat_map(|bytes| [bytes, 0, 0])
    });
    afford_reply(
        log.entries
            .iter()
            .take(count)
            .flat_map(|entry| entry.lengths())
            .chain(of_groups),
    )?;
    let groups = groups.iter().map(|(name, group)| {
        let pending = group.pending(Id::ZERO).take(count).map(|(id, name, last)| {
            array([
                id.into(),
                Reply::bulk(name),
                number(last.at_ms),
                number(last.count),
            ])
        });
        let consumers = group.consumers().iter();
        let consumers = consumers.map(|(name, consumer)| full_consumer(name, consumer, count));
        let name = [("name", Reply::bulk(name))].into_iter();
        map(name.chain(progress(log, group)).chain([
            ("pel-count", Reply::count(group.owners().len())),
            ("pending", array(pending)),
            ("consumers", array(consumers)),
        ]))
    });
    let entries = array(log.entries.iter().take(count));
    let lists = [("entries", entries), ("groups", array(groups))];
    Ok(map(counters(log).into_iter().chain(lists)))
}

fn full_consumer(name: &[u8], consumer: &Consumer, count: usize) -> Reply {
    let pending = consumer.pending.iter().take(count);
    let pending = pending.map(|&(id, last)| array([id.into(), number(last.at_ms), number(last.count)]));
    map([
        ("name", Reply::bulk(name)),
        ("seen-time", number(consumer.seen_ms)),
        ("pel-count", Reply::count(consumer.pending.len())),
        ("pending", array(pending)),
    ])
}

fn counters(log: &Log) -> [Field; 7] {
    // There is no radix tree, but clients expect these fields. Every member reports the same.
    let nodes = log.entries.len().div_ceil(log.step());
    [
        ("length", Reply::count(log.entries.len())),
        ("radix-tree-keys", Reply::count(nodes)),
        ("radix-tree-nodes", Reply::count(nodes + 1)),
        ("last-generated-id", log.last_id.into()),
        ("max-deleted-entry-id", log.max_deleted_id.into()),
        ("entries-added", number(log.entries_added)),
        ("recorded-first-entry-id", log.entries.first_id().into()),
    ]
}

fn progress(log: &Log, group: &Group) -> [Field; 3] {
    [
        ("last-delivered-id", group.last_id.into()),
        ("entries-read", group.entries_read.map_or(Reply::Nil, number)),
        ("lag", log.lag(group).map_or(Reply::Nil, number)),
    ]
}

fn map(fields: impl IntoIterator<Item = Field>) -> Reply {
    let pair = |(name, value): Field| [Reply::bulk(name), value];
    array(fields.into_iter().flat_map(pair))
}
