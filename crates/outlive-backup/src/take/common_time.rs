//! Finds a time that restores all regions of a site.
//!
//! Regions are read one after another, and a busy one has no states from before it was read. Its
//! times may thus begin after those of another have ended, until that one is read again.

use crate::format::Head;
use crate::format::commit::{Heads, SITE};
use crate::{Catalog, Error, Store};

/// The first time after the last gap of every region.
pub(super) fn earliest_ms(heads: &Heads) -> u64 {
    present(heads).map(unbroken_from_ms).max().unwrap_or(0)
}

/// The names that have not been read up to this time, which may include the site's own.
pub(super) fn behind(heads: &Heads, at_ms: u64) -> impl Iterator<Item = &str> {
    present(heads)
        .filter(move |head| head.known_ms() < at_ms)
        .map(|head| &*head.name)
}

/// The regions that lack this time, each with its first time after it, or else its last one.
pub(super) fn lacking<'a>(
    store: &Store,
    heads: &'a Heads,
    at_ms: u64,
) -> impl Iterator<Item = (&'a str, u64)> {
    let is_suspect = move |head: &&Head| {
        !(unbroken_from_ms(head)..=head.known_ms()).contains(&at_ms) && !head.presence.was_empty(Some(at_ms))
    };
    present(heads)
        .filter(is_suspect)
        .filter_map(move |head| match Catalog::of(store, head)?.span_at(at_ms) {
            Err(Error::NoSuchTime { before_ms, after_ms }) => Some((&*head.name, after_ms.or(before_ms)?)),
            // Sweeps and commits report damage and failures of the store.
            _ => None,
        })
}

fn present(heads: &Heads) -> impl Iterator<Item = &Head> {
    heads
        .values()
        .map(|head| &**head)
        .filter(|head| head.presence.removed_ms.is_none())
}

/// A time from which the head has no gap. It reads no index, so there may be earlier ones.
fn unbroken_from_ms(head: &Head) -> u64 {
    let from_ms = match (&head.current, head.presence.empty_since_ms()) {
        _ if head.name == SITE => head.earlier.first().map_or(0, |entry| entry.first),
        (_, Some(since_ms)) => since_ms,
        (None, None) => 0,
        (Some(current), None) => head.earlier.iter().rfold(current.from_ms, |from_ms, entry| {
            let joins = entry.level == 0 && entry.last.saturating_add(1) >= from_ms;
            if joins { entry.first } else { from_ms }
        }),
    };
    let after_losses = head.lost.iter().map(|(_, last)| last.saturating_add(1));
    after_losses.fold(from_ms.max(head.kept_from_ms), u64::max)
}
