//! Members whose replies differ from the primary's.

use super::*;

pub(super) const NOW: u64 = 1_800_000_000_000;

fn member(skew: i64, compares: bool) -> Node<Counter> {
    let counter = Counter {
        compares,
        skew,
        ..Counter::default()
    };
    let mut node = Node::new(counter, limits());
    node.handle(at(NOW), Event::Start);
    node
}

pub(super) fn sets(effects: Vec<Effect>) -> Vec<Fed> {
    let set = |effect| match effect {
        Effect::Append { set, .. } | Effect::AppendDigest { set, .. } => Some(Fed::Update(set)),
        _ => None,
    };
    effects.into_iter().filter_map(set).collect()
}

pub(super) fn open(node: &mut Node<Counter>, sets: Vec<Fed>) -> Vec<Effect> {
    let opened = Event::Opened {
        generation: 1,
        sets,
        journal: EMPTY,
    };
    node.handle(at(NOW), opened)
}

pub(super) fn add(node: &mut Node<Counter>) -> Vec<Effect> {
    let calls = calls(&["add 1", "get"]);
    node.handle(
        at(NOW),
        Event::Calls {
            calls,
            journal: EMPTY,
        },
    )
}

/// A primary, and its journal with one batch.
fn served() -> (Node<Counter>, Vec<Fed>) {
    let mut primary = member(0, true);
    let began = open(&mut primary, vec![]);
    let added = add(&mut primary);
    assert!(
        matches!(&added[..], [Effect::Append { answers, .. }, Effect::AppendDigest { .. }] if answers.is_empty()),
        "no reply leaves without its digest"
    );
    (primary, sets([began, added].concat()))
}

pub(super) fn read(backup: &mut Node<Counter>, sets: &[Fed]) {
    for event in [
        Event::Following,
        Event::Fresh(sets.to_vec()),
        Event::Fresh(vec![]),
    ] {
        backup.handle(at(NOW), event);
    }
}

pub(super) fn suspect(backup: &mut Node<Counter>) -> Vec<Effect> {
    backup.handle(at(NOW), Event::Suspected(Cause::OwnerLost))
}

#[test]
fn a_diverged_backup_warns_and_stops_without_fencing_the_primary() {
    let (_, journal) = served();
    let mut backup = member(1, true);
    read(&mut backup, &journal);
    assert!(backup.divergence().is_some() && backup.role() == Role::Backup);
    assert_eq!(suspect(&mut backup), [Effect::Abandon, Effect::OpenBackup]);
    read(&mut backup, &journal);
    assert!(!suspect(&mut backup).contains(&Effect::TakeOver));
    assert!(backup.stopped().is_some_and(|why| why.contains("diverged")));
}

#[test]
fn a_later_snapshot_lets_a_diverged_backup_take_over() {
    let (primary, journal) = served();
    let mut backup = member(1, true);
    read(&mut backup, &journal);
    suspect(&mut backup);
    backup.handle(at(NOW), Event::Following);
    assert_eq!(suspect(&mut backup), [], "it has not read the region yet");
    read(&mut backup, &[Fed::Snapshot(primary.replica().snapshot())]);
    assert_eq!(suspect(&mut backup), [Effect::TakeOver]);
    assert_eq!(backup.replica().service().value, 1);
}

#[test]
fn a_divergence_in_the_unread_sets_or_at_a_restart_is_never_served() {
    let (_, journal) = served();
    let mut backup = member(1, true);
    read(&mut backup, &journal[..1]);
    assert_eq!(suspect(&mut backup), [Effect::TakeOver]);
    let took_over = Event::TookOver {
        generation: 2,
        unread: journal[1..].to_vec(),
        ahead: false,
        journal: EMPTY,
    };
    assert_eq!(backup.handle(at(NOW), took_over), [Effect::Close]);

    let mut restarted = member(1, true);
    open(&mut restarted, journal);
    assert_eq!(restarted.role(), Role::Stopped);
}

#[test]
fn a_member_that_does_not_compare_accepts_its_state() {
    let (_, journal) = served();
    let mut accepting = member(1, false);
    open(&mut accepting, journal);
    assert_eq!(accepting.role(), Role::Primary);
}

#[test]
fn a_batch_without_a_digest_does_not_disturb_the_next_one() {
    // The primary failed between the two sets, or is of an earlier release.
    let (_, mut journal) = served();
    journal.pop();
    let mut successor = member(0, true);
    let began = open(&mut successor, journal.clone());
    journal.extend(sets([began, add(&mut successor)].concat()));
    let mut backup = member(0, true);
    read(&mut backup, &journal);
    assert_eq!(suspect(&mut backup), [Effect::TakeOver]);
}
