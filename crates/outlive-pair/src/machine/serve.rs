//! Turns calls into sets and answers.

use std::cell::OnceCell;

use crate::batch::{self, Body, Entry, Record};
use crate::output::Answer;
use crate::replica::{Admission, Outcome, Replica};
use crate::{CallError, Service};

use super::event::{Ask, Call, Effect};

/// Limit on how far the journalled time may lag behind the clock when reads are answered. A read
/// sees the journalled time, so that a successor whose clock is behind can never show an earlier
/// one. To advance that time without requests, a set with nothing but the time is appended, at most
/// this often.
const TIME_GRAIN_MS: u64 = 10;

/// The same limit while the pair is full, when the space that such sets take is not freed.
pub(super) const FULL_TIME_GRAIN_MS: u64 = 1000;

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
    let answer = |call: &Call| Answer {
        call: call.id,
        result: resolved(replica, call, &OnceCell::new()).and_then(|entry| replica.read(&entry)),
        journalled: false,
    };
    Effect::Confirm {
        answers: calls.iter().map(answer).collect(),
    }
}

/// Carries out `calls` in order. The last effect holds their answers until the region has what they
/// depend on. If a call spoils the state, those after it are left. Returns how many were answered.
pub(super) fn serve<S: Service>(
    replica: &mut Replica<S>,
    calls: &[Call],
    unix_ms: u64,
) -> (usize, Vec<Effect>) {
    let stale = unix_ms.saturating_sub(replica.at_ms()) >= TIME_GRAIN_MS;
    // The journalled time advances only with a set. So decide whether to append one before the
    // first read sees the time.
    let journal = stale || calls.iter().any(|call| !replica.is_plain_read(&entry(&call.ask)));
    if journal {
        replica.advance(unix_ms);
    }
    let replacements = vec![OnceCell::new(); calls.len()];
    let mut entries = Vec::new();
    let mut answers = Vec::with_capacity(calls.len());
    for (call, replacement) in calls.iter().zip(&replacements) {
        let outcome = resolved(replica, call, replacement).map(|entry| (replica.carry_out(&entry), entry));
        let (result, journalled) = match outcome {
            Ok((Outcome::Applied(reply), entry)) => {
                entries.push(entry);
                (Ok(reply), true)
            }
            Ok((Outcome::Unchanged(result), _)) => (result, false),
            Err(error) => (Err(error), false),
        };
        answers.push(Answer {
            call: call.id,
            result,
            journalled,
        });
        if replica.is_spoilt() {
            break;
        }
    }
    let answered = answers.len();
    if !journal && entries.is_empty() {
        return (answered, vec![Effect::Confirm { answers }]);
    }
    let is_new = entries.iter().any(|entry| replica.is_new(entry));
    let record = Record::Requests {
        at_ms: replica.at_ms(),
        entries,
    };
    let set = match is_new {
        true => batch::encode_new(&record),
        false => batch::encode(&record),
    };
    let effects = match replica.end_batch() {
        None => vec![Effect::Append { set, answers }],
        Some(digest) => vec![
            Effect::Append { set, answers: vec![] },
            Effect::AppendDigest { set: digest, answers },
        ],
    };
    (answered, effects)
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

/// The entry to carry out now for `call`. If the service replaces the request, `place` holds the
/// new one.
fn resolved<'a, S: Service>(
    replica: &Replica<S>,
    call: &'a Call,
    place: &'a OnceCell<Vec<u8>>,
) -> Result<Entry<'a>, CallError> {
    let entry = entry(&call.ask);
    Ok(match replica.resolve(&entry)? {
        Some(body) => Entry::Plain(Body(place.get_or_init(|| body))),
        None => entry,
    })
}

fn entry(ask: &Ask) -> Entry<'_> {
    match ask {
        Ask::Request(request) => match request.session {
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
