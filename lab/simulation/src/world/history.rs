//! Checks that the clients' answers could come from a single service. It uses each list's final
//! content, all answers, and their times.
//!
//! Lists only grow, and each value is added once. So the final list gives the order of all
//! additions to a key. An addition that was answered with length *n* must be at position *n*. A
//! read that returned *n* values took effect after the *n*th addition and before the next one. The
//! history is linearizable exactly if every answer fits its position, and no call has a lower
//! position than one that had ended before it began.

use std::collections::BTreeMap;

use super::client::{Done, KEYS};
use super::judge::violation;
use super::lists::Ask;

/// Checks all answers. The longest read of each key is the final list.
pub(super) fn check(history: &[Done]) {
    for key in 0..KEYS {
        let of_key: Vec<&Done> = history
            .iter()
            .filter(|done| matches!(done.ask, Ask::Add { key: k, .. } | Ask::Read { key: k } if k == key))
            .collect();
        let reads = of_key.iter().filter(|done| matches!(done.ask, Ask::Read { .. }));
        let longest = reads.max_by_key(|done| done.answer.len());
        let list = longest.map_or(&[] as &[u64], |done| &done.answer);
        check_once(key, list);
        let placed: Vec<(usize, &Done)> = of_key
            .iter()
            .map(|done| (place(key, list, done), *done))
            .collect();
        check_order(key, placed);
    }
}

fn check_once(key: u8, list: &[u64]) {
    let mut places = BTreeMap::new();
    for (at, value) in list.iter().enumerate() {
        if let Some(before) = places.insert(value, at) {
            violation(
                "done-twice",
                format!("value {value} stands in list {key} at {before} and at {at}"),
            );
        }
    }
}

/// The length of the list when the call took effect.
fn place(key: u8, list: &[u64], done: &Done) -> usize {
    match done.ask {
        Ask::Add { value, .. } => {
            let told = done
                .answer
                .first()
                .and_then(|len| usize::try_from(*len).ok())
                .unwrap_or(0);
            if told == 0 || list.get(told - 1) != Some(&value) {
                violation(
                    "acknowledged-request-lost",
                    format!(
                        "client {} was told that value {value} stands at {told} of list {key}, which is {list:?}",
                        done.client
                    ),
                );
            }
            told
        }
        Ask::Read { .. } => {
            let len = done.answer.len();
            if list.get(..len) != Some(&done.answer) {
                violation(
                    "read-is-no-prefix",
                    format!(
                        "client {} read {:?} in list {key}, which is {list:?}",
                        done.client, done.answer
                    ),
                );
            }
            len
        }
    }
}

/// Checks that the order of the calls agrees with real time.
fn check_order(key: u8, mut calls: Vec<(usize, &Done)>) {
    calls.sort_by_key(|(_, done)| done.began);
    let mut by_end = calls.clone();
    by_end.sort_by_key(|(_, done)| done.ended);
    let mut ended = by_end.into_iter().peekable();
    let mut newest: Option<(usize, &Done)> = None;
    for (place, done) in calls {
        while let Some((place, before)) = ended.next_if(|(_, before)| before.ended < done.began) {
            if newest.is_none_or(|(newest, _)| place > newest) {
                newest = Some((place, before));
            }
        }
        let Some((least, before)) = newest else { continue };
        let is_add = matches!(done.ask, Ask::Add { .. });
        if place < least || is_add && place == least {
            violation(
                "not-linearizable",
                format!("in list {key} {before:?} had ended before {done:?} began"),
            );
        }
    }
}
