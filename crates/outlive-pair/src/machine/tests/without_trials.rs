//! Strict services whose snapshots are not tried, as in Python by default.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::deploys::{edition, following};
use super::divergence::{NOW, add, open, read, sets, suspect};
use super::*;

fn strict() -> Counter {
    Counter {
        is_strict: true,
        ..edition(1)
    }
}

/// A primary, and its region: of a new pair, or behind a snapshot.
fn begun(counter: &Counter, has_snapshot: bool) -> (Node<Counter>, Vec<Fed>) {
    let mut primary = Node::new(counter.clone(), limits());
    let mut region = sets(open(&mut primary, vec![]));
    assert_eq!(primary.role(), Role::Primary, "no untried snapshot comes first");
    if has_snapshot {
        add(&mut primary);
        region = vec![Fed::Snapshot(primary.replica().snapshot())];
    }
    (primary, region)
}

/// A batch and a fingerprint.
fn change(primary: &mut Node<Counter>) -> Vec<Fed> {
    let later = at(NOW + 60_000);
    sets([add(primary), primary.handle(later, Event::FingerprintDue)].concat())
}

fn is_content(node: &Node<Counter>) -> bool {
    !node.must_not_serve() && !node.replica().replay().is_in_doubt()
}

#[test]
fn another_state_is_not_served_but_a_snapshot_of_another_host_is_no_difference() {
    for (has_snapshot, padding) in [(false, 0), (true, 0), (false, 2 << 20), (true, 2 << 20)] {
        let same = Counter { padding, ..strict() };
        let (mut primary, mut region) = begun(&same, has_snapshot);
        region.extend(change(&mut primary));
        let other_state = Counter {
            hidden_skew: 1,
            ..same.clone()
        };
        let other_host = Counter {
            padding: padding + 1,
            ..strict()
        };
        assert!(following(other_state, &region).must_not_serve());
        assert!(is_content(&following(other_host, &region)));
        assert!(is_content(&following(same, &region)));
    }
}

#[test]
fn a_backup_loads_the_region_again_before_it_believes_a_difference() {
    static CLOCK: AtomicUsize = AtomicUsize::new(0);
    for (has_snapshot, is_dated) in [(false, false), (false, true), (true, false), (true, true)] {
        let counter = Counter {
            clock: is_dated.then_some(&CLOCK),
            ..strict()
        };
        let (mut primary, mut region) = begun(&counter, has_snapshot);
        let hidden_skew = u64::from(!is_dated);
        let mut backup = following(
            Counter {
                hidden_skew,
                ..counter
            },
            &region,
        );
        let changed = change(&mut primary);
        CLOCK.fetch_add(1, Ordering::Relaxed);
        assert_eq!(
            backup.handle(at(NOW), Event::Fresh(changed.clone())),
            [Effect::OpenBackup]
        );
        assert!(is_content(&backup), "nothing is known yet");
        region.extend(changed);
        read(&mut backup, &region);
        assert_eq!(
            (is_content(&backup), backup.must_not_serve()),
            (is_dated, !is_dated)
        );
        assert_eq!(backup.handle(at(NOW), Event::Fresh(change(&mut primary))), []);
    }
}

#[test]
fn so_does_a_member_that_meets_the_difference_during_its_takeover() {
    let (mut primary, mut region) = begun(&strict(), false);
    let mut backup = following(
        Counter {
            hidden_skew: 1,
            ..strict()
        },
        &region,
    );
    assert_eq!(suspect(&mut backup), [Effect::TakeOver]);
    let (unread, journal) = (change(&mut primary), EMPTY);
    region.extend(unread.clone());
    let took_over = Event::TookOver {
        generation: 2,
        unread,
        ahead: false,
        journal,
    };
    assert_eq!(backup.handle(at(NOW), took_over), [Effect::Reload]);
    backup.handle(
        at(NOW),
        Event::Reloaded {
            sets: region,
            journal,
        },
    );
    assert!(backup.stopped().is_some_and(|why| why.contains("state differs")));
}

#[test]
fn a_pair_that_did_not_begin_strict_only_warns() {
    let (_, mut region) = begun(&edition(1), false);
    let mut primary = Node::new(strict(), limits());
    region.extend(sets(open(&mut primary, region.clone())));
    region.extend(change(&mut primary));
    let backup = following(
        Counter {
            hidden_skew: 1,
            ..strict()
        },
        &region,
    );
    assert!(backup.replica().replay().is_in_doubt() && !backup.must_not_serve());
}
