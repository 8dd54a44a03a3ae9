//! Chooses the objects that a sweep reads again in a bucket, where one download can cost as much as
//! four months of storage. This module knows no socket and no clock.

use crate::format::{Checked, Id};
use crate::store::Listed;
use crate::store::heads::MOST_SKEW_MS;

/// Each object has its turn once in this time.
const YEAR_MS: u64 = 365 * 24 * 3600 * 1000;
/// The time between the turns of neighbouring objects. The golden ratio of a year spreads any run
/// of them evenly.
const STRIDE_MS: u128 = 19_490_319_869;
/// Bounds the reads after a backup was copied to another bucket, which makes all objects look new.
const MOST_OVERWRITTEN: usize = 4;
/// The most that a writer's first sweep reads beside the objects in turn.
const FIRST_BYTES: u32 = 256 << 10;
/// A request costs about as much as the download of so many bytes.
const REQUEST_BYTES: u32 = 4 << 10;

/// The objects whose turn has come between two checks. An object's number fixes its moment of the
/// year, so frequent checks read no more than rare ones.
pub(super) fn in_turn(objects: &[Listed], last_ms: u64, at_ms: u64) -> impl Iterator<Item = Id> {
    objects.iter().map(|it| it.id).filter(move |id| {
        let turns = |ms: u64| (u128::from(ms) + u128::from(id.number) * STRIDE_MS) / u128::from(YEAR_MS);
        turns(at_ms) > turns(last_ms)
    })
}

/// Some objects that were stored before the `last` check, and have been written again since.
pub(super) fn overwritten(objects: &[Listed], last: &Checked, at_ms: u64) -> impl Iterator<Item = Id> {
    let elapsed_ms = at_ms.saturating_sub(last.at_ms).saturating_sub(MOST_SKEW_MS);
    let elapsed_ms = u32::try_from(elapsed_ms).unwrap_or(u32::MAX);
    objects
        .iter()
        .rev()
        .filter(move |it| Some(it.id) < last.reread && it.age_ms < elapsed_ms)
        .map(|it| it.id)
        .take(MOST_OVERWRITTEN)
}

/// The most recently written objects that fit into [`FIRST_BYTES`]. They show at once if the store
/// does not return what it was given.
pub(super) fn newest_small(objects: &[Listed]) -> impl Iterator<Item = Id> {
    let mut small: Vec<_> = objects
        .iter()
        .rev()
        .filter(|it| it.bytes <= FIRST_BYTES)
        .collect();
    small.sort_by_key(|it| it.age_ms);
    let mut left = FIRST_BYTES;
    small.into_iter().filter_map(move |it| {
        left = left.checked_sub(it.bytes.max(REQUEST_BYTES))?;
        Some(it.id)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = YEAR_MS / 365;
    const START_MS: u64 = 20_000 * DAY_MS;

    fn objects() -> Vec<Listed> {
        let object = |number| Listed {
            id: Id { epoch: 1, number },
            bytes: 4 << 20,
            age_ms: u32::MAX,
        };
        (1 << 39..).take(240).map(object).collect()
    }

    #[test]
    fn a_year_reads_each_object_once_and_a_month_a_twelfth_however_often_it_checks() {
        let objects = objects();
        for checks_a_month in [1, 30, 730] {
            let (step_ms, mut read) = (YEAR_MS / 12 / checks_a_month, Vec::new());
            for month in 0..12 {
                let before = read.len();
                for check in 0..checks_a_month {
                    let last_ms = START_MS + (month * checks_a_month + check) * step_ms;
                    read.extend(in_turn(&objects, last_ms, last_ms + step_ms));
                }
                assert!((17..=23).contains(&(read.len() - before)), "month {month}");
            }
            read.sort_unstable();
            assert!(read.iter().eq(objects.iter().map(|it| &it.id)));
        }
        assert_eq!(in_turn(&objects, START_MS, START_MS - DAY_MS).count(), 0);
    }

    #[test]
    fn an_overwritten_object_is_read_at_once_and_a_new_one_is_not() {
        let mut objects = objects();
        let last = Checked {
            at_ms: START_MS,
            reread: Some(objects[200].id),
            ..Checked::default()
        };
        (objects[20].age_ms, objects[200].age_ms) = (5, 5);
        for days in [1, 100] {
            assert!(overwritten(&objects, &last, START_MS + days * DAY_MS).eq([objects[20].id]));
        }
        for object in &mut objects {
            object.age_ms = 5;
        }
        assert_eq!(
            overwritten(&objects, &last, START_MS + DAY_MS).count(),
            MOST_OVERWRITTEN
        );
    }
}
