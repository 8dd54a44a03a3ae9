//! Which times a retention keeps, and when it needs the user's consent.

use super::{Plan, millis};
use crate::format::Head;
use crate::format::commit::State;
use crate::format::pauses::Pauses;
use crate::store::index;
use crate::{Error, Result, Store, now_ms};

/// Refuses a new or shorter retention that gives up more than half of the stored time. A job that
/// keeps its retention is never refused, even after a long pause.
pub(super) fn check_consent(plan: &Plan<'_>, state: &State) -> Result<()> {
    let before_ms = state.root.keep_for_ms;
    let is_shorter = |keep_for_ms: &u64| before_ms.is_none_or(|before_ms| *keep_for_ms < before_ms);
    let Some(keep_for_ms) = plan
        .keep_for
        .map(millis)
        .filter(is_shorter)
        .filter(|_| !plan.shorten)
    else {
        return Ok(());
    };
    let store = &plan.store.with_loose(state.loose.clone());
    let (mut stored_ms, mut doomed_ms) = (0, 0);
    for head in state.heads.values() {
        let Some(current) = &head.current else { continue };
        let from_ms = head
            .earlier
            .first()
            .map_or(current.from_ms, |it| it.first)
            .max(head.kept_from_ms);
        // Release 0.1.0 records neither retention nor units, and a run without a retention clears
        // it. This may then be the usual job, so only what expires at once counts.
        let is_unknown = before_ms.is_none() && (state.root.units.is_empty() || head.kept_from_ms > 0);
        let kept_ms = match is_unknown {
            true => kept_from_ms(store, head, limit_ms(head, keep_for_ms, &state.pauses))?,
            false => now_ms().saturating_sub(keep_for_ms).min(current.until_ms),
        };
        stored_ms += u128::from(current.until_ms.saturating_sub(from_ms));
        doomed_ms += u128::from(kept_ms.saturating_sub(from_ms));
    }
    match doomed_ms > stored_ms / 2 {
        true => Err(Error::Shortens {
            percent: (100 * doomed_ms)
                .div_ceil(stored_ms.max(1))
                .try_into()
                .unwrap_or(100),
        }),
        false => Ok(()),
    }
}

/// The earliest time that a restore must reach.
pub(super) fn limit_ms(head: &Head, keep_for_ms: u64, pauses: &Pauses) -> u64 {
    // The owner's or the manager's clock must agree, so that one clock cannot remove the past.
    let commits = head
        .current
        .iter()
        .flat_map(|span| &span.parts)
        .map(|part| part.reach.time_ms());
    let agreed_ms = commits.max().unwrap_or(head.presence.seen_ms);
    pauses.retained_from(now_ms().min(agreed_ms), keep_for_ms)
}

/// The last state before the limit stays, also if a gap follows it.
pub(super) fn kept_from_ms(store: &Store, head: &Head, limit_ms: u64) -> Result<u64> {
    if limit_ms <= head.kept_from_ms {
        return Ok(head.kept_from_ms);
    }
    if let Some(current) = head.current.as_ref().filter(|span| span.from_ms <= limit_ms) {
        return Ok(current.from_ms);
    }
    let last = match index::last_from(store, &head.earlier, limit_ms) {
        // The sweep reports the damage. It must not stop new commits, and can expire, too.
        Err(Error::Damaged(_)) => head
            .earlier
            .iter()
            .copied()
            .rfind(|entry| entry.first <= limit_ms),
        last => last?,
    };
    Ok(last.map_or(0, |entry| entry.first))
}
