//! Members of different editions, and services that panic.

use super::divergence::{NOW, add, open, read, sets, suspect};
use super::*;
use crate::deploy::check::Check;
use crate::deploy::check::Fingerprint;
use crate::deploy::checks_in_times;
use crate::deploy::state_hash::Likeness;
use crate::deploy::state_hash::{Keys, StateHash};
use crate::machine::{Found, Missing, Others};

pub(super) fn edition(number: u32) -> Counter {
    Counter {
        compares: true,
        edition: Some(number),
        is_json: true,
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

/// The sets of this primary, with their checks as they were stored below format level 3.
fn below_level_3((primary, journal): (Node<Counter>, Vec<Fed>)) -> Vec<Fed> {
    let counts = checks_in_times::count_bytes(primary.replica().service()).expect("a snapshot");
    let of_state = |edition: u16, checksum: u64| (1 << 40) + (u64::from(edition) << 22 | checksum);
    let convert = |set: Fed| {
        let Fed::Update(bytes) = &set else {
            return Some(set);
        };
        let at_ms = match Check::decode(bytes).expect("a set") {
            None => return Some(set),
            Some(Check::Replies(edition, sum)) => {
                (u64::from(edition) << 24 | u64::from(sum & 0xff_ffff)) % NOW
            }
            Some(Check::State(edition, Fingerprint::Blank)) => of_state(edition, 0),
            Some(Check::State(edition, _)) => of_state(edition, counts),
            Some(_) => return None,
        };
        Some(Fed::Update(batch::encode(&Record::Requests {
            at_ms,
            entries: vec![],
        })))
    };
    journal.into_iter().filter_map(convert).collect()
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
    let mut journal = below_level_3(served(edition(1)));
    journal.retain(is_released);
    // That release replayed without comparing, and neither signed nor saved.
    let mut second = Node::new(with_fee(), limits());
    open(&mut second, journal[..2].to_vec());
    journal.push(began(2, NOW));
    let later = sets(add(&mut second));
    journal.extend(below_level_3((second, later)).into_iter().filter(is_released));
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

#[test]
fn checks_are_compared_in_each_form_that_was_stored() {
    for (journal, versions, likeness) in [
        (
            below_level_3(served(edition(1))),
            [1; 5],
            Likeness::SameByteCounts,
        ),
        (served(edition(1)).1, [1, 4, 1, 4, 6], Likeness::Equal),
    ] {
        let has_version = |(set, version): (&Fed, u8)| matches!(set, Fed::Update(set) if set[0] == version);
        assert!(journal.iter().zip(versions).all(has_version), "{journal:?}");
        let backup = following(edition(2), &journal);
        assert_eq!(backup.replica().replay().likeness(), likeness);
        assert!(!backup.must_not_serve());
        let skewed = Counter {
            hidden_skew: 1,
            ..edition(2)
        };
        assert!(following(skewed, &journal).must_not_serve());
        assert!(
            following(with_fee(), &journal[..4])
                .divergence()
                .is_some_and(|it| it.contains("replies differ"))
        );
    }
}

#[test]
fn other_bytes_in_an_unknown_format_show_nothing() {
    let opaque = |number, padding| Counter {
        is_json: false,
        padding,
        ..edition(number)
    };
    let (_, journal) = served(opaque(1, 0));
    for (number, padding, likeness, serves) in [
        (1, 0, Likeness::Equal, true),
        (2, 0, Likeness::Equal, true),
        (1, 1, Likeness::Unknown, true),
        (2, 1, Likeness::Unknown, false),
    ] {
        let backup = following(opaque(number, padding), &journal);
        assert_eq!(backup.replica().replay().likeness(), likeness);
        assert_eq!(!backup.must_not_serve(), serves);
    }
}

#[test]
fn a_diverged_state_is_set_aside_and_not_written_to_a_region_that_holds_less() {
    let (_, journal) = served(edition(1));
    let missing = Event::Missing(Missing {
        why: "it is gone".into(),
        found: Found::Nothing,
        others: Others::default(),
        is_volatile: false,
        is_expected: true,
        can_make: true,
    });
    let behind = Event::OpenedBehind {
        generation: 2,
        journal: EMPTY,
    };
    let writes = |effect: &Effect| matches!(effect, Effect::OpenAnew | Effect::Save { .. });
    for event in [missing, behind] {
        for (counter, is_right) in [(edition(2), true), (with_fee(), false)] {
            let (mut member, mut asides) = (following(counter, &journal), 0);
            member.handle(at(NOW), Event::RehomeAsked);
            for _ in 0..2 {
                assert_eq!(member.handle(at(NOW), event.clone()).iter().any(writes), is_right);
                asides += usize::from(member.take_aside().is_some());
            }
            assert_eq!((asides, member.stopped()), (usize::from(!is_right), None));
        }
    }
}

#[test]
fn states_are_compared_with_the_hash_of_each_level() {
    for (keys, version) in [(Keys::Exact, 4), (Keys::Unordered, 6)] {
        let (primary, mut journal) = served(edition(1));
        let (hash, _) = StateHash::of(primary.replica().service(), usize::MAX, keys).expect("a snapshot");
        let (edition_of_set, _) = match journal.pop() {
            Some(Fed::Update(set)) => Fingerprint::in_set(&set).expect("a fingerprint"),
            other => panic!("{other:?}"),
        };
        let set = Check::State(edition_of_set, Fingerprint::Hash(hash))
            .encode(NOW)
            .expect("a set");
        assert_eq!(set[0], version);
        journal.push(Fed::Update(set));
        for (hidden_skew, likeness) in [(0, Likeness::Equal), (1, Likeness::Different)] {
            let counter = Counter {
                hidden_skew,
                ..edition(2)
            };
            assert_eq!(
                following(counter, &journal).replica().replay().likeness(),
                likeness
            );
        }
    }
}

#[test]
fn a_late_fingerprint_does_not_set_a_backups_clock_back() {
    let (_, mut journal) = served(edition(1));
    let fingerprint = journal.split_off(journal.len() - 1);
    let mut backup = following(edition(1), &journal);
    let later = at(NOW + 60_000);
    for event in [
        Event::Fresh(vec![]),
        Event::Fresh(fingerprint),
        Event::Suspected(Cause::OwnerLost),
    ] {
        backup.handle(later, event);
    }
    let took_over = Event::TookOver {
        generation: 2,
        unread: vec![],
        ahead: false,
        journal: EMPTY,
    };
    backup.handle(later, took_over);
    assert_eq!(backup.replica().at_ms(), later.unix_ms);
}
