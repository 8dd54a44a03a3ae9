//! A backup is reported as ready only while it reads and applies.

use std::sync::{Arc, RwLock};
use std::time::Duration;

use outlive::status::MemberState;
use outlive_pair::{Member, Moment, Request, RestoreError, Role, Service};

use crate::support::counter::Counter;
use crate::support::{Server, config, eventually, number, outside, settled};

/// A counter that applies nothing while the gate is locked.
struct Gated(Counter, Arc<RwLock<()>>);

impl Service for Gated {
    fn apply(&mut self, request: &[u8], at: Moment) -> Vec<u8> {
        let _open = self.1.read();
        self.0.apply(request, at)
    }

    fn is_read_only(&self, request: &[u8]) -> bool {
        self.0.is_read_only(request)
    }

    fn query(&self, request: &[u8], at: Moment) -> Vec<u8> {
        self.0.query(request, at)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let _open = self.1.read();
        self.0.restore(snapshot)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_backup_says_that_it_is_stuck_until_it_applies_again() {
    let server = Server::start();
    let primary = server.member("pair", "a:1");
    settled(&primary, Role::Primary).await;
    let gate = Arc::<RwLock<()>>::default();
    let service = Gated(Counter::default(), Arc::clone(&gate));
    let backup = Member::start(server.session(), config("pair", "b:2"), service).expect("a member");
    settled(&backup, Role::Backup).await;
    let session = server.session();
    let is_stuck = || {
        let pair = outside(|| session.status()).ok()?.pairs.pop()?;
        let backup = pair.members.iter().find(|it| it.state == MemberState::Backup)?;
        Some(!backup.why.is_empty())
    };
    let closed = gate.write();
    assert_eq!(number(&primary, Request::plain("add 1")).await, Ok(1));
    eventually(|| is_stuck().filter(|is_stuck| *is_stuck)).await;
    drop(closed);
    eventually(|| is_stuck().filter(|is_stuck| !is_stuck)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_switchover_waits_until_a_new_backup_has_applied_the_journal() {
    let server = Server::start();
    let primary = server.member("pair", "a:1");
    settled(&primary, Role::Primary).await;
    assert_eq!(number(&primary, Request::plain("add 1")).await, Ok(1));
    let gate = Arc::<RwLock<()>>::default();
    let closed = gate.write();
    let service = Gated(Counter::default(), Arc::clone(&gate));
    let backup = Member::start(server.session(), config("pair", "b:2"), service).expect("a member");
    let session = server.session();
    let switch = |ms| outside(|| session.switchover_to("pair", "", Duration::from_millis(ms)));
    let refusal = || switch(50).expect_err("it is not ready").to_string();
    eventually(|| refusal().contains("has not caught up").then_some(())).await;
    assert_eq!(backup.role().role, Role::Starting);
    assert_eq!(number(&primary, Request::plain("add 1")).await, Ok(2));
    drop(closed);
    switch(60_000).expect("handed over");
    assert_eq!(number(&backup, Request::plain("get")).await, Ok(2));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_primary_warns_while_its_service_does_not_return() {
    let server = Server::start();
    let gate = Arc::<RwLock<()>>::default();
    let service = Gated(Counter::default(), Arc::clone(&gate));
    let primary = Member::start(server.session(), config("pair", "a:1"), service).expect("a member");
    settled(&primary, Role::Primary).await;
    let session = server.session();
    let warning = || {
        Some(
            outside(|| session.status())
                .ok()?
                .pairs
                .pop()?
                .members
                .pop()?
                .warning,
        )
    };
    let closed = gate.write();
    drop(primary.send(Request::plain("add 1")).await.expect("accepted"));
    eventually(|| warning().filter(|it| it.contains("does not return"))).await;
    drop(closed);
    eventually(|| warning().filter(String::is_empty)).await;
}
