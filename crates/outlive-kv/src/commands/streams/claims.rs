//! Passing pending entries to another consumer.

use super::{array, change_group, check_repeats, lossy, no_key_or_group, read_group, require, unsigned};
use crate::commands::{Args, Outcome, is_word};
use crate::error::CommandError;
use crate::memory::{Meter, afford_reply};
use crate::number::count;
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::stream::{Delivery, Group, Id, Log};

/// Redis's default and greatest `COUNT` of `XAUTOCLAIM`.
const DEFAULT_COUNT: usize = 100;
const MAX_COUNT: usize = usize::MAX / 32;
/// `XAUTOCLAIM` examines at most this many pending entries for each one that it may claim.
const ATTEMPTS: usize = 10;

pub(super) fn xclaim(store: &mut Store, args: Args<'_>) -> Outcome {
    let now_ms = store.now_ms();
    let (log, group) = group_of(store, args)?;
    let mut claim = Claim::new("XCLAIM", args, now_ms)?;
    let ids: Vec<Id> = args[4..].iter().map_while(|id| Id::parse(id).ok()).collect();
    let (mut options, mut last_id) = (args[4 + ids.len()..].iter(), Id::ZERO);
    while let Some(option) = options.next() {
        let unknown =
            || CommandError::formatted(format!("ERR Unrecognized XCLAIM option '{}'", lossy(option)));
        let name = lossy(option).to_ascii_uppercase();
        let mut value = || options.next().ok_or_else(unknown);
        let number = |text: &[u8]| argument(text, &format!("{name} option"), "XCLAIM");
        // A time in the future or before 1970 stands for now.
        match name.as_str() {
            "FORCE" => claim.is_forced = true,
            "JUSTID" => claim.just_id = true,
            "IDLE" => claim.at_ms = number(value()?)?.and_then(|idle_ms| now_ms.checked_sub(idle_ms)),
            "TIME" => claim.at_ms = number(value()?)?.filter(|at_ms| *at_ms <= now_ms),
            "RETRYCOUNT" => claim.count = number(value()?)?,
            "LASTID" => last_id = Id::parse(value()?)?,
            _ => return Err(unknown()),
        }
    }
    check_repeats(ids.clone(), |id| {
        log.entries.get(*id).map_or(0, |entry| entry.size())
    })?;
    claim.afford(log, &ids)?;
    group.last_id = group.last_id.max(last_id);
    ids.into_iter().for_each(|id| claim.take(log, group, id));
    Ok(Reply::Array(claim.claimed))
}

pub(super) fn xautoclaim(store: &mut Store, args: Args<'_>) -> Outcome {
    let (mut claim, ids, cursor) = scan(store.view(), args)?;
    let (log, group) = group_of(store, args)?;
    claim.afford(log, &ids)?;
    ids.into_iter().for_each(|id| claim.take(log, group, id));
    Ok(claim.with_cursor(cursor))
}

/// The reply to `XAUTOCLAIM`, if it finds nothing.
pub(super) fn idle_reply(view: View<'_>, args: Args<'_>) -> Result<Option<Reply>, CommandError> {
    let (claim, ids, cursor) = scan(view, args)?;
    Ok(ids.is_empty().then(|| claim.with_cursor(cursor)))
}

/// The options of `XAUTOCLAIM`, the ids that it takes or drops, and the id to continue from.
fn scan<'a>(view: View<'_>, args: Args<'a>) -> Result<(Claim<'a>, Vec<Id>, Id), CommandError> {
    let mut claim = Claim::new("XAUTOCLAIM", args, view.now_ms())?;
    let (start, mut most) = (Id::parse_start(args[4])?, DEFAULT_COUNT);
    let mut options = args[5..].iter();
    while let Some(option) = options.next() {
        if is_word(option, "justid") {
            claim.just_id = true;
        } else if is_word(option, "count")
            && let Some(value) = options.next()
        {
            most = count(value).unwrap_or(0);
            require((1..=MAX_COUNT).contains(&most), "ERR COUNT must be > 0")?;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let (log, group) = read_group(view, args)?;
    let mut pending = group.pending(start);
    let examined = pending.by_ref().take(most * ATTEMPTS);
    let due = examined.filter(|(id, _, last)| claim.is_due(*last) || log.entries.get(*id).is_none());
    let (mut ids, mut meter) = (Vec::new(), Meter::default());
    due.take(most)
        .try_for_each(|(id, ..)| meter.push(&mut ids, 0, id))?;
    Ok((claim, ids, pending.next().map_or(Id::ZERO, |(id, ..)| id)))
}

/// The options of either command, and its results so far.
#[derive(Default)]
struct Claim<'a> {
    consumer: &'a [u8],
    now_ms: u64,
    min_idle_ms: u64,
    /// The time and count of deliveries to record, if the client gave them.
    at_ms: Option<u64>,
    count: Option<u64>,
    /// Whether it also takes entries that are not pending.
    is_forced: bool,
    just_id: bool,
    claimed: Vec<Reply>,
    /// Pending ids that were dropped, because their entries are gone.
    deleted: Vec<Id>,
}

impl<'a> Claim<'a> {
    fn new(command: &str, args: Args<'a>, now_ms: u64) -> Result<Self, CommandError> {
        Ok(Self {
            consumer: args[2],
            now_ms,
            min_idle_ms: argument(args[3], "min-idle-time", command)?.unwrap_or(0),
            ..Self::default()
        })
    }

    fn is_due(&self, last: Delivery) -> bool {
        last.idle_ms(self.now_ms) >= self.min_idle_ms
    }

    /// Asks for the memory of a reply with these entries.
    fn afford(&self, log: &Log, ids: &[Id]) -> Result<(), CommandError> {
        match self.just_id {
            true => afford_reply(ids.iter().map(size_of_val)),
            false => afford_reply(log.lengths(ids.iter().copied())),
        }
    }

    fn with_cursor(self, cursor: Id) -> Reply {
        array([cursor.into(), array(self.claimed), array(self.deleted)])
    }

    fn take(&mut self, log: &Log, group: &mut Group, id: Id) {
        let Some(entry) = log.entries.get(id) else {
            return self.deleted.extend(group.acknowledge(id).then_some(id));
        };
        let count = match group.pending(id).next().filter(|(found, ..)| *found == id) {
            Some((.., before)) if self.is_due(before) => before.count,
            None if self.is_forced => 1,
            _ => return,
        };
        let delivery = Delivery {
            at_ms: self.at_ms.unwrap_or(self.now_ms),
            count: self.count.unwrap_or(count.wrapping_add(u64::from(!self.just_id))),
        };
        group.assign(id, self.consumer, delivery, self.now_ms);
        self.claimed
            .push(if self.just_id { id.into() } else { entry.into() });
    }
}

fn group_of<'a>(store: &'a mut Store, args: Args<'_>) -> Result<(&'a Log, &'a mut Group), CommandError> {
    change_group(store, args[0], args[1])?.ok_or_else(|| no_key_or_group(args[0], args[1], ""))
}

/// As [`unsigned`], with an error that names the argument.
fn argument(text: &[u8], name: &str, command: &str) -> Result<Option<u64>, CommandError> {
    unsigned(text).map_err(|_| CommandError::formatted(format!("ERR Invalid {name} argument for {command}")))
}
