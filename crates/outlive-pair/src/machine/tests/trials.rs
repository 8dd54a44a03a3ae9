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
        ..tried(1)
    });
    for (number, padding, dropped) in [(2, 0, Some(b"1 1  ".to_vec())), (2, 3, None), (1, 0, None)] {
        let mut next = Node::new(
            Counter {
                padding,
                ..tried(number)
            },
            limits(),
        );
        open(&mut next, vec![Fed::Snapshot(primary.replica().snapshot())]);
        assert_eq!(next.take_dropped().map(|it| it.state), dropped);
        assert_eq!(
            next.role() == Role::Primary,
            number == 1,
            "other code saves first"
        );
    }
}

#[test]
fn a_snapshot_that_omits_a_part_of_the_state_ends_no_handover() {
    let (mut primary, _) = served(Counter {
        omits_at: Some(1),
        ..tried(1)
    });
    let effects = primary.handle(at(NOW), Event::SwitchoverAsked);
    assert_eq!(effects.last(), Some(&Effect::SaveFrozen));
    let measured = primary.take_frozen().expect("a state").measure();
    let why = measured.expect_err("it omits the notes").to_string();
    assert_eq!(why, "`notes` is lost");
    let effects = primary.handle(at(NOW), Event::SaveFailed { why });
    assert_eq!(effects.last(), Some(&Effect::Drain), "the successor replays");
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
    let (mut primary, mut region) = served_large();
    region.extend(sets(add(&mut primary)));
    assert!(!following(large(1), &region).replica().replay().is_in_doubt());
    let random = Counter {
        hidden_skew: 1,
        ..large(1)
    };
    assert!(following(random, &region).replica().replay().is_in_doubt());
    assert!(!primary.wants_fingerprint(at(NOW + 3999)));
    assert!(primary.wants_fingerprint(at(NOW + 4000)));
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
        omits_at: Some(1),
        ..large(1)
    });
    assert!(!primary.wants_refresh(at(2 * NOW)));
    primary.handle(at(2 * NOW), Event::SwitchoverAsked);
    let measured = primary.take_frozen().expect("a state").measure();
    let why = measured.expect_err("it omits the notes").to_string();
    assert_eq!(why, "`notes` is lost");
}
