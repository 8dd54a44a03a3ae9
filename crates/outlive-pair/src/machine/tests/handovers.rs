//! Handovers without a final snapshot.

use super::*;

fn add(node: &mut Node<Counter>, used: u64) -> Vec<Effect> {
    let (calls, journal) = (calls(&["add 1"]), Journal { used, ..EMPTY });
    node.handle(at(1), Event::Calls { calls, journal })
}

#[test]
fn a_snapshot_is_dropped_only_while_the_successor_has_room_to_repeat_it() {
    let saved = Event::Saved {
        journal: Journal {
            used: 70_000,
            ..EMPTY
        },
    };
    for end in [saved, Event::SaveFailed { why: "no".into() }] {
        let mut node = primary();
        add(&mut node, 70_000);
        assert_eq!(node.handle(at(1), Event::SwitchoverAsked), []);
        assert_eq!(node.role(), Role::Primary);
        assert_eq!(node.handle(at(1), end).last(), Some(&Effect::Drain));
    }
    for (used, order) in [(55_000, Event::SwitchoverAsked), (70_000, Event::LeaveAsked)] {
        let mut node = primary();
        add(&mut node, used);
        assert_eq!(node.handle(at(1), order).last(), Some(&Effect::Drain));
        assert!(node.drops_snapshot());
    }
}

#[test]
fn a_snapshot_that_repairs_the_region_is_never_dropped() {
    let mut node = primary();
    node.handle(at(1), Event::Damaged);
    assert_eq!(node.handle(at(1), Event::SwitchoverAsked), []);
    assert_eq!(batches(&add(&mut node, 0)), [1]);
    node.handle(at(1), Event::LeaveAsked);
    assert!(node.role() == Role::HandingOver && !node.drops_snapshot());
}

#[test]
fn a_state_is_not_kept_with_half_a_change_or_where_the_successor_loads_a_snapshot() {
    for (panics_at, edition, keeps) in [(None, None, true), (Some(1), None, false), (None, Some(7), false)] {
        let mut node = Node::new(
            Counter {
                panics_at,
                edition,
                ..Counter::default()
            },
            limits(),
        );
        node.handle(
            at(1),
            Event::Opened {
                generation: 1,
                sets: vec![],
                journal: EMPTY,
            },
        );
        add(&mut node, 0);
        node.handle(at(1), Event::Lost { fenced: true });
        assert_eq!(node.can_keep_state(), keeps, "{panics_at:?}, {edition:?}");
    }
}

#[test]
fn a_former_primary_stays_back_only_until_its_successor_has_begun() {
    let mut node = primary();
    for event in [Event::SwitchoverAsked, Event::Drained, Event::Closed] {
        node.handle(at(1), event);
    }
    node.follow_with_state();
    assert_eq!(node.handle(at(2), Event::Suspected(Cause::Closed)), []);
    node.handle(at(3), Event::Fresh(vec![began(2, 3)]));
    assert_eq!(
        node.handle(at(4), Event::Suspected(Cause::Closed)),
        [Effect::TakeOver]
    );
}
