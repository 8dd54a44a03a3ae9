//! `outlive restart` against a real manager, with members that the test plays.

use std::fs;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use outlive::membership::{
    Member, MemberOrders, Membership, Profile, Reporter, Restart, Restarted, Standing,
};
use outlive::status::{MemberKind, MemberState};
use outlive::{Context, Session};

use crate::support::World;
use crate::support::site::eventually;

const FAILURE: i32 = 1;
const USAGE: i32 = 2;
const NO_SUCH_REGION: i32 = 3;
const NO_ACCESS: i32 = 9;

/// Reports what the test sets, and keeps the last orders.
#[derive(Clone)]
struct Scripted(Arc<Mutex<(Standing, MemberOrders)>>);

impl Member for Scripted {
    fn standing(&mut self, _is_last: bool) -> Option<Standing> {
        Some(self.0.lock().unwrap().0.clone())
    }

    fn obey(&mut self, orders: &MemberOrders) {
        self.0.lock().unwrap().1.clone_from(orders);
    }
}

impl Scripted {
    /// Returns when the status shows it.
    fn join(world: &World, profile: Profile, state: MemberState) -> (Self, Reporter) {
        let session = Session::connect(&Context::load(&world.path("context.json")).unwrap()).unwrap();
        let mut standing = Standing::new(state, 1);
        standing.restarted = Some(Restarted::default());
        let member = Self(Arc::new(Mutex::new((standing, MemberOrders::default()))));
        let (address, membership) = (profile.address.clone(), Membership::new(Duration::MAX));
        let reporter = Reporter::start(&session, profile, &membership, member.clone()).unwrap();
        eventually(|| world.run(&["status"]).text().contains(&address));
        (member, reporter)
    }

    fn orders(&self) -> MemberOrders {
        self.0.lock().unwrap().1.clone()
    }

    fn change(&self, change: impl FnOnce(&mut Standing)) {
        change(&mut self.0.lock().unwrap().0);
    }

    fn await_order(&self) -> Restart {
        eventually(|| self.orders().restart.is_some());
        self.orders().restart.unwrap()
    }

    /// Runs a command, and acknowledges its order with this failure.
    fn answer<T: Send>(&self, failure: &str, command: impl FnOnce() -> T + Send) -> (Restart, T) {
        thread::scope(|scope| {
            let command = scope.spawn(command);
            let order = self.await_order();
            let (id, failure) = (order.id, failure.to_owned());
            self.change(|it| it.restarted = Some(Restarted { id, failure }));
            eventually(|| self.orders().restart.is_none());
            (order, command.join().unwrap())
        })
    }
}

fn program(world: &World, address: &str, state: MemberState) -> (Scripted, Reporter) {
    Scripted::join(world, Profile::new("shop", address, MemberKind::Program), state)
}

#[test]
fn the_owner_gets_each_order_and_its_outcome_is_printed() {
    let world = World::new();
    let serve = world.serve();
    world.create_small("shop");
    let (owner, _owner) = program(&world, "a.test:1", MemberState::Primary);
    let _backup = program(&world, "b.test:1", MemberState::Backup);
    let (first, shown) = owner.answer("", || world.json(&["restart", "shop"]).remove(0));
    assert_eq!(first.signal, None);
    assert!(
        shown["member"] == "a.test:1" && shown["signal"].is_null(),
        "{shown}"
    );
    let audit = world.trust().join("audit.jsonl");
    eventually(|| {
        fs::read_to_string(&audit)
            .unwrap()
            .contains(r#""act":"switchover""#)
    });

    let _serve = world.serve_again(&serve.kill());
    let (second, said) = owner.answer("", || {
        world.run(&["restart", "shop", "--signal", "sighup"]).text()
    });
    assert_eq!(second.signal.as_deref(), Some("HUP"));
    assert_eq!(said, "sent SIGHUP to shop on a.test:1\n");
    assert_ne!(first.id, second.id);

    owner.change(|it| it.state = MemberState::Starting);
    eventually(|| world.run(&["status"]).text().contains("starting"));
    let failed = "the restart of shop on a.test:1 has failed: it exits with 7";
    owner.answer("it exits with 7", || {
        world.fails(&["restart", "shop"], FAILURE, failed)
    });
}

#[test]
fn an_order_ends_with_its_timeout_a_switchover_or_its_member() {
    let world = World::new();
    let _serve = world.serve();
    world.create_small("shop");
    let (owner, reporter) = program(&world, "a.test:1", MemberState::Primary);
    let (backup, _backup) = program(&world, "b.test:1", MemberState::Backup);
    world.fails(
        &["restart", "shop", "--timeout", "1s"],
        FAILURE,
        "has not finished",
    );
    eventually(|| owner.orders().restart.is_none());

    thread::scope(|scope| {
        scope.spawn(|| world.fails(&["restart", "shop"], FAILURE, "a switchover has interrupted"));
        owner.await_order();
        world.fails(&["restart", "shop"], USAGE, "is in progress");
        assert_eq!(backup.orders().restart, None);
        world.fails(
            &["switchover", "shop", "--timeout", "1s"],
            FAILURE,
            "no other member",
        );
    });
    eventually(|| owner.orders().restart.is_none());

    thread::scope(|scope| {
        scope.spawn(|| world.fails(&["restart", "shop"], FAILURE, "it has ended (its disk failed)"));
        owner.await_order();
        reporter.leave(Some("its disk failed"));
    });
    world.fails(
        &["restart", "shop"],
        NO_SUCH_REGION,
        "has no host that runs its program",
    );
}

#[test]
fn what_cannot_be_restarted_is_refused() {
    let world = World::new();
    for command in ["restart", "start"] {
        world.fails(&[command, "shop", "--timeout", "6m"], USAGE, "longer than 5m");
    }
    let _serve = world.serve();
    world.fails(&["restart", "shop"], NO_SUCH_REGION, "shop");
    world.fails(
        &["restart", "shop", "--signal", "STOP"],
        USAGE,
        "expected one of HUP",
    );
    for (name, kind) in [("pair", MemberKind::KeyValue), ("heap", MemberKind::Heap)] {
        world.create_small(name);
        let profile = Profile::new(name, &format!("{name}.test:1"), kind);
        let _member = Scripted::join(&world, profile, MemberState::Primary);
        world.fails(&["restart", name], USAGE, "is no program under `outlive run`");
    }

    world.create_small("shop");
    let (owner, _owner) = program(&world, "a.test:1", MemberState::Primary);
    owner.change(|it| (it.restarted, it.warning) = (None, "an older release".to_owned()));
    eventually(|| world.run(&["status"]).text().contains("an older release"));
    world.fails(&["restart", "shop"], USAGE, "a.test:1 is too old to restart shop");

    let reader = world.path("reader.json");
    let reader = reader.to_str().unwrap();
    world.ok(&["access", "issue", "reader", "--output", reader]);
    world.ok(&["region", "grant", "shop", "--reader", "reader"]);
    world.fails(&["restart", "shop", "--context", reader], NO_ACCESS, "owner");
}
