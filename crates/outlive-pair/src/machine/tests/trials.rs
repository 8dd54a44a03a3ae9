//! Services whose snapshots are tried in a spare.

use super::deploys::{edition, following};
use super::divergence::{NOW, add, open, sets};
use super::*;
use crate::recognise::is_pair_snapshot;

const SOON: u64 = NOW + 1000;

fn tried(number: u32) -> Counter {
    Counter {
        has_spare: true,
        ..edition(number)
    }
}

fn saved(mut effects: Vec<Effect>) -> Fed {
    let Some(Effect::Save { snapshot }) = effects.pop() else {
        panic!("it saves no snapshot");
    };
    assert!(is_pair_snapshot(&snapshot, snapshot.len() as u64));
    Fed::Snapshot(snapshot)
}

/// The first primary of a pair, and its region with one batch and a fingerprint.
fn served(counter: Counter) -> (Node<Counter>, Vec<Fed>) {
    let mut primary = Node::new(counter, limits());
    let mut region = vec![saved(open(&mut primary, vec![]))];
    region.extend(sets(primary.handle(at(NOW), Event::Saved { journal: EMPTY })));
    region.extend(sets(add(&mut primary)));
    region.extend(sets(primary.handle(at(NOW), Event::FingerprintDue)));
    (primary, region)
}

#[test]
fn code_that_cannot_load_the_present_state_never_becomes_a_backup() {
    let (mut primary, _) = served(tried(1));
    assert_eq!(primary.handle(at(SOON - 1), Event::Tick), []);
    let region = [saved(primary.handle(at(SOON), Event::Tick))];
    let backup = following(
        Counter {
            unreadable: Some(1),
            ..tried(2)
        },
        &region,
    );
    assert!(backup.stopped().is_some_and(|why| why.contains("unreadable")));
    primary.handle(at(SOON), Event::Saved { journal: EMPTY });
    assert!(!primary.wants_refresh(at(2 * NOW)), "an idle pair saves nothing");
}

#[test]
fn a_frozen_state_is_tried_by_the_thread_that_saves_it() {
    let (mut primary, _) = served(Counter {
        unreadable: Some(1),
        freezes: true,
        ..tried(1)
    });
    assert_eq!(primary.handle(at(SOON), Event::Tick), [Effect::SaveFrozen]);
    let measured = primary.take_frozen().expect("a state").measure();
    let why = measured.expect_err("it does not restore").to_string();
    primary.handle(at(SOON), Event::SaveFailed { why });
    add(&mut primary);
    primary.handle(at(SOON), Event::FingerprintDue);
    assert!(
        primary
            .snapshot_failure()
            .is_some_and(|why| why.contains("unreadable"))
    );
    assert_eq!(primary.handle(at(SOON + 2000), Event::Tick), [Effect::SaveFrozen]);
}

#[test]
fn one_edition_refuses_another_state_but_not_another_snapshot_of_the_same() {
    let (_, region) = served(tried(1));
    assert!(!following(tried(1), &region).replica().replay().is_in_doubt());
    assert!(
        following(
            Counter {
                hidden_skew: 1,
                ..tried(1)
            },
            &region
        )
        .must_not_serve()
    );
    assert!(
        !following(
            Counter {
                padding: 1,
                ..tried(1)
            },
            &region
        )
        .must_not_serve()
    );
}

#[test]
fn a_snapshot_from_its_own_host_does_not_show_a_member_how_the_next_primary_writes() {
    let (_, earlier) = served(tried(1));
    for (padding, hidden_skew, has_diverged) in [(1, 0, false), (0, 1, true)] {
        let mut next = Node::new(
            Counter {
                padding,
                hidden_skew,
                ..tried(1)
            },
            limits(),
        );
        let mut region = earlier[..2].to_vec();
        region.extend(sets(open(&mut next, region.clone())));
        region.extend(sets(add(&mut next)));
        region.extend(sets(next.handle(at(NOW), Event::FingerprintDue)));
        let backup = following(tried(1), &region);
        assert_eq!(backup.must_not_serve(), has_diverged);
        assert_eq!(backup.replica().replay().is_in_doubt(), has_diverged);
    }
}

#[test]
fn a_pair_that_began_without_trials_only_warns_of_another_state() {
    let mut first = Node::new(edition(1), limits());
    let mut primary = Node::new(tried(1), limits());
    open(&mut primary, sets(open(&mut first, vec![])));
    let mut region = vec![saved(primary.handle(at(SOON), Event::Tick))];
    region.extend(sets(add(&mut primary)));
    region.extend(sets(primary.handle(at(SOON), Event::FingerprintDue)));
    let backup = following(
        Counter {
            hidden_skew: 1,
            ..tried(1)
        },
        &region,
    );
    assert!(backup.replica().replay().is_in_doubt() && !backup.must_not_serve());
}

#[test]
fn an_opaque_state_that_other_code_shortens_is_set_aside() {
    let (primary, _) = served(Counter {
        padding: 2,
        is_json: false,
        ..tried(1)
    });
    for (number, padding, dropped) in [(2, 0, Some(b"1 1  ".to_vec())), (2, 3, None), (1, 0, None)] {
        let mut next = Node::new(
            Counter {
                padding,
                is_json: false,
                ..tried(number)
            },
            limits(),
        );
        open(&mut next, vec![Fed::Snapshot(primary.replica().snapshot())]);
        assert_eq!(next.take_aside().map(|it| it.state), dropped);
        assert_eq!(
            next.role() == Role::Primary,
            number == 1,
            "other code saves first"
        );
    }
}

fn forgetful(number: u32) -> Counter {
    Counter {
        omits_at: Some(1),
        ..tried(number)
    }
}

/// Tells a primary that so much of its journal is used. Returns whether it saves a snapshot.
fn saves_at(primary: &mut Node<Counter>, used: u64) -> bool {
    let (calls, journal) = (calls(&["add 0"]), Journal { used, ..EMPTY });
    let effects = primary.handle(at(SOON), Event::Calls { calls, journal });
    assert!(refusals(&effects).is_empty());
    matches!(effects.last(), Some(Effect::Save { .. }))
}

#[test]
fn a_snapshot_with_an_omission_replaces_the_journal_only_when_that_is_short_of_room() {
    let mut of_an_old_pair = Node::new(forgetful(1), limits());
    open(&mut of_an_old_pair, vec![began(1, NOW)]);
    add(&mut of_an_old_pair);
    for mut primary in [served(forgetful(1)).0, of_an_old_pair] {
        assert_eq!(primary.handle(at(SOON), Event::Tick), []);
        assert!(!saves_at(&mut primary, 70_000));
        assert!(saves_at(&mut primary, 75_000));
        assert_eq!(primary.snapshot_failure(), None);
    }
}

#[test]
fn after_a_handover_with_an_omission_only_a_replay_that_differs_is_replaced() {
    let long = |number| Counter {
        padding: 20_000,
        ..forgetful(number)
    };
    let (mut primary, mut region) = served(long(1));
    let effects = primary.handle(at(NOW), Event::SwitchoverAsked);
    assert_eq!(effects.last(), Some(&Effect::Drain), "the journal stays");
    region.extend(sets(effects));
    for (number, skew, hidden_skew, replays) in [
        (1, 0, 0, true),
        (2, 0, 0, true),
        (2, 5, 0, false),
        (1, 0, 5, false),
    ] {
        let counter = Counter {
            skew,
            hidden_skew,
            ..long(number)
        };
        let cut_off = following(counter.clone(), &region[..region.len() - 1]);
        assert_eq!(cut_off.must_not_serve(), !replays);
        let mut next = Node::new(counter, limits());
        let effects = open(&mut next, region.clone());
        assert_eq!(matches!(effects.last(), Some(Effect::Save { .. })), !replays);
        let state = next.replica().service();
        assert_eq!((state.value, state.additions, next.stopped()), (1, 1, None));
    }

    let (mut primary, _) = served(long(1));
    assert!(!saves_at(&mut primary, 70_000));
    let effects = primary.handle(at(SOON), Event::SwitchoverAsked);
    assert_eq!(
        effects.last(),
        Some(&Effect::SaveFrozen),
        "there is no room for both"
    );
}

/// A service whose snapshots have 2 MiB.
fn large(number: u32) -> Counter {
    Counter {
        padding: 2 << 20,
        ..tried(number)
    }
}

/// A primary with a large state, and its region with one batch and a fingerprint.
fn served_large() -> (Node<Counter>, Vec<Fed>) {
    let (_, mut region) = served(tried(1));
    region.truncate(2);
    let mut primary = Node::new(large(1), limits());
    let effects = [
        open(&mut primary, region.clone()),
        add(&mut primary),
        primary.handle(at(NOW), Event::FingerprintDue),
    ];
    region.extend(sets(effects.concat()));
    (primary, region)
}

#[test]
fn a_large_state_is_compared_too_but_less_often() {
    let (mut primary, mut region) = resumed_large(large(1));
    region.extend(sets(add(&mut primary)));
    assert!(!following(large(1), &region).replica().replay().is_in_doubt());
    let random = Counter {
        hidden_skew: 1,
        ..large(1)
    };
    assert!(following(random, &region).replica().replay().is_in_doubt());
    assert!(!primary.wants_fingerprint(at(NOW + 7999)));
    assert!(primary.wants_fingerprint(at(NOW + 8000)));
}

#[test]
fn another_edition_relies_on_the_fingerprint_of_a_large_state_only_until_the_next_change() {
    let (mut primary, mut region) = served_large();
    assert!(!following(large(2), &region).must_not_serve());
    region.extend(sets(add(&mut primary)));
    assert!(following(large(2), &region).must_not_serve());
}

/// A primary that has loaded a large snapshot, and its region with one batch and a fingerprint.
fn resumed_large(counter: Counter) -> (Node<Counter>, Vec<Fed>) {
    let opened = |sets| Event::Opened {
        generation: 1,
        sets,
        journal: Journal {
            max_snapshot: 8 << 20,
            ..EMPTY
        },
    };
    let mut first = Node::new(large(1), limits());
    let mut region = vec![saved(first.handle(at(NOW), opened(vec![])))];
    let mut primary = Node::new(counter, limits());
    let effects = [
        primary.handle(at(NOW), opened(region.clone())),
        add(&mut primary),
        primary.handle(at(NOW + 4000), Event::FingerprintDue),
    ];
    region.extend(sets(effects.concat()));
    (primary, region)
}

#[test]
fn another_state_behind_a_large_snapshot_is_not_served() {
    let (_, region) = resumed_large(large(1));
    assert!(!following(large(1), &region).must_not_serve());
    let random = Counter {
        hidden_skew: 1,
        ..large(1)
    };
    assert!(following(random, &region).must_not_serve());
}

#[test]
fn a_large_snapshot_is_tried_but_not_saved_early() {
    let (mut primary, _) = resumed_large(Counter {
        unreadable: Some(1),
        ..large(1)
    });
    assert!(!primary.wants_refresh(at(2 * NOW)));
    primary.handle(at(2 * NOW), Event::SwitchoverAsked);
    let measured = primary.take_frozen().expect("a state").measure();
    let why = measured.expect_err("it does not restore").to_string();
    assert!(why.contains("unreadable"));
}
