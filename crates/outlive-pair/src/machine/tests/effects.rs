//! A primary whose service journals effects in place of requests.

use std::sync::mpsc::{Receiver, Sender, channel};

use super::*;
use crate::output::Answer;
use crate::{Journalled, Led, Moment, RestoreError, Service, Turn, Weight};

/// Counts the bytes of its entries. A number asks for an entry of that size, or for a rollback if
/// it ends with `!`. It reports each request after the commit.
struct Filler(usize, Sender<String>);

impl Service for Filler {
    fn is_read_only(&self, _: &[u8]) -> bool {
        false
    }

    fn lead(&mut self, request: &[u8], turn: Turn) -> Option<Led> {
        if turn.may_wait {
            return None;
        }
        let (text, reports) = (String::from_utf8_lossy(request).into_owned(), self.1.clone());
        let entry = vec![0; text.trim_end_matches('!').parse().expect("a size")];
        let mut led = Led::new(self.apply(&entry, turn.at), Journalled::Nothing);
        (led.rolls_back, led.journal_version) = (text.ends_with('!'), Some(3));
        if !entry.is_empty() && !led.rolls_back {
            led.journalled = Journalled::Instead(entry);
        }
        led.after_commit.push(Box::new(move || drop(reports.send(text))));
        Some(led)
    }

    fn step_down(&mut self) {
        drop(self.1.send("stepped down".into()));
    }

    fn apply(&mut self, entry: &[u8], _: Moment) -> Vec<u8> {
        self.0 += entry.len();
        self.snapshot()
    }

    fn compared<'a>(&self, _: &'a [u8]) -> Option<&'a [u8]> {
        None
    }

    fn replays_alike(&self) -> bool {
        true
    }

    fn weigh(&self, _: &[u8]) -> Weight {
        Weight::Frees
    }

    fn query(&self, _: &[u8], _: Moment) -> Vec<u8> {
        self.snapshot()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0 = String::from_utf8_lossy(snapshot).parse().unwrap_or(0);
        Ok(())
    }
}

/// It has room for requests, but not for the longest entry.
const SHORT: Journal = Journal {
    used: 80_000,
    ..EMPTY
};

fn filler() -> (Node<Filler>, Receiver<String>) {
    filler_after(vec![])
}

fn filler_after(sets: Vec<Fed>) -> (Node<Filler>, Receiver<String>) {
    let (reports, reported) = channel();
    let mut node = Node::new(Filler(0, reports), limits());
    node.handle(
        at(1),
        Event::Opened {
            generation: 2,
            sets,
            journal: EMPTY,
        },
    );
    (node, reported)
}

fn ask(node: &mut Node<Filler>, bodies: &[&str], journal: Journal) -> Vec<Effect> {
    let calls = calls(bodies);
    node.handle(at(1), Event::Calls { calls, journal })
}

fn held(effects: &[Effect]) -> Vec<Answer> {
    let answers = |effect: &Effect| match effect {
        Effect::Append { answers, .. } | Effect::Confirm { answers } => answers.clone(),
        _ => vec![],
    };
    effects.iter().flat_map(answers).collect()
}

#[test]
fn effects_share_a_set_and_actions_wait_for_their_answers() {
    let (mut node, reported) = filler();
    let effects = ask(&mut node, &["300", "0", "12000"], EMPTY);
    assert_eq!((batches(&effects), reported.try_iter().count()), (vec![3], 0));
    node.act_on(&held(&effects));
    assert_eq!(Vec::from_iter(reported.try_iter()), ["300", "0", "12000"]);
    assert!(matches!(
        ask(&mut node, &["0"], EMPTY)[..],
        [Effect::Confirm { .. }]
    ));
}

#[test]
fn a_fence_drops_the_actions_and_a_handover_waits_for_them() {
    for (event, expected) in [
        (Event::Lost { fenced: true }, &["stepped down"][..]),
        (Event::SwitchoverAsked, &["5", "stepped down"]),
    ] {
        let (mut node, reported) = filler();
        let effects = ask(&mut node, &["5"], EMPTY);
        node.handle(at(2), event);
        node.act_on(&held(&effects));
        node.handle(at(3), Event::Closed);
        assert_eq!(Vec::from_iter(reported.try_iter()), expected);
    }
}

#[test]
fn a_request_waits_for_one_snapshot_and_then_takes_the_room_that_there_is() {
    for (size, event) in [
        ("12000", Event::Saved { journal: EMPTY }),
        ("100", Event::Saved { journal: SHORT }),
        ("100", Event::SaveFailed { why: "busy".into() }),
    ] {
        let (mut node, _) = filler();
        let effects = ask(&mut node, &[size], SHORT);
        assert!(held(&effects).is_empty() && matches!(effects.last(), Some(Effect::Save { .. })));
        assert!(!node.takes_calls());
        assert_eq!(held(&node.handle(at(2), event))[0].result, Ok(size.into()));
    }
}

#[test]
fn a_rollback_undoes_its_request_alone_also_if_the_entry_is_too_long() {
    for undone in ["7!", "12501"] {
        let (mut node, reported) = filler();
        let effects = ask(&mut node, &["10", undone, "1"], EMPTY);
        let [Effect::Append { set, answers }, Effect::Drain] = &effects[..] else {
            panic!("{effects:?}");
        };
        assert_eq!((answers.len(), answers[1].result.is_ok()), (2, undone == "7!"));
        assert_eq!(node.handle(at(2), Event::Drained), [Effect::Reload]);
        let sets = vec![began(1, 1), Fed::Update(set.clone())];
        let effects = node.handle(at(3), Event::Reloaded { sets, journal: EMPTY });
        assert_eq!(held(&effects)[0].result, Ok("11".into()));
        assert_eq!(reported.try_iter().count(), 0, "it stays primary");
    }
}

#[test]
fn requests_without_effects_leave_the_journal_of_a_full_pair_alone() {
    let (mut node, _) = filler();
    let journal = Journal {
        max_snapshot: 1,
        ..SHORT
    };
    assert_eq!(
        held(&ask(&mut node, &["100"], journal))[0].result,
        Ok("100".into())
    );
    assert!(node.is_outgrown());
    let poll = |ms| {
        let calls = calls(&["0"]);
        batches(&node.handle(at(ms), Event::Calls { calls, journal })).len()
    };
    assert_eq!((2..2000).map(poll).sum::<usize>(), 1, "the state is tidied once");
}
