//! Single decisions of the state machine. The simulation tests how they work together.

mod deploys;
mod divergence;
mod effects;
mod handovers;
mod room;
mod trials;
mod without_trials;

use crate::batch::{self, Body, Entry, Record};
use crate::replica::Replica;
use crate::testing::Counter;
use crate::{CallError, ReplyBounds, Request, Role, SessionId};

use super::event::{Ask, Call, Cause, Clock, Effect, Event, Fed, Journal};
use super::node::{Limits, Node};
use crate::output::CallId;

const REPLIES: ReplyBounds = ReplyBounds {
    sessions: 4,
    replies_per_session: 4,
    bytes: 1000,
};
const EMPTY: Journal = Journal {
    used: 0,
    capacity: 100_000,
    max_snapshot: 50_000,
};
const FULL: Journal = Journal {
    used: 99_900,
    capacity: 100_000,
    max_snapshot: 50_000,
};

fn limits() -> Limits {
    Limits {
        batch_requests: 3,
        batch_bytes: 1000,
        snapshot_at: 0.5,
        replies: REPLIES,
        takeovers: 2,
        window_ms: 1000,
    }
}

fn node() -> Node<Counter> {
    Node::new(Counter::default(), limits())
}

fn at(ms: u64) -> Clock {
    Clock {
        mono_ms: ms,
        unix_ms: ms,
    }
}

fn calls(bodies: &[&str]) -> Vec<Call> {
    let call = |(i, body): (usize, &&str)| Call {
        id: CallId(i as u64),
        ask: Ask::Request(Request::plain(*body)),
    };
    bodies.iter().enumerate().map(call).collect()
}

fn primary() -> Node<Counter> {
    primary_with(limits())
}

fn primary_with(limits: Limits) -> Node<Counter> {
    let mut node = Node::new(Counter::default(), limits);
    assert_eq!(node.handle(at(0), Event::Start), [Effect::OpenPrimary]);
    let effects = node.handle(
        at(0),
        Event::Opened {
            generation: 1,
            sets: vec![],
            journal: EMPTY,
        },
    );
    assert!(matches!(&effects[..], [Effect::Append { answers, .. }] if answers.is_empty()));
    assert_eq!(node.role(), Role::Primary);
    node
}

fn backup() -> Node<Counter> {
    let mut node = node();
    node.handle(at(0), Event::Start);
    assert_eq!(node.handle(at(0), Event::Owned), [Effect::OpenBackup]);
    node.handle(at(0), Event::Following);
    assert_eq!(node.role(), Role::Backup);
    node
}

fn began(generation: u64, at_ms: u64) -> Fed {
    Fed::Update(batch::encode(&Record::Began {
        at_ms,
        generation,
        bounds: REPLIES.into(),
    }))
}

/// Number of requests that each appended set answers.
fn batches(effects: &[Effect]) -> Vec<usize> {
    let answers = |effect: &Effect| match effect {
        Effect::Append { answers, .. } => Some(answers.len()),
        _ => None,
    };
    effects.iter().filter_map(answers).collect()
}

fn refusals(effects: &[Effect]) -> Vec<&CallError> {
    let mut errors = Vec::new();
    for effect in effects {
        if let Effect::Answer(answers) = effect {
            errors.extend(answers.iter().filter_map(|answer| answer.result.as_ref().err()));
        }
    }
    errors
}

#[test]
fn calls_become_bounded_sets_and_reads_alone_a_confirmation() {
    let mut node = primary();
    let effects = node.handle(
        at(1),
        Event::Calls {
            calls: calls(&["add 1"; 7]),
            journal: EMPTY,
        },
    );
    assert_eq!(batches(&effects), [3, 3, 1]);
    let effects = node.handle(
        at(1),
        Event::Calls {
            calls: calls(&["get", "get"]),
            journal: EMPTY,
        },
    );
    assert!(
        matches!(&effects[..], [Effect::Confirm { answers }] if answers.len() == 2),
        "{effects:?}"
    );
}

#[test]
fn reads_alone_journal_the_time_when_it_has_moved() {
    let mut node = primary();
    let get = || Event::Calls {
        calls: calls(&["get"]),
        journal: EMPTY,
    };
    assert!(matches!(node.handle(at(5), get())[..], [Effect::Confirm { .. }]));
    assert!(matches!(node.handle(at(50), get())[..], [Effect::Append { .. }]));
    assert!(matches!(node.handle(at(51), get())[..], [Effect::Confirm { .. }]));
}

#[test]
fn a_request_that_never_fits_is_refused_alone() {
    let mut node = primary();
    let large = "x".repeat(2000);
    let effects = node.handle(
        at(1),
        Event::Calls {
            calls: calls(&["add 1", &large, "add 1"]),
            journal: EMPTY,
        },
    );
    assert_eq!(batches(&effects), [1, 1]);
    assert!(matches!(refusals(&effects)[..], [CallError::TooLarge { .. }]));
}

#[test]
fn a_member_ahead_of_the_unit_saves_what_it_knows_before_it_serves() {
    let mut node = backup();
    assert_eq!(
        node.handle(at(1), Event::Suspected(Cause::OwnerLost)),
        [Effect::TakeOver]
    );
    let taken = Event::TookOver {
        generation: 2,
        unread: vec![],
        ahead: true,
        journal: EMPTY,
    };
    let effects = node.handle(at(2), taken);
    assert!(matches!(&effects[..], [Effect::Save { .. }]), "{effects:?}");
    assert_eq!(node.role(), Role::TakingOver);
    let effects = node.handle(at(3), Event::Saved { journal: EMPTY });
    assert!(
        matches!(&effects[..], [Effect::Append { set, .. }] if batch::began_anew(set) == Some(2)),
        "{effects:?}"
    );
    assert_eq!(node.role(), Role::Primary);
}

#[test]
fn a_backup_that_missed_the_first_snapshot_of_a_primary_rereads_the_region_once() {
    let anew = |generation| {
        Fed::Update(batch::encode(&Record::BeganAnew {
            at_ms: 5,
            generation,
            bounds: REPLIES.into(),
        }))
    };
    let mut node = backup();
    assert_eq!(node.handle(at(1), Event::Fresh(vec![began(1, 1)])), []);
    assert_eq!(
        node.handle(at(2), Event::Fresh(vec![anew(2)])),
        [Effect::OpenBackup]
    );
    node.handle(at(3), Event::Following);
    let snapshot = Fed::Snapshot(node.replica().snapshot());
    assert_eq!(node.handle(at(4), Event::Fresh(vec![snapshot, anew(2)])), []);
    // If that snapshot was lost and its loss accepted, there is nothing more to read.
    node.handle(at(5), Event::Following);
    assert_eq!(node.handle(at(6), Event::Fresh(vec![began(1, 1), anew(2)])), []);
    assert_eq!(node.role(), Role::Backup);

    // A member that takes over may find such a set, too.
    node.handle(at(7), Event::Suspected(Cause::OwnerLost));
    let taken = Event::TookOver {
        generation: 4,
        unread: vec![anew(3)],
        ahead: false,
        journal: EMPTY,
    };
    assert_eq!(node.handle(at(8), taken), [Effect::Close]);
    assert_eq!(
        node.handle(at(9), Event::Closed),
        [Effect::Abandon, Effect::OpenBackup]
    );
}

#[test]
fn a_member_that_cannot_save_what_the_unit_has_lost_goes_by_what_it_holds() {
    let mut node = backup();
    let added = batch::encode(&Record::Requests {
        at_ms: 1,
        entries: vec![Entry::Plain(Body(b"add 10000"))],
    });
    node.handle(at(1), Event::Fresh(vec![Fed::Update(added)]));
    node.handle(at(1), Event::Suspected(Cause::OwnerLost));
    let taken = Event::TookOver {
        generation: 2,
        unread: vec![],
        ahead: true,
        journal: Journal {
            used: 0,
            capacity: 100_000,
            max_snapshot: 4,
        },
    };
    assert_eq!(node.handle(at(2), taken), [Effect::Close]);
    assert_eq!(
        node.handle(at(3), Event::Closed),
        [Effect::Abandon, Effect::OpenBackup]
    );
}

#[test]
fn a_takeover_that_fails_is_tried_again_later_and_given_up_when_the_primary_lives() {
    let mut node = backup();
    let suspected = || Event::Suspected(Cause::Silent);
    node.handle(at(1), suspected());
    node.handle(
        at(2),
        Event::TakeoverFailed {
            why: "unreachable".into(),
            fatal: false,
        },
    );
    assert_eq!(node.role(), Role::Suspecting);
    assert_eq!(node.handle(at(3), suspected()), []);
    assert_eq!(node.handle(at(100), suspected()), [Effect::TakeOver]);
    node.handle(
        at(101),
        Event::TakeoverFailed {
            why: "unreachable".into(),
            fatal: false,
        },
    );
    node.handle(at(102), Event::Reassured);
    assert_eq!(node.role(), Role::Backup);
    node.handle(at(103), suspected());
    node.handle(at(104), Event::LostRace);
    assert_eq!(node.role(), Role::Backup);
}

#[test]
fn handing_over_ends_the_journal_drains_closes_and_leaves_the_region_to_others_for_a_while() {
    let mut node = primary();
    let effects = node.handle(at(1), Event::SwitchoverAsked);
    assert!(matches!(effects.last(), Some(Effect::Drain)), "{effects:?}");
    let effects = node.handle(
        at(1),
        Event::Calls {
            calls: calls(&["add 1"]),
            journal: EMPTY,
        },
    );
    assert!(matches!(refusals(&effects)[..], [CallError::NotPrimary { .. }]));
    assert_eq!(node.handle(at(2), Event::Drained), [Effect::Close]);
    assert_eq!(
        node.handle(at(3), Event::Closed),
        [Effect::Abandon, Effect::OpenBackup]
    );
    node.handle(at(4), Event::Following);
    assert_eq!(node.handle(at(5), Event::Suspected(Cause::Closed)), []);
    assert_eq!(
        node.handle(at(5), Event::Suspected(Cause::OwnerLost)),
        [Effect::TakeOver],
        "another's failure"
    );
    node.handle(at(6), Event::LostRace);
    assert_eq!(
        node.handle(at(5000), Event::Suspected(Cause::Closed)),
        [Effect::TakeOver]
    );
}

#[test]
fn a_fenced_primary_becomes_backup_and_one_that_lost_the_unit_starts_over() {
    let mut node = primary();
    let effects = node.handle(at(1), Event::Lost { fenced: true });
    assert_eq!(
        (effects.first(), effects.last()),
        (Some(&Effect::Abandon), Some(&Effect::OpenBackup))
    );
    let mut node = primary();
    node.handle(at(1), Event::Lost { fenced: false });
    assert_eq!(node.role(), Role::Starting);
    assert_eq!(node.handle(at(1000), Event::Tick), [Effect::OpenPrimary]);
}

#[test]
fn unclean_takeovers_within_the_window_stop_the_pair_and_clean_ones_do_not_count() {
    let mut node = backup();
    node.handle(at(1), Event::Fresh((1..=3).map(|n| began(n, 100 * n)).collect()));
    assert_eq!(
        node.handle(at(2000), Event::Suspected(Cause::OwnerLost)),
        [Effect::TakeOver],
        "long ago"
    );

    let mut node = backup();
    node.handle(at(1), Event::Fresh((1..=3).map(|n| began(n, 100 * n)).collect()));
    let effects = node.handle(at(400), Event::Suspected(Cause::OwnerLost));
    assert_eq!(effects.first(), Some(&Effect::Abandon));
    assert!(
        node.stopped()
            .is_some_and(|why| why.contains("crash loop: 2 takeovers")),
        "{:?}",
        node.stopped()
    );

    let mut node = backup();
    assert_eq!(
        node.handle(at(400), Event::Suspected(Cause::OwnerLost)),
        [Effect::TakeOver],
        "nothing read yet"
    );
    let unread = (1..=3).map(|n| began(n, 100 * n)).collect();
    let taken = Event::TookOver {
        generation: 4,
        unread,
        ahead: false,
        journal: EMPTY,
    };
    assert_eq!(node.handle(at(401), taken).first(), Some(&Effect::Close));
    assert!(
        node.stopped()
            .is_some_and(|why| why.contains("crash loop: 2 takeovers")),
        "{:?}",
        node.stopped()
    );

    let mut node = backup();
    let ended = Fed::Update(batch::encode(&Record::Ended { at_ms: 350 }));
    node.handle(
        at(1),
        Event::Fresh((1..=3).map(|n| began(n, 100 * n)).chain([ended]).collect()),
    );
    assert_eq!(
        node.handle(at(400), Event::Suspected(Cause::Closed)),
        [Effect::TakeOver],
        "handed over"
    );
}

#[test]
fn what_is_not_a_pairs_journal_stops_the_member_with_a_message() {
    let mut node = backup();
    node.handle(at(1), Event::Fresh(vec![Fed::Update(b"something else".to_vec())]));
    assert_eq!(node.role(), Role::Stopped);
    assert!(
        node.stopped()
            .is_some_and(|why| why.contains("the pair's region holds"))
    );
    let effects = node.handle(
        at(2),
        Event::Calls {
            calls: calls(&["get"]),
            journal: EMPTY,
        },
    );
    assert!(matches!(refusals(&effects)[..], [CallError::Stopped { .. }]));
}

/// A primary whose service can be frozen, and the effects of a request that makes a snapshot due.
fn saving_frozen() -> (Node<Counter>, Vec<Effect>) {
    let counter = Counter {
        freezes: true,
        ..Counter::default()
    };
    let mut node = Node::new(counter, limits());
    node.handle(at(0), Event::Start);
    let opened = Event::Opened {
        generation: 1,
        sets: vec![],
        journal: EMPTY,
    };
    node.handle(at(0), opened);
    let effects = node.handle(at(1), add(HALF));
    (node, effects)
}

const HALF: Journal = Journal {
    used: 60_000,
    ..EMPTY
};

fn add(journal: Journal) -> Event {
    Event::Calls {
        calls: calls(&["add 1"]),
        journal,
    }
}

#[test]
fn a_frozen_state_is_saved_as_it_was_while_requests_go_on() {
    let (mut node, effects) = saving_frozen();
    assert!(
        matches!(&effects[..], [Effect::Append { .. }, Effect::SaveFrozen]),
        "{effects:?}"
    );
    let frozen = node.take_frozen().expect("it is to be saved");
    assert!(node.take_frozen().is_none(), "once");
    assert_eq!(batches(&node.handle(at(2), add(HALF))), [1]);
    let measured = frozen.measure().expect("its length");
    let bytes = measured.len();
    assert_eq!(node.handle(at(3), Event::Measured { bytes }), []);
    assert_eq!(node.state_bytes(), bytes);
    assert_eq!(batches(&node.handle(at(4), add(HALF))), [1]);
    let mut snapshot = Vec::new();
    measured.write_to(&mut snapshot).expect("written");
    assert_eq!(snapshot.len() as u64, bytes);
    let mut other = Replica::new(Counter::default(), REPLIES);
    other.restore(Some(&snapshot)).expect("a snapshot");
    assert_eq!((other.service().value, node.replica().service().value), (1, 3));
    assert_eq!(node.handle(at(5), Event::Saved { journal: EMPTY }), []);
}

#[test]
fn a_frozen_state_that_is_too_large_adds_nothing_until_it_is_known_to_fit() {
    let (mut node, _) = saving_frozen();
    let (much, little) = (EMPTY.max_snapshot + 1, 20);
    let effects = node.handle(at(2), Event::Measured { bytes: much });
    assert!(matches!(effects[..], [Effect::Rest { .. }]), "{effects:?}");
    assert!(node.is_outgrown());
    let refuses = |node: &mut Node<Counter>, ms| {
        let effects = node.handle(at(ms), add(EMPTY));
        assert!(
            matches!(refusals(&effects)[..], [CallError::Full { .. }]),
            "{effects:?}"
        );
        effects
    };
    refuses(&mut node, 3);
    let effects = refuses(&mut node, 20_000);
    assert!(effects.contains(&Effect::SaveFrozen), "{effects:?}");
    refuses(&mut node, 20_001);
    assert_eq!(node.handle(at(20_002), Event::Measured { bytes: little }), []);
    assert_eq!(batches(&node.handle(at(20_003), add(EMPTY))), [1]);
}

#[test]
fn the_end_of_a_crash_loop_is_reported_by_the_hosts_clock() {
    let until_ms = |ahead_ms: u64| {
        let mut node = backup();
        node.handle(at(1), Event::Fresh(vec![]));
        let sets = (1..=3).map(|n| began(n, ahead_ms + 100 * n));
        node.handle(at(300), Event::Fresh(sets.collect()));
        node.refuses_takeover_until_ms().unwrap()
    };
    assert_eq!(until_ms(7_200_000), until_ms(0));
}

#[test]
fn a_successor_goes_on_with_the_pairs_time_whatever_its_own_clock_says() {
    for skew_ms in [-90_000_i64, 90_000] {
        let host = |mono_ms: u64| Clock {
            mono_ms,
            unix_ms: (1_000_000 + mono_ms).saturating_add_signed(skew_ms),
        };
        let mut node = node();
        node.handle(host(0), Event::Start);
        node.handle(host(0), Event::Owned);
        node.handle(host(0), Event::Following);
        node.handle(host(1), Event::Fresh(vec![began(1, 400_000)]));
        node.handle(host(2), Event::Fresh(vec![]));
        // This set was journalled just now, unlike the first one.
        node.handle(host(1000), Event::Fresh(vec![began(1, 1_001_000)]));
        node.handle(host(1200), Event::Suspected(Cause::OwnerLost));
        let effects = node.handle(
            host(1210),
            Event::TookOver {
                generation: 2,
                unread: vec![],
                ahead: false,
                journal: EMPTY,
            },
        );
        assert!(matches!(&effects[..], [Effect::Append { .. }, ..]), "{effects:?}");
        assert_eq!(node.replica().at_ms(), 1_001_210, "host {skew_ms} ms ahead");
    }
}

#[test]
fn a_new_backup_of_an_idle_pair_keeps_its_time_although_all_clocks_have_jumped() {
    let jumped = |mono_ms: u64| Clock {
        mono_ms,
        unix_ms: mono_ms + 86_400_000,
    };
    let (mut primary, mut next) = (primary(), node());
    assert!(!primary.wants_to_journal_time(at(5000)));
    assert!(primary.wants_to_journal_time(jumped(5000)));
    let [Effect::Append { set, .. }] = &primary.handle(jumped(5000), Event::Tick)[..] else {
        panic!("it journals no time");
    };
    assert!(!primary.wants_to_journal_time(jumped(5001)));
    let took_over = Event::TookOver {
        generation: 2,
        unread: vec![],
        ahead: false,
        journal: EMPTY,
    };
    for event in [
        Event::Start,
        Event::Owned,
        Event::Following,
        Event::Fresh(vec![began(1, 0)]),
        Event::Fresh(vec![]),
        Event::Fresh(vec![Fed::Update(set.clone())]),
        Event::Suspected(Cause::OwnerLost),
        took_over,
    ] {
        next.handle(jumped(5000), event);
    }
    assert_eq!((next.role(), next.replica().at_ms()), (Role::Primary, 5050));
}

#[test]
fn a_stall_of_the_backup_is_no_difference_of_clocks() {
    // It stalls after it has reported its empty read, or before.
    for reported_ms in [100, 10_100] {
        let mut node = backup();
        node.handle(at(0), Event::Fresh(vec![began(1, 0)]));
        node.begin_read(at(100));
        node.handle(at(reported_ms), Event::Fresh(vec![]));
        node.begin_read(at(10_100));
        node.handle(at(10_100), Event::Fresh(vec![began(1, 400)]));
        node.handle(at(11_000), Event::Suspected(Cause::OwnerLost));
        let took_over = Event::TookOver {
            generation: 2,
            unread: vec![],
            ahead: false,
            journal: EMPTY,
        };
        node.handle(at(11_000), took_over);
        assert_eq!(node.replica().at_ms(), 11_000);
    }
}

#[test]
fn a_backup_that_cannot_open_its_region_again_drops_its_old_connection() {
    let (why, fatal) = ("no manager".into(), false);
    let effects = backup().handle(at(1), Event::OpenFailed { why, fatal });
    assert!(
        matches!(effects[..], [Effect::Abandon, Effect::Rest { .. }]),
        "{effects:?}"
    );
}
