//! The membership client against a real manager.
#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use outlive::Session;
use outlive::admin::PairOrder;
use outlive::membership::{Member, MemberOrders, Membership, Profile, Protection, Reporter, Standing};
use outlive::status::{Condition, MemberKind, MemberState, MemberView};

use crate::support::{Server, eventually, primary_of};

const LONG: Duration = Duration::from_secs(60);

/// Reports what the test sets, and keeps the last orders.
#[derive(Clone)]
struct Scripted {
    standing: Arc<Mutex<Standing>>,
    orders: Arc<Mutex<MemberOrders>>,
    /// How often its standing was asked for since the last answer.
    looks: Arc<Mutex<u32>>,
}

impl Member for Scripted {
    fn standing(&mut self, _is_last: bool) -> Option<Standing> {
        *self.looks.lock().unwrap() += 1;
        Some(self.standing.lock().unwrap().clone())
    }

    fn obey(&mut self, orders: &MemberOrders) {
        *self.looks.lock().unwrap() = 0;
        self.orders.lock().unwrap().clone_from(orders);
    }
}

fn join(session: &Session) -> (Scripted, Membership, Reporter) {
    let member = Scripted {
        standing: Arc::new(Mutex::new(Standing::new(MemberState::Backup, 1))),
        orders: Arc::default(),
        looks: Arc::default(),
    };
    let (profile, membership) = (
        Profile::new("r", "a:1", MemberKind::Service),
        Membership::new(LONG),
    );
    let reporter = Reporter::start(session, profile, &membership, member.clone()).unwrap();
    (member, membership, reporter)
}

fn shown_as(session: &Session, state: MemberState) -> MemberView {
    eventually(|| {
        let pair = session.status().unwrap().pairs.pop()?;
        pair.members
            .into_iter()
            .chain(pair.others)
            .find(|it| it.state == state)
    })
}

#[test]
#[ignore = "long"]
fn conditions_and_the_last_service_reach_the_status() {
    let server = Server::in_memory("16MiB");
    let (session, _primary) = primary_of(&server, "r");
    let (member, _, reporter) = join(&session);
    assert!(shown_as(&session, MemberState::Backup).has_never_served);
    member.standing.lock().unwrap().state = MemberState::Primary;
    assert_eq!(shown_as(&session, MemberState::Primary).served_ago, None);

    let mut failed = Standing::new(MemberState::Backup, 1);
    failed.conditions.push(Condition::HookFailed);
    failed.warning = Condition::ProgramFailed.words().to_owned();
    *member.standing.lock().unwrap() = failed;
    let shown = shown_as(&session, MemberState::Backup);
    assert_eq!(shown.conditions, [Condition::HookFailed], "words do not count");
    assert!(shown.served_ago.is_some() && !shown.has_never_served);

    reporter.leave(Some("it broke"));
    let shown = shown_as(&session, MemberState::Stopped);
    assert_eq!((&*shown.why, shown.has(Condition::Left)), ("it broke", false));
}

#[test]
#[ignore = "long"]
fn the_start_of_a_program_counts_in_the_time_of_its_takeover() {
    let server = Server::in_memory("16MiB");
    let (session, _primary) = primary_of(&server, "r");
    let (_, membership, _reporter) = join(&session);
    let shown = || session.status().unwrap().pairs.pop()?.last_takeover;
    membership.has_taken_over(outlive::status::TakeoverView {
        generation: 2,
        total_us: 7,
        ..Default::default()
    });
    let began = std::time::Instant::now();
    assert_eq!(eventually(shown).total_us, 7);
    let starting = began.elapsed();
    membership.has_begun_to_serve(2);
    let served = eventually(|| shown().filter(|it| it.resume_us > 0));
    assert!(u128::from(served.resume_us) >= starting.as_micros());
    assert_eq!(served.total_us, 7 + served.resume_us);
}

#[test]
#[ignore = "long"]
fn the_protection_and_the_waits_of_packets_reach_the_status() {
    let server = Server::in_memory("16MiB");
    let (session, _primary) = primary_of(&server, "r");
    let (member, _, _reporter) = join(&session);
    assert_eq!(shown_as(&session, MemberState::Backup).protection, None);

    let mut serving = Standing::new(MemberState::Primary, 1);
    serving.protection = Some(Protection::Gate);
    (serving.gate.packets, serving.gate.held) = (9, 4);
    serving.gate.waited = Duration::from_millis(6);
    serving.gate.recent = Duration::from_micros(1200);
    member.standing.lock().unwrap().clone_from(&serving);
    let shown = shown_as(&session, MemberState::Primary);
    assert_eq!((shown.protection, shown.gate), (serving.protection, serving.gate));
}

#[test]
#[ignore = "long"]
fn orders_arrive_and_a_pause_outlives_the_manager() {
    let mut server = Server::on_file("16MiB");
    let (session, _primary) = primary_of(&server, "r");
    let (member, membership, reporter) = join(&session);
    let direct = |order| assert_eq!(session.direct("r", order, LONG).unwrap().obeyed, ["a:1"]);
    shown_as(&session, MemberState::Backup);
    direct(PairOrder::Pause);
    assert!(membership.is_paused() && !membership.may_take_over(LONG));
    server.restart();
    *member.orders.lock().unwrap() = MemberOrders::default();
    shown_as(&session, MemberState::Backup);
    eventually(|| member.orders.lock().unwrap().is_paused().then_some(()));
    direct(PairOrder::Resume);
    eventually(|| membership.may_take_over(LONG).then_some(()));

    thread::scope(|scope| {
        scope.spawn(|| direct(PairOrder::Stop));
        eventually(|| member.orders.lock().unwrap().stop.then_some(()));
        reporter.leave(None);
    });
    assert!(shown_as(&session, MemberState::Stopped).has(Condition::Left));
}

#[test]
#[ignore = "long"]
fn an_idle_member_leaves_reports_out_and_still_obeys() {
    let server = Server::in_memory("16MiB");
    let (session, _primary) = primary_of(&server, "r");
    let (member, membership, _reporter) = join(&session);
    shown_as(&session, MemberState::Backup);
    eventually(|| (*member.looks.lock().unwrap() >= 2).then_some(()));
    session.direct("r", PairOrder::Pause, LONG).unwrap();
    assert!(membership.is_paused());
}
