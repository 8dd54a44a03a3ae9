//! A subscriber gets every message, or its connection ends. A planned change costs it neither.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

use outlive_pair::Role;

use super::rig::Rig;
use crate::support::eventually;
use crate::wire::Wire;

/// With 20 MB, they are more than the sockets and the proxy hold.
const MESSAGES: usize = 400;

fn far_behind(rig: &Rig) -> Wire {
    let (mut subscriber, mut publisher, text) = (rig.client(), rig.direct(), "x".repeat(50_000));
    subscriber.ask("SUBSCRIBE news");
    (0..MESSAGES).for_each(|n| assert_eq!(publisher.ask(&format!("PUBLISH news {n}:{text}")), ":1"));
    subscriber
}

fn next_number(subscriber: &mut Wire) -> Option<usize> {
    let message = subscriber.receive()?;
    let text = message.strip_prefix("*3 message news ").expect("a message");
    Some(text.split(':').next()?.parse().expect("a number"))
}

#[test]
fn a_subscriber_gets_its_backlog_after_a_switchover() {
    let mut rig = Rig::start();
    let mut subscriber = far_behind(&rig);
    rig.switch_over();
    rig.client().ask(&format!("PUBLISH news {MESSAGES}"));
    (0..=MESSAGES).for_each(|n| assert_eq!(next_number(&mut subscriber), Some(n)));
}

#[test]
fn a_subscriber_whose_backlog_has_died_with_the_primary_is_disconnected() {
    let mut rig = Rig::start();
    let mut subscriber = far_behind(&rig);
    rig.kill();
    rig.client().ask(&format!("PUBLISH news {MESSAGES}"));
    let numbers = std::iter::from_fn(|| next_number(&mut subscriber));
    numbers.enumerate().for_each(|(n, number)| assert_eq!(number, n));
}

#[test]
fn no_message_is_lost_while_primaries_hand_over_or_stop() {
    let mut rig = Rig::start();
    let (mut subscriber, mut publisher, is_over) = (rig.client(), rig.client(), AtomicBool::new(false));
    subscriber.ask("SUBSCRIBE news");
    let stop = |rig: &mut Rig| {
        assert_eq!(rig.members[0].0.stop(), None);
        rig.members[1].0.wait_for(Role::Primary);
        let stopped = rig.members.remove(0);
        rig.add_member();
        stopped
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            for first in (0..).step_by(20).take_while(|_| !is_over.load(Relaxed)) {
                let commands = Vec::from_iter((first..first + 20).map(|n| format!("PUBLISH news {n}")));
                publisher.ask(&commands.join(";"));
            }
        });
        let played = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let mut next = 0;
            for round in 0..6 {
                // Its cable must last until the proxy has read it.
                let _stopped = match round % 2 {
                    0 => Some(stop(&mut rig)),
                    _ => {
                        rig.switch_over();
                        None
                    }
                };
                let marker = 1_000_000_000 + round;
                rig.direct().ask(&format!("PUBLISH news {marker}"));
                while let Some(number) = next_number(&mut subscriber).filter(|it| *it != marker) {
                    assert_eq!(number, next, "in round {round}");
                    next += 1;
                }
            }
        }));
        is_over.store(true, Relaxed);
        played.expect("each message arrives");
    });
}

#[test]
fn subscriptions_to_shard_channels_are_renewed() {
    let mut rig = Rig::start();
    let mut subscriber = rig.client();
    subscriber.ask("SSUBSCRIBE old;SSUBSCRIBE news;SUNSUBSCRIBE old");
    rig.kill();
    rig.direct().ask("SPUBLISH old 0;PUBLISH news 0;SPUBLISH news 1");
    subscriber.gets(&["*3 smessage news 1"]);
}

#[test]
fn only_a_subscriber_whose_message_has_died_with_the_primary_is_disconnected() {
    let mut rig = Rig::start();
    let mut subscribers = ["SUBSCRIBE news", "PSUBSCRIBE n*", "SUBSCRIBE quiet"].map(|command| {
        let mut subscriber = rig.client();
        subscriber.ask(command);
        subscriber
    });
    rig.direct().ask("PUBLISH news 0;PUBLISH quiet 0");
    subscribers
        .iter_mut()
        .for_each(|it| assert!(it.receive().is_some()));
    rig.cable(0).hold_replies(true);
    assert_eq!(rig.direct().ask("PUBLISH news 1"), ":2");
    rig.kill();
    rig.direct().ask("PUBLISH news 2;PUBLISH quiet 1");
    let next = subscribers.map(|mut it| it.receive());
    assert_eq!(next, [None, None, Some("*3 message quiet 1".into())]);
}

#[test]
fn a_late_renewal_gets_the_messages_of_the_meantime_or_ends_the_connection() {
    let rig = Rig::start();
    let (mut subscriber, mut publisher) = (rig.client(), rig.direct());
    subscriber.ask("SUBSCRIBE news");
    let mut miss = |commands: &[String]| {
        rig.cable(0).hold_replies(true);
        commands.iter().for_each(|command| drop(publisher.ask(command)));
        rig.cable(0).cut();
    };
    miss(&["PUBLISH news 0".into(), "PUBLISH news 1".into()]);
    subscriber.gets(&["*3 message news 0", "*3 message news 1"]);
    let flood = "EVAL \"for n = 1, 6 do redis.call('PUBLISH', 'other', string.rep('x', 2^17)) end\" 0";
    miss(&[vec!["PUBLISH news 2".into()], vec![flood.into(); 24]].concat());
    assert_eq!(subscriber.receive(), None);
}

#[test]
fn a_quiet_subscriber_stays_although_the_successor_has_loaded_a_later_snapshot() {
    let mut rig = Rig::start();
    let (mut subscriber, mut direct) = (rig.client(), rig.direct());
    subscriber.ask("SUBSCRIBE news");
    rig.members.pop();
    let write = "EVAL \"redis.call('SET', 'k', string.rep('x', 2^19))\" 0";
    eventually(|| (direct.ask(write) == "$-1" && direct.info("snapshots") > 0).then_some(()));
    rig.add_member();
    subscriber.ask("PING");
    rig.kill();
    rig.direct().ask("PUBLISH news 0");
    subscriber.gets(&["*3 message news 0"]);
}
