//! Members of different editions, and services that panic.

use super::divergence::{NOW, add, open, read, sets, suspect};
use super::*;
use crate::digest::Fingerprint;

pub(super) fn edition(number: u32) -> Counter {
    Counter {
        compares: true,
        edition: Some(number),
        ..Counter::default()
    }
}

fn with_fee() -> Counter {
    Counter {
        skew: -1,
        ..edition(2)
    }
}

/// A primary, and its journal with one batch and a fingerprint.
fn served(counter: Counter) -> (Node<Counter>, Vec<Fed>) {
    let mut primary = Node::new(counter, limits());
    let mut effects = [open(&mut primary, vec![]), add(&mut primary)].concat();
    effects.extend(primary.handle(at(NOW), Event::FingerprintDue));
    (primary, sets(effects))
}

/// Release 0.1.0 wrote no fingerprints.
fn is_released(set: &Fed) -> bool {
    matches!(set, Fed::Update(set) if Fingerprint::in_set(set).is_none())
}

pub(super) fn following(counter: Counter, journal: &[Fed]) -> Node<Counter> {
    let mut backup = Node::new(counter, limits());
    read(&mut backup, journal);
    backup
}

#[test]
fn after_a_crash_another_edition_says_beforehand_why_it_will_not_serve() {
    let uncompared = |number| Counter {
        compares: false,
        ..edition(number)
    };
    for (old, new, why) in [
        (edition(1), with_fee(), "replies differ"),
        (
            edition(1),
            Counter {
                hidden_skew: 1,
                ..edition(2)
            },
            "state differs",
        ),
        (
            edition(1),
            Counter {
                panics_at: Some(1),
                ..edition(2)
            },
            "half done",
        ),
        (uncompared(1), uncompared(2), "not compared"),
    ] {
        let (_, journal) = served(old);
        let mut backup = following(new, &journal);
        assert!(backup.divergence().is_some_and(|it| it.contains(why)), "{why}");
        suspect(&mut backup);
        read(&mut backup, &journal);
        assert_eq!(backup.handle(at(NOW), Event::Suspected(Cause::Silent)), []);
        assert!(!suspect(&mut backup).contains(&Effect::TakeOver));
        assert!(backup.stopped().is_some_and(|it| it.contains(why)), "{why}");
    }
}

#[test]
fn snapshots_of_one_edition_may_differ() {
    let (_, journal) = served(edition(1));
    let mut backup = following(
        Counter {
            hidden_skew: 1,
            ..edition(1)
        },
        &journal,
    );
    assert!(backup.replica().replay().is_in_doubt());
    assert_eq!(suspect(&mut backup), [Effect::TakeOver]);
}

#[test]
fn another_edition_needs_a_fingerprint_since_the_snapshot() {
    let (mut primary, mut journal) = served(edition(1));
    journal.pop();
    assert!(following(edition(2), &journal).must_not_serve());
    let Some(Effect::Save { snapshot }) = primary.handle(at(NOW), Event::Damaged).pop() else {
        panic!("it saves");
    };
    let mut journal = vec![Fed::Snapshot(snapshot)];
    journal.extend(sets(add(&mut primary)));
    assert!(!following(edition(1), &journal).must_not_serve());
    let mut backup = following(edition(2), &journal);
    assert!(backup.must_not_serve());
    backup.handle(
        at(NOW),
        Event::Fresh(sets(primary.handle(at(NOW), Event::FingerprintDue))),
    );
    assert!(!backup.must_not_serve());
}

#[test]
fn a_verified_or_accepted_replay_is_saved_before_it_is_served() {
    let (_, journal) = served(edition(1));
    for (new, accepted, serves) in [
        (edition(2), None, true),
        (with_fee(), Some(NOW), true),
        (with_fee(), Some(NOW - 1), false),
    ] {
        let mut node = Node::new(new, limits()).accepting(accepted);
        let effects = open(&mut node, journal.clone());
        assert_eq!(matches!(effects.last(), Some(Effect::Save { .. })), serves);
        assert_ne!(node.role(), Role::Primary);
        node.handle(at(NOW), Event::Saved { journal: EMPTY });
        assert_eq!(node.role() == Role::Primary, serves);
    }
}

#[test]
fn a_journal_in_which_an_earlier_release_changed_editions_opens_with_the_last_code() {
    let (_, mut journal) = served(edition(1));
    journal.retain(is_released);
    // That release replayed without comparing, and neither signed nor saved.
    let mut second = Node::new(with_fee(), limits());
    open(&mut second, journal[..2].to_vec());
    journal.push(began(2, NOW));
    journal.extend(sets(add(&mut second)).into_iter().filter(is_released));
    assert_eq!(
        following(
            Counter {
                edition: Some(3),
                ..with_fee()
            },
            &journal
        )
        .divergence(),
        None
    );
    assert!(following(edition(1), &journal).divergence().is_some());
}

#[test]
fn a_panic_fails_one_request_of_a_batch_and_is_undone() {
    let (mut primary, mut journal) = served(Counter {
        panics_at: Some(50),
        ..edition(1)
    });
    let calls = calls(&["add 2", "add 50", "add 4"]);
    let effects = primary.handle(
        at(NOW),
        Event::Calls {
            calls,
            journal: EMPTY,
        },
    );
    let [_, Effect::AppendDigest { answers, .. }, Effect::Drain] = &effects[..] else {
        panic!("{effects:?}");
    };
    let results: Vec<_> = answers.iter().map(|answer| answer.result.clone()).collect();
    assert_eq!(
        results,
        [
            Ok(b"3".to_vec()),
            Err(CallError::Failed {
                why: "half done".into()
            })
        ]
    );
    journal.extend(sets(effects));
    assert_eq!(
        primary.handle(at(NOW), Event::Damaged),
        [],
        "this state is never saved"
    );
    assert_eq!(primary.handle(at(NOW), Event::Drained), [Effect::Reload]);
    primary.handle(
        at(NOW),
        Event::Reloaded {
            sets: journal,
            journal: EMPTY,
        },
    );
    assert_eq!(
        (primary.role(), primary.replica().service().value),
        (Role::Primary, 7)
    );
}
