//! What a primary does when its region runs out of room for sets or for its state.

use super::*;

#[test]
fn a_full_journal_saves_a_snapshot_and_then_goes_on() {
    let mut node = primary();
    let effects = node.handle(
        at(1),
        Event::Calls {
            calls: calls(&["add 1"]),
            journal: FULL,
        },
    );
    assert!(matches!(&effects[..], [Effect::Save { .. }]), "{effects:?}");
    assert!(!node.takes_calls());
    let effects = node.handle(at(2), Event::Saved { journal: EMPTY });
    assert_eq!(batches(&effects), [1]);
    assert!(node.takes_calls());
}

#[test]
fn a_snapshot_that_makes_no_room_or_cannot_be_saved_refuses_and_is_tried_again() {
    let mut node = primary();
    let add = || Event::Calls {
        calls: calls(&["add 1"]),
        journal: FULL,
    };
    node.handle(at(1), add());
    let effects = node.handle(at(2), Event::Saved { journal: FULL });
    assert!(
        matches!(refusals(&effects)[..], [CallError::Full { .. }]),
        "{effects:?}"
    );
    let effects = node.handle(at(3), add());
    assert!(
        matches!(refusals(&effects)[..], [CallError::Full { .. }]),
        "another would make none either: {effects:?}"
    );
    let effects = node.handle(at(1100), add());
    assert!(matches!(&effects[..], [Effect::Save { .. }]), "{effects:?}");
    let effects = node.handle(
        at(1101),
        Event::SaveFailed {
            why: "the unit is busy".into(),
        },
    );
    assert!(
        matches!(refusals(&effects)[..], [CallError::Full { .. }]),
        "{effects:?}"
    );
    let effects = node.handle(at(1102), add());
    assert!(
        matches!(refusals(&effects)[..], [CallError::Full { .. }]),
        "not retried immediately: {effects:?}"
    );
    let effects = node.handle(at(5000), add());
    assert!(
        matches!(&effects[..], [Effect::Save { .. }]),
        "tried again later: {effects:?}"
    );
}

/// A primary whose state exceeds the 16 bytes that a snapshot in its region may have.
fn outgrown() -> Node<Counter> {
    let mut node = primary();
    let effects = node.handle(at(1), small_snapshots(&["add 10000"], 60_000));
    assert_eq!(batches(&effects), [1]);
    assert!(matches!(effects.last(), Some(Effect::Rest { .. })), "{effects:?}");
    assert!(node.is_outgrown() && node.takes_calls());
    node
}

fn small_snapshots(bodies: &[&str], used: u64) -> Event {
    Event::Calls {
        calls: calls(bodies),
        journal: Journal {
            used,
            capacity: 100_000,
            max_snapshot: 16,
        },
    }
}

#[test]
fn a_state_that_outgrew_its_snapshots_is_read_and_shrinks_and_then_grows_again() {
    let mut node = outgrown();
    let effects = node.handle(at(2), small_snapshots(&["get", "add 1", "get"], 60_000));
    assert!(
        matches!(refusals(&effects)[..], [CallError::Full { why }] if why.contains("takes 18 bytes") && why.contains("at most 16")),
        "{effects:?}"
    );
    assert!(
        matches!(effects.last(), Some(Effect::Confirm { answers }) if answers.len() == 2),
        "{effects:?}"
    );
    let effects = node.handle(at(3), small_snapshots(&["reset"], 60_000));
    assert_eq!((batches(&effects), refusals(&effects)), (vec![1], vec![]));
    // The state is measured again one second after it was found too large, and then saved.
    assert_eq!(node.handle(at(900), Event::Tick), [Effect::Rest { ms: 1000 }]);
    let effects = node.handle(at(1100), Event::Tick);
    assert!(
        matches!(&effects[..], [Effect::Append { answers, .. }, Effect::Save { .. }] if answers.is_empty()),
        "{effects:?}"
    );
    let effects = node.handle(at(1101), small_snapshots(&["add 1"], 100));
    assert_eq!((batches(&effects), refusals(&effects)), (vec![1], vec![]));
}

#[test]
fn a_state_that_nothing_shrinks_is_measured_now_and_then_for_what_has_expired() {
    let mut node = outgrown();
    assert_eq!(node.handle(at(100), Event::Tick), [Effect::Rest { ms: 1000 }]);
    assert_eq!(node.handle(at(10_000), Event::Tick), [Effect::Rest { ms: 1000 }]);
    let effects = node.handle(at(10_100), Event::Tick);
    assert!(matches!(effects[0], Effect::Append { .. }), "{effects:?}");
    assert!(
        matches!(effects.last(), Some(Effect::Rest { .. })),
        "still too large: {effects:?}"
    );
    assert!(node.is_outgrown());
}

#[test]
fn what_would_change_nothing_uses_no_room_of_a_full_pair() {
    let mut node = outgrown();
    let effects = node.handle(at(2), small_snapshots(&["reset"], 60_000));
    assert!(matches!(&effects[..], [Effect::Append { .. }]), "{effects:?}");
    let effects = node.handle(at(3), small_snapshots(&["reset"], 60_000));
    assert!(matches!(&effects[..], [Effect::Confirm { .. }]), "{effects:?}");
}

#[test]
fn a_full_pair_repeats_replies_and_reads_for_sessions() {
    const SESSION: SessionId = SessionId(9);
    let mut node = primary();
    let numbered = |bodies: &[(u64, &str)], used| {
        let call = |(number, body): &(u64, &str)| Call {
            id: CallId(*number),
            ask: Ask::Request(Request::numbered(SESSION, *number, *body)),
        };
        Event::Calls {
            calls: bodies.iter().map(call).collect(),
            journal: Journal {
                used,
                capacity: 100_000,
                max_snapshot: 40,
            },
        }
    };
    let answers = |effects: &[Effect]| -> Vec<Result<Vec<u8>, CallError>> {
        let answers = effects.iter().flat_map(|effect| match effect {
            Effect::Append { answers, .. } | Effect::Confirm { answers } | Effect::Answer(answers) => {
                answers.clone()
            }
            _ => vec![],
        });
        answers.map(|answer| answer.result).collect()
    };
    let open = Call {
        id: CallId(0),
        ask: Ask::OpenSession(SESSION),
    };
    node.handle(
        at(1),
        Event::Calls {
            calls: vec![open],
            journal: EMPTY,
        },
    );
    let long = format!("add {}", i64::MAX);
    let effects = node.handle(at(2), numbered(&[(1, &long)], 60_000));
    assert!(node.is_outgrown(), "{effects:?}");
    let first = answers(&effects);
    assert_eq!(
        answers(&node.handle(at(3), numbered(&[(1, &long)], 60_000))),
        first,
        "it was carried out, and is answered again"
    );
    assert_eq!(
        answers(&node.handle(at(4), numbered(&[(2, "get")], 60_000))),
        first
    );
    // The first is refused. So the next one is out of order and is not carried out either.
    let refused = answers(&node.handle(at(5), numbered(&[(3, "add 1"), (4, "add 1")], 60_000)));
    assert!(
        matches!(refused[..], [Err(CallError::Full { .. }), Err(_)]),
        "{refused:?}"
    );
    let again = answers(&node.handle(at(6), numbered(&[(3, "reset")], 60_000)));
    assert_eq!(again, [Ok(b"0".to_vec())], "the number is free still");
}

#[test]
fn a_new_primary_measures_the_state_soon_but_not_while_clients_wait() {
    let mut node = backup();
    node.handle(at(1), Event::Suspected(Cause::OwnerLost));
    let taken = Event::TookOver {
        generation: 2,
        unread: vec![],
        ahead: false,
        journal: Journal {
            used: 20_000,
            capacity: 100_000,
            max_snapshot: 16,
        },
    };
    let effects = node.handle(at(2), taken);
    assert_eq!(batches(&effects), [0]);
    assert_eq!(effects.last(), Some(&Effect::Rest { ms: 1000 }));
    let long = format!("add {}", i64::MAX);
    let effects = node.handle(at(500), small_snapshots(&[&long], 20_000));
    assert_eq!((batches(&effects), effects.len()), (vec![1], 1));
    let effects = node.handle(at(1500), small_snapshots(&["add 0"], 20_000));
    assert!(node.is_outgrown(), "{effects:?}");
}

#[test]
fn a_full_pair_reads_at_any_time_and_its_last_room_is_for_shrinking_and_for_successors() {
    let mut node = outgrown();
    // Reads still advance the journalled time, but rarely: the space that this takes is not freed.
    let effects = node.handle(at(500), small_snapshots(&["get"], 60_000));
    assert!(matches!(&effects[..], [Effect::Confirm { .. }]), "{effects:?}");
    let effects = node.handle(at(2000), small_snapshots(&["get"], 60_000));
    assert!(matches!(effects[0], Effect::Append { .. }), "{effects:?}");
    // A request that makes the state smaller still finds room.
    let effects = node.handle(at(2001), small_snapshots(&["reset"], 90_000));
    assert_eq!((batches(&effects), refusals(&effects)), (vec![1], vec![]));
    // The remaining reserve is only for a member that begins to serve: the journalled time does not
    // advance.
    let mut node = outgrown();
    let effects = node.handle(at(5000), small_snapshots(&["reset", "get"], 95_000));
    assert_eq!(refusals(&effects).len(), 1);
    assert!(
        matches!(effects.last(), Some(Effect::Confirm { .. })),
        "{effects:?}"
    );
    let mut next = self::node();
    next.handle(at(0), Event::Start);
    let added = batch::encode(&Record::Requests {
        at_ms: 5000,
        entries: vec![Entry::Plain(Body(b"add 10000"))],
    });
    let opened = Event::Opened {
        generation: 2,
        sets: vec![began(1, 0), Fed::Update(added)],
        journal: Journal {
            used: 95_000,
            capacity: 100_000,
            max_snapshot: 16,
        },
    };
    let effects = next.handle(at(6000), opened);
    assert_eq!(batches(&effects), [0], "it begins");
    assert!(next.role() == Role::Primary && next.is_outgrown());
    let effects = next.handle(at(6001), small_snapshots(&["add 1", "get"], 95_300));
    assert_eq!(refusals(&effects).len(), 1);
    assert!(
        matches!(effects.last(), Some(Effect::Confirm { .. })),
        "{effects:?}"
    );
}

#[test]
fn the_room_that_a_set_may_skip_at_the_rings_end_counts_until_the_region_tells() {
    let limits = Limits {
        batch_requests: 1,
        batch_bytes: 100_000,
        ..limits()
    };
    let mut node = primary_with(limits);
    let (long, short) = (
        "add ".to_owned() + &"0".repeat(90_000),
        "add ".to_owned() + &"0".repeat(40_000),
    );
    // Enough room for the long request wherever the ring ends. In the worst case hardly any is left
    // after it.
    let journal = Journal {
        used: 1_000_000 - 2 * (90_000 + 400) - 1_000_000 / 8,
        capacity: 1_000_000,
        max_snapshot: 500_000,
    };
    let calls = calls(&[&long, &short]);
    let effects = node.handle(at(1), Event::Calls { calls, journal });
    assert_eq!(batches(&effects), [1]);
    assert!(
        matches!(effects.last(), Some(Effect::Save { .. })),
        "the other one waits for room"
    );
}

/// Additions of these lengths in bytes.
fn additions(lengths: &[usize], journal: Journal) -> Event {
    let body = |bytes: &usize| "add ".to_owned() + &"0".repeat(bytes - 4);
    let bodies: Vec<_> = lengths.iter().map(body).collect();
    let calls = calls(&bodies.iter().map(String::as_str).collect::<Vec<_>>());
    Event::Calls { calls, journal }
}

#[test]
fn a_long_request_has_its_own_set_and_the_other_sets_stay_short() {
    let mut node = primary().with_long_requests(50_000);
    let longest = crate::machine::longest_request(EMPTY.capacity);
    let lengths = [400, 400, 400, longest, 5, 5, 12_500];
    let effects = node.handle(at(1), additions(&lengths, EMPTY));
    assert_eq!(batches(&effects), [2, 1, 1, 2]);
    assert!(matches!(refusals(&effects)[..], [CallError::TooLarge { .. }]));
}

#[test]
fn a_long_request_is_refused_only_if_its_own_snapshot_makes_no_room() {
    let busy = Journal {
        used: 70_000,
        ..EMPTY
    };
    for (journal, served, refused) in [(EMPTY, 1, 0), (busy, 0, 1)] {
        let mut node = primary().with_long_requests(50_000);
        let effects = node.handle(at(1), additions(&[5], busy));
        assert!(matches!(effects.last(), Some(Effect::Save { .. })));
        assert!(node.handle(at(2), additions(&[12_000], busy)).is_empty());
        let effects = node.handle(at(3), Event::Saved { journal: busy });
        assert!(matches!(&effects[..], [Effect::Save { .. }]), "{effects:?}");
        let effects = node.handle(at(4), Event::Saved { journal });
        assert_eq!(
            (batches(&effects).len(), refusals(&effects).len()),
            (served, refused)
        );
    }
}
