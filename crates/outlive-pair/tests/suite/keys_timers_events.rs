//! Calls without a session, timers, events and tasks of the primary, on real pairs.

use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use outlive::Session;
use outlive_pair::{CallError, Effects, Emits, Event, Moment, Pair, PairError, Role, State};
use outlive_testing::{Rehearsal, check_deterministic};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;

use crate::support::{Server, config, eventually, within};

const HOUR: Duration = Duration::from_secs(3600);

/// Has room for `EVENTS` events.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Till<const EVENTS: usize = 1000> {
    total: u64,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
enum Command {
    /// Emits the amount, and replies with the total.
    Add(u64),
    /// Sets so many timers, which are named by their numbers.
    Later(u32, Duration, Box<Command>),
    Every(Duration),
    PanicBelow(u64),
    EmitClock,
}
use Command::{Add, EmitClock, Every, Later, PanicBelow};

impl<const EVENTS: usize> State for Till<EVENTS> {
    type Command = Command;
    type Query = ();
    type Reply = u64;

    const EVENT_BYTES: usize = EVENTS * 65;

    fn apply_with(&mut self, command: Command, _at: Moment, effects: &mut Effects<Self>) -> u64 {
        match command {
            Add(amount) => {
                self.total += amount;
                effects.emit(amount);
            }
            Later(count, after, command) => {
                (0..count).for_each(|it| effects.schedule(it, after, *command.clone()))
            }
            Every(time) => {
                self.total += 1;
                effects.schedule("every", time, Every(time));
            }
            PanicBelow(least) => {
                self.total += 100;
                effects.emit(100);
                assert!(self.total >= least + 100, "on purpose");
            }
            EmitClock => effects.emit(std::time::UNIX_EPOCH.elapsed().expect("a clock").as_secs()),
        }
        self.total
    }

    fn query(&self, (): (), _at: Moment) -> u64 {
        self.total
    }
}

impl<const EVENTS: usize> Emits for Till<EVENTS> {
    type Event = u64;
}

async fn join<S: State>(session: Session, address: &str) -> Pair<S> {
    within(Pair::join_with(session, config("till", address)))
        .await
        .expect("it joins")
}

async fn serving<S: State>(pair: &Pair<S>) {
    let view = within(pair.wait_until(|view| view.role == Role::Primary)).await;
    assert_eq!(view.role, Role::Primary, "{view:?}");
}

fn amounts(events: &[Event<u64>]) -> Vec<(u64, u64)> {
    events.iter().map(|event| (event.id, event.data)).collect()
}

/// What `outlive status` says about the members.
fn status(server: &Server) -> String {
    format!("{:?}", server.session().status().expect("a status"))
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_and_cancelled_calls_get_their_own_replies() {
    let till = Rehearsal::<Till>::start().await;
    let mut calls = JoinSet::new();
    for number in 0..2000 {
        let pair = till.pair().clone();
        calls.spawn(async move {
            if number % 2 == 0 {
                return pair.submit(Add(1)).await.unwrap();
            }
            let key = format!("key {number}");
            // The first attempt is queued, and then given up.
            drop(pair.submit_once(&key, Add(1)).now_or_never());
            let (one, other) = tokio::join!(pair.submit_once(&key, Add(1)), pair.submit_once(&key, Add(1)));
            assert_eq!(one, other);
            one.unwrap()
        });
    }
    let mut totals: Vec<u64> = within(calls.join_all()).await;
    totals.sort_unstable();
    assert_eq!(totals, Vec::from_iter(1..=2000));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_primary_commits_its_time_until_the_last_key_has_ended() {
    #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
    struct Brief(u64);

    impl State for Brief {
        type Command = ();
        type Query = ();
        type Reply = u64;

        const KEYS_KEPT_FOR: Duration = Duration::from_millis(500);

        fn apply(&mut self, (): (), _: Moment) -> u64 {
            self.0 += 1;
            self.0
        }

        fn query(&self, (): (), _: Moment) -> u64 {
            self.0
        }
    }

    let mut brief = Rehearsal::<Brief>::start().await;
    assert_eq!(brief.pair().submit_once("k", ()).await, Ok(1));
    let member = brief.pair().handle().member();
    let (end_ms, metrics) = (member.now_ms() + 500, || member.metrics());
    eventually(|| (member.now_ms() > end_ms).then_some(())).await;
    eventually(|| (metrics().requests > 2).then_some(())).await;
    brief.pair().timers().await.expect("it follows the commit");
    brief.kill().await;
    assert_eq!(brief.pair().submit_once("k", ()).await, Ok(2));
}

#[tokio::test]
async fn keys_timers_and_events_survive_kills_and_deploys() {
    let mut till = Rehearsal::<Till>::start().await;
    assert_eq!(till.pair().submit_once("k", Add(5)).await, Ok(5));
    till.call(Later(1, HOUR / 2, Add(7).into())).await;
    till.kill().await;
    till.advance(HOUR / 4).await;
    let mut till = till.deploy::<Till<999>>().await;
    assert_eq!(till.query(()).await, 5);
    till.kill().await;
    till.advance(HOUR / 4).await;
    till.kill().await;
    assert_eq!(till.query(()).await, 12);
    assert_eq!(till.pair().submit_once("k", Add(5)).await, Ok(5));
    assert_eq!(
        till.pair().submit_once("k", Add(6)).await,
        Err(CallError::KeyReused.into())
    );
    assert_eq!(amounts(&till.events(0).await), [(1, 5), (2, 7)]);
    till.advance(HOUR / 2).await;
    assert_eq!(till.pair().submit_once("k", Add(6)).await, Ok(18));

    for bytes in [0, 256] {
        let refused = till.pair().submit_once(&"k".repeat(bytes), Add(1)).await;
        assert_eq!(refused, Err(CallError::BadKey { bytes }.into()));
    }
}

#[tokio::test]
async fn a_rehearsal_stops_at_each_timer_and_kills_without_a_limit() {
    let mut till = Rehearsal::<Till>::start().await;
    till.call(Every(HOUR)).await;
    for _ in 0..12 {
        till.kill().await;
    }
    till.advance(24 * HOUR + HOUR / 2).await;
    assert_eq!(till.query(()).await, 25);
}

#[tokio::test]
async fn a_timer_that_fell_due_without_a_primary_fires_after_the_takeover() {
    let server = Server::start();
    let process = server.process();
    let first = join::<Till>(process.session(), "a").await;
    first.submit(Add(1)).await.unwrap();
    // It cannot fire in a member that has no connection.
    let time = Duration::from_millis(300);
    first.submit(Later(1, time, Add(7).into())).await.unwrap();
    process.kill();
    tokio::time::sleep(time).await;

    let second = join::<Till>(server.session(), "b").await;
    serving(&second).await;
    let mut events = second.events(Some(1)).await.unwrap();
    assert_eq!(
        amounts(&[within(events.next()).await.unwrap().unwrap()]),
        [(2, 7)]
    );
    assert_eq!(second.query(()).await, Ok(8));
}

#[tokio::test]
async fn a_hundred_thousand_timers_cause_no_request_until_they_are_due() {
    let mut till = Rehearsal::<Till<4000>>::start().await;
    till.call(Later(100_000, HOUR, Add(1).into())).await;
    let before = till.pair().metrics();
    // Longer than the primary waits between two looks at its clock.
    tokio::time::sleep(Duration::from_millis(1200)).await;
    let after = till.pair().metrics();
    assert_eq!(
        (after.requests, after.confirms),
        (before.requests, before.confirms)
    );

    let mut events = till.pair().events(None).await.unwrap();
    till.call(Later(900, Duration::from_millis(20), Add(1).into()))
        .await;
    assert_eq!(within(events.by_ref().take(900).count()).await, 900);
    assert!(
        till.pair().metrics().batches - after.batches < 450,
        "they share commits"
    );
    assert_eq!(till.query(()).await, 900);
}

#[tokio::test]
async fn a_timer_that_panics_is_undone_reported_and_tried_again() {
    let server = Server::start();
    let till = join::<Till>(server.session(), "a").await;
    let mut events = till.events(None).await.unwrap();
    till.submit(Later(1, Duration::ZERO, PanicBelow(1).into()))
        .await
        .unwrap();
    eventually(|| status(&server).contains("has failed (on purpose)").then_some(())).await;
    let timers = till.timers().await.unwrap();
    assert_eq!(
        (&*timers[0].name, timers[0].error.as_deref()),
        ("0", Some("on purpose"))
    );
    assert_eq!(till.submit(Add(1)).await, Ok(1));
    let events: Vec<_> = within(events.by_ref().take(2).map(Result::unwrap).collect()).await;
    assert_eq!(amounts(&events), [(1, 1), (2, 100)]);
    eventually(|| (!status(&server).contains("has failed")).then_some(())).await;
}

#[tokio::test]
async fn a_reader_ends_with_the_role_and_goes_on_at_the_next_primary() {
    let server = Server::start();
    let process = server.process();
    let first = join::<Till>(process.session(), "a").await;
    let second = join::<Till>(server.session(), "b").await;
    let refused = second.events(None).await.err().unwrap();
    assert_eq!(refused.primary(), Some("a"));

    first.submit(Add(1)).await.unwrap();
    let (mut all, new) = (
        first.events(Some(0)).await.unwrap(),
        first.events(None).await.unwrap(),
    );
    first.submit(Add(2)).await.unwrap();
    let seen: Vec<_> = within(all.by_ref().take(2).map(Result::unwrap).collect()).await;
    assert_eq!(amounts(&seen), [(1, 1), (2, 2)]);
    let mut new = new.map(|event| event.unwrap().id);
    assert_eq!(within(new.next()).await, Some(2));

    // The first member cannot commit this command, so its readers never get that event.
    process.kill();
    assert!(first.submit(Add(9)).now_or_never().is_none());
    let stale = tokio::spawn(async move { all.next().await });
    serving(&second).await;
    second.submit(Add(3)).await.unwrap();
    let mut resumed = second.events(Some(2)).await.unwrap();
    assert_eq!(
        amounts(&[within(resumed.next()).await.unwrap().unwrap()]),
        [(3, 3)]
    );
    assert!(!stale.is_finished() || stale.await.unwrap().is_none());
    within(second.leave()).await;
    assert!(within(resumed.next()).await.is_none());
}

#[tokio::test]
async fn a_reader_is_told_of_a_gap() {
    let mut till = Rehearsal::<Till<8>>::start().await;
    let mut slow = till.pair().events(Some(0)).await.unwrap();
    for amount in 1..=6 {
        till.call(Add(amount)).await;
    }
    let gone = |after| {
        Some(PairError::Call(CallError::EventsGone {
            after,
            dropped: 3,
            last: 6,
        }))
    };
    assert_eq!(slow.next().await.unwrap().err(), gone(0));
    assert!(slow.next().await.is_none());
    for after in [2, 7] {
        assert_eq!(till.pair().events(Some(after)).await.err(), gone(after));
    }
    assert_eq!(amounts(&till.events(0).await), [(4, 4), (5, 5), (6, 6)]);
}

#[tokio::test]
async fn a_consumer_repeats_only_what_it_has_not_finished() {
    let mut till = Rehearsal::<Till>::start().await;
    let (sender, mut handled) = unbounded_channel();
    let consume = |pair: &Pair<Till>, hangs_at| {
        let (pair, sender, mut has_failed) = (pair.clone(), sender.clone(), false);
        tokio::spawn(async move {
            let handle = |events: Vec<Event<u64>>| {
                sender.send(amounts(&events)).unwrap();
                let is_first = !std::mem::replace(&mut has_failed, true);
                async move {
                    if events[0].id == hangs_at {
                        std::future::pending::<()>().await;
                    }
                    if is_first { Err("on purpose") } else { Ok(()) }
                }
            };
            pair.consume("outbox", handle).await
        })
    };
    till.call(Add(1)).await;
    let first = consume(till.pair(), 2);
    for _ in 0..2 {
        assert_eq!(within(handled.recv()).await.unwrap(), [(1, 1)]);
    }
    till.call(Add(2)).await;
    assert_eq!(within(handled.recv()).await.unwrap(), [(2, 2)]);
    till.kill().await;
    assert_eq!(within(first).await.unwrap(), Ok(()));
    consume(till.pair(), 0);
    assert_eq!(within(handled.recv()).await.unwrap(), [(2, 2)]);
}

#[tokio::test]
async fn a_consumer_that_is_too_far_behind_is_reported_and_can_still_submit() {
    let server = Server::start();
    let till = join::<Till<2>>(server.session(), "a").await;
    let (permits, (sender, mut began)) = (tokio::sync::Semaphore::new(0), unbounded_channel());
    let handle = async |events: Vec<Event<u64>>| {
        sender.send(()).unwrap();
        drop(permits.acquire().await);
        if events[0].id == 1 {
            till.submit(Every(HOUR)).await?;
        }
        Ok::<_, PairError>(())
    };
    let test = async {
        till.submit(Add(1)).await.unwrap();
        began.recv().await;
        till.submit(Add(1)).await.unwrap();
        let refused = till.submit(Add(1)).await.unwrap_err();
        assert!(
            refused.is_retryable() && refused.to_string().contains("\"mail\""),
            "{refused}"
        );
        eventually(|| status(&server).contains("is behind").then_some(())).await;
        permits.add_permits(1);
        began.recv().await;
        assert_eq!(till.submit(Add(1)).await, Ok(4));
        till.leave().await;
    };
    assert_eq!(
        within(async { tokio::join!(till.consume("mail", handle), test).0 }).await,
        Ok(())
    );
}

#[tokio::test]
async fn a_consumer_that_fails_keeps_what_it_has_acknowledged_and_goes_on_in_short_pages() {
    let server = Server::start();
    let till = join::<Till>(server.session(), "a").await;
    for amount in 1..=9 {
        till.submit(Add(amount)).await.unwrap();
    }
    let (permits, (sender, mut pages)) = (tokio::sync::Semaphore::new(0), unbounded_channel());
    let handle = async |events: Vec<Event<u64>>| {
        sender.send((events[0].id, events.len())).unwrap();
        if events[0].id == 1 {
            till.acknowledge("mail", 2).await.unwrap();
            return Err("too many\u{202e}\nrequests");
        }
        drop(permits.acquire().await);
        Ok(())
    };
    let test = async {
        let listed = eventually(|| {
            let ledger = server
                .session()
                .status()
                .unwrap()
                .pairs
                .pop()?
                .members
                .pop()?
                .ledger;
            ledger?.consumers.pop().filter(|it| it.error.is_some())
        });
        let listed = listed.await;
        assert_eq!((&*listed.name, listed.handled, listed.waiting), ("mail", 2, 7));
        assert_eq!(listed.error.as_deref(), Some("too many requests"));
        permits.add_permits(1);
        for page in [(1, 9), (3, 1), (4, 2), (6, 4)] {
            assert_eq!(pages.recv().await, Some(page));
        }
        assert!(till.acknowledge("mistyped", 1).await.is_err());
        till.leave().await;
    };
    let consumed = within(async { tokio::join!(till.consume("mail", handle), test).0 }).await;
    assert_eq!(consumed, Ok(()));
}

#[tokio::test]
async fn a_task_runs_in_each_tenure_and_is_cancelled_at_its_end() {
    let server = Server::start();
    let first = join::<Till>(server.session(), "a").await;
    let second = join::<Till>(server.session(), "b").await;
    let (sender, mut started) = unbounded_channel();
    let member = first.clone();
    let scope = tokio::spawn(async move {
        let task = async || {
            let (_held, cancelled) = tokio::sync::oneshot::channel::<()>();
            sender.send(cancelled).unwrap();
            std::future::pending().await
        };
        member.while_primary(task).await
    });
    let cancelled = within(started.recv()).await.unwrap();
    within(first.switchover()).await.unwrap();
    assert!(within(cancelled).await.is_err());
    serving(&second).await;
    assert!(started.is_empty());
    within(second.leave()).await;
    let cancelled = within(started.recv()).await.unwrap();
    within(first.leave()).await;
    assert!(within(cancelled).await.is_err());
    assert_eq!(within(scope).await.unwrap(), Ok(()));
}

#[test]
fn an_event_that_reads_the_clock_is_not_deterministic() {
    let difference = check_deterministic::<Till>([Add(1), EmitClock]).unwrap_err();
    assert_eq!((difference.command, difference.what), (1, "timer or event"));
}
