//! Takes back the times that a backup has got from a clock which had jumped ahead.
//!
//! Those times have not come yet, so no restore could ask for them, and no new state could precede
//! them. What the regions still hold of those states is copied again.

use std::sync::Arc;

use crate::format::commit::{SITE, State};
use crate::format::frame::Kind;
use crate::format::{Doubt, Head, Span};
use crate::store::heads::MOST_SKEW_MS;
use crate::store::index;
use crate::{Error, Result, Store, now_ms};

/// Lets a backup that ends in the future end before its jump. Refuses it if no jump is known,
/// because the present clock may then be the wrong one.
pub(super) fn unless_current(store: &Store, state: &mut State) -> Result<()> {
    let (known_ms, now_ms) = (state.known_ms(), now_ms());
    if known_ms <= now_ms + MOST_SKEW_MS {
        return Ok(());
    }
    let is_kept = |ms: &u64| state.heads.values().all(|head| head.kept_from_ms <= *ms);
    let Some(before_ms) = state.pauses.before_jump(known_ms, now_ms).filter(is_kept) else {
        return Err(Error::Refused(format!(
            "the backup in {} ends in the future, so new states would get wrong times: correct this host's clock, or back up to a new place",
            store.name()
        )));
    };
    let store = store.with_loose(state.loose.clone());
    for head in state.heads.values_mut().map(Arc::make_mut) {
        rewind(&store, head, before_ms)?;
        if head.current.is_some() {
            head.doubt(before_ms + 1, now_ms, Doubt::Clock);
        }
    }
    state.schedule.rewind(before_ms);
    Ok(())
}

fn rewind(store: &Store, head: &mut Head, to_ms: u64) -> Result<()> {
    let last = match head.current.take_if(|span| span.from_ms > to_ms).is_some() || head.name == SITE {
        true => index::pop_last_from(store, &mut head.earlier, to_ms)?,
        false => None,
    };
    match last {
        Some(description) if head.name == SITE => head.earlier.push(description),
        Some(span) => head.current = Some(store.record::<Span>(span.object, Kind::Span)?),
        None => {}
    }
    if let Some(span) = &mut head.current {
        span.until_ms = span.until_ms.min(to_ms);
        span.parts
            .iter_mut()
            .for_each(|part| part.until_ms = part.until_ms.min(to_ms));
    }
    head.tracks.clear();
    head.lost.retain(|(_, last)| *last <= to_ms);
    head.doubts.retain(|(first, ..)| *first <= to_ms);
    head.doubts
        .iter_mut()
        .for_each(|(_, last, _)| *last = to_ms.min(*last));
    head.checked.at_ms = head.checked.at_ms.min(to_ms);
    let presence = &mut head.presence;
    presence.seen_ms = presence.seen_ms.min(to_ms);
    presence.removed_ms = presence.removed_ms.map(|ms| ms.min(to_ms));
    presence.empty.retain(|(first, _)| *first <= to_ms);
    presence
        .empty
        .iter_mut()
        .for_each(|(_, last)| *last = to_ms.min(*last));
    Ok(())
}
