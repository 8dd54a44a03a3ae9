//! Turns calls into sets and answers.

use std::cell::OnceCell;

use crate::batch::{self, Body, Entry, Record};
use crate::lead::Action;
use crate::output::{Answer, CallId};
use crate::replica::{Admission, Replica};
use crate::{CallError, Journalled, Service, Turn};

use super::event::{Ask, Call, Effect};

/// Limit on how far the journalled time may lag behind the clock when reads are answered. A read
/// sees the journalled time, so that a successor whose clock is behind can never show an earlier
/// one. To advance that time without requests, a set with nothing but the time is appended, at most
/// this often, and only if a reply [relies on it](crate::Led::valid_since).
const TIME_GRAIN_MS: u64 = 10;

/// The same limit while the pair is full, when the space that such sets take is not freed.
pub(super) const FULL_TIME_GRAIN_MS: u64 = 1000;

/// What the entries of a batch may use.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    /// What the journal can take beyond the requests of the batch.
    pub(super) spare_bytes: usize,
    /// Size limit of one entry.
    pub(super) entry_bytes: usize,
    /// The batch ends once its entries have grown by this much.
    pub(super) batch_bytes: usize,
    pub(super) is_full: bool,
    pub(super) format_level: u32,
    /// See [`Turn::ahead_ms`].
    pub(super) ahead_ms: i64,
    /// A snapshot is under way or can begin.
    pub(super) can_make_room: bool,
}

/// The result of a batch.
#[derive(Default)]
pub(super) struct Served {
    /// Number of calls that were carried out.
    pub(super) answered: usize,
    /// The last one holds the answers until the region has what they depend on.
    pub(super) effects: Vec<Effect>,
    pub(super) actions: Vec<(CallId, Vec<Action>)>,
    /// The next call waits for a snapshot.
    pub(super) lacks_room: bool,
}

/// Upper bound on the bytes that a call takes in a set.
pub(super) fn bound_bytes(call: &Call) -> usize {
    entry(&call.ask).bound_bytes()
}

/// How a full pair treats the call.
pub(super) fn admission<S: Service>(replica: &Replica<S>, call: &Call) -> Admission {
    replica.admission(&entry(&call.ask))
}

/// Answers reads from the current state, at the last journalled time.
pub(super) fn read<S: Service>(replica: &Replica<S>, calls: &[Call]) -> Effect {
    let read = |asked: Entry<'_>| replica.read(&asked.with_body(replica.resolve(&asked)?.as_deref()));
    let answer = |call: &Call| Answer {
        call: call.id,
        result: read(entry(&call.ask)),
        journalled: false,
    };
    Effect::Confirm {
        answers: calls.iter().map(answer).collect(),
    }
}

/// Carries out `calls` in order, until one spoils the state or the budget is used.
pub(super) fn serve<S: Service>(
    replica: &mut Replica<S>,
    calls: &[Call],
    unix_ms: u64,
    budget: Budget,
) -> Served {
    let before_ms = replica.at_ms();
    let stale = unix_ms.saturating_sub(replica.at_ms()) >= TIME_GRAIN_MS;
    // The journalled time advances only with a set. So decide whether one may be appended before
    // the first read sees the time.
    let journal = stale || calls.iter().any(|call| !replica.is_plain_read(&entry(&call.ask)));
    if journal {
        replica.advance(unix_ms);
    }
    let replacements = vec![OnceCell::new(); calls.len()];
    let (mut served, mut grown_bytes, mut version) = (Served::default(), 0, 1);
    let mut entries = Vec::with_capacity(if journal { calls.len() } else { 0 });
    let mut answers = Vec::with_capacity(calls.len());
    let mut relies_on_time = false;
    for (call, place) in calls.iter().zip(&replacements) {
        let asked = entry(&call.ask);
        let own_bytes = asked.body().len();
        let room_bytes = budget
            .entry_bytes
            .min(own_bytes + budget.spare_bytes.saturating_sub(grown_bytes));
        let turn = Turn {
            is_full: budget.is_full,
            format_level: budget.format_level,
            ahead_ms: budget.ahead_ms,
            room_bytes,
            most_room_bytes: budget.entry_bytes,
            caller: match call.ask {
                Ask::RequestOf(caller, _) => Some(caller),
                _ => None,
            },
            may_wait: budget.can_make_room && room_bytes < budget.entry_bytes,
            ..Turn::new(replica.moment())
        };
        let (led, resolved) = match replica.resolve(&asked) {
            Ok(other) => (replica.lead(&asked.with_body(other.as_deref()), turn), other),
            Err(error) => (Err(error), None),
        };
        let valid_since = led.as_ref().ok().and_then(|led| led.as_ref()?.valid_since);
        relies_on_time |= valid_since.is_none_or(|since| since.unix_ms > before_ms);
        let earlier_entries = entries.len();
        let result = match led {
            Ok(Some(led)) => {
                if !matches!(led.journalled, Journalled::Nothing) {
                    let other = match led.journalled {
                        Journalled::Instead(body) => Some(body),
                        _ => resolved,
                    };
                    let entry = asked.with_body(other.map(|body| &place.get_or_init(|| body)[..]));
                    grown_bytes += entry.body().len().saturating_sub(own_bytes);
                    let needed = led.journal_version;
                    version = version.max(needed.unwrap_or_else(|| replica.journal_version(&entry)));
                    entries.push(entry);
                }
                if !led.after_commit.is_empty() {
                    served.actions.push((call.id, led.after_commit));
                }
                Ok(led.reply)
            }
            Ok(None) => {
                served.lacks_room = true;
                break;
            }
            Err(error) => Err(error),
        };
        answers.push(Answer {
            call: call.id,
            result,
            journalled: entries.len() > earlier_entries,
        });
        if replica.is_spoilt() || grown_bytes > budget.batch_bytes {
            break;
        }
    }
    served.answered = answers.len();
    if entries.is_empty() && !relies_on_time {
        replica.rewind(before_ms);
        served.effects = vec![Effect::Confirm { answers }];
        return served;
    }
    // Requests without effects must not use up the journal of a full pair, or no deletion would fit
    // any more. Its next tidying journals their time.
    let needs_no_time = replica.at_ms() == before_ms || budget.is_full;
    let had_no_effect = |(call, answer): (&Call, &Answer)| {
        answer.result.is_ok() && admission(replica, call) != Admission::Read
    };
    let needs_no_set =
        entries.is_empty() && (!journal || needs_no_time && calls.iter().zip(&answers).any(had_no_effect));
    replica.is_time_ahead = needs_no_set && (replica.is_time_ahead || replica.at_ms() != before_ms);
    served.effects = match needs_no_set {
        true => vec![Effect::Confirm { answers }],
        false => append(replica, version, entries, answers),
    };
    served
}

fn append<S: Service>(
    replica: &mut Replica<S>,
    version: u8,
    entries: Vec<Entry<'_>>,
    answers: Vec<Answer>,
) -> Vec<Effect> {
    let at_ms = replica.at_ms();
    let set = batch::encode_as(version, &Record::Requests { at_ms, entries });
    match replica.end_batch() {
        None => vec![Effect::Append { set, answers }],
        Some(digest) => vec![
            Effect::Append { set, answers: vec![] },
            Effect::AppendDigest { set: digest, answers },
        ],
    }
}

/// Refuses `calls` with `error`. None of them was carried out.
pub(super) fn refuse(calls: impl IntoIterator<Item = Call>, error: &CallError) -> Effect {
    let answer = |call: Call| Answer {
        call: call.id,
        result: Err(error.clone()),
        journalled: false,
    };
    Effect::Answer(calls.into_iter().map(answer).collect())
}

#[inline]
fn entry(ask: &Ask) -> Entry<'_> {
    match ask {
        Ask::Request(request) | Ask::RequestOf(_, request) => match request.session {
            Some((session, number)) => Entry::Numbered {
                session,
                number,
                body: Body(&request.body),
            },
            None => Entry::Plain(Body(&request.body)),
        },
        Ask::OpenSession(session) => Entry::Open(*session),
    }
}
