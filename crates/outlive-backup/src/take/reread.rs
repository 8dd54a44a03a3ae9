//! Chooses the objects that a sweep reads again in a folder. A disk does not check itself, and
//! reading it is free. This module knows no socket and no clock.

use std::collections::BTreeSet;

use crate::format::{Checked, Id};
use crate::store::heads::MOST_SKEW_MS;
use crate::store::{IN_FLIGHT, Listed};

/// The least that a writer's first sweep rereads.
const FIRST_BYTES: u64 = 64 << 20;
/// Each object has its turn once in this time.
const PASS_MS: u64 = 7 * 24 * 3600 * 1000;
/// A request takes about as long as the transfer of so many bytes.
const REQUEST_BYTES: u64 = 64 << 10;

/// The objects to read after the `last` check, and the one among them whose turn is the last.
pub(super) fn choose(
    objects: &[Listed],
    last: &Checked,
    at_ms: u64,
    is_due: bool,
    is_first: bool,
) -> (BTreeSet<Id>, Option<Id>) {
    let elapsed_ms = at_ms.saturating_sub(last.at_ms);
    let least = if is_first { FIRST_BYTES } else { 0 };
    let bytes = least.max(due_bytes(objects, if is_due { elapsed_ms } else { 0 }));
    let in_turn = in_turn(objects, last.reread, bytes);
    let mut all = BTreeSet::from_iter(touched(objects, elapsed_ms + MOST_SKEW_MS, bytes));
    all.extend(&in_turn);
    (all, in_turn.last().copied())
}

fn cost(object: &Listed) -> u64 {
    REQUEST_BYTES.max(object.bytes.into())
}

/// The bytes of `objects` that are due after this time.
fn due_bytes(objects: &[Listed], elapsed_ms: u64) -> u64 {
    let all: u64 = objects.iter().map(cost).sum();
    all.div_ceil((PASS_MS / elapsed_ms.max(1)).max(1))
}

/// The objects whose turn follows that of `last`. Turns go down, so that new objects do not keep a
/// pass from its end.
fn in_turn(objects: &[Listed], last: Option<Id>, bytes: u64) -> Vec<Id> {
    let (below, above) = objects.split_at(objects.partition_point(|it| Some(it.id) < last));
    within(above.iter().chain(below).rev(), bytes)
}

/// The objects that somebody may have cut or overwritten in the last `elapsed_ms`, newest first.
///
/// Most objects are complete before the one [`IN_FLIGHT`] places later begins. One that is younger
/// than a later one may have been written again. Nothing vouches for the last few.
fn touched(objects: &[Listed], elapsed_ms: u64, bytes: u64) -> Vec<Id> {
    let (mut touched, mut oldest_later) = (Vec::new(), None);
    for (at, object) in objects.iter().enumerate().rev() {
        oldest_later = oldest_later.max(objects.get(at + IN_FLIGHT).map(|it| it.age_ms));
        if u64::from(object.age_ms) <= elapsed_ms && oldest_later.is_none_or(|later| object.age_ms < later) {
            touched.push(object);
        }
    }
    touched.sort_by_key(|it| it.age_ms);
    let last_bytes: u64 = objects.iter().rev().take(IN_FLIGHT).map(cost).sum();
    within(touched.into_iter(), bytes + last_bytes)
}

/// The first objects, up to the one that exceeds `bytes`.
fn within<'a>(objects: impl Iterator<Item = &'a Listed>, bytes: u64) -> Vec<Id> {
    let taken = objects.scan(Some(bytes), |left, it| {
        *left = (*left)?.checked_sub(cost(it));
        Some(it.id)
    });
    taken.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn objects() -> Vec<Listed> {
        let object = |at: u32| Listed {
            id: Id {
                epoch: 1,
                number: at.into(),
            },
            bytes: 1 << 20,
            age_ms: 1000 - at,
        };
        (0..70).map(object).collect()
    }

    #[test]
    fn seven_daily_checks_share_all_objects() {
        let (objects, mut read) = (objects(), Vec::new());
        for _ in 0..7 {
            let today = in_turn(&objects, read.last().copied(), due_bytes(&objects, PASS_MS / 7));
            assert!(today.len() <= 11);
            read.extend(today);
        }
        assert!(objects.iter().all(|it| read.contains(&it.id)));
    }

    #[test]
    fn an_object_that_was_written_again_does_not_wait_for_its_turn() {
        let mut objects = objects();
        objects[20].age_ms = 5;
        assert_eq!(touched(&objects, 10, 0), [objects[20].id]);
        assert_eq!(touched(&objects, 2000, 1 << 30).len(), 1 + IN_FLIGHT);
    }
}
