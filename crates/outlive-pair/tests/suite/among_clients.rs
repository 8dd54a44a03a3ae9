//! A member that serves on its clients' runtime.

use outlive_pair::{CallError, Member, Moment, Request, RestoreError, Role, Service};
use tokio::runtime::{Handle, Runtime};

use crate::support::counter::Counter;
use crate::support::{Server, config, number, outside, settled, within};

/// Replies with the name of the thread that calls it.
struct Where;

impl Service for Where {
    fn is_read_only(&self, request: &[u8]) -> bool {
        request.is_empty()
    }

    fn apply(&mut self, _request: &[u8], at: Moment) -> Vec<u8> {
        self.query(&[], at)
    }

    fn query(&self, _request: &[u8], _at: Moment) -> Vec<u8> {
        std::thread::current().name().unwrap_or_default().into()
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _snapshot: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

#[tokio::test]
async fn requests_stay_on_the_thread_that_brings_them_and_share_a_set() {
    let server = Server::start();
    let here = std::thread::current().name().unwrap_or_default().to_owned();
    let member = Member::start_among(Handle::current(), server.session(), config("pair", "a:1"), Where);
    let member = member.expect("a member");
    settled(&member, Role::Primary).await;
    for request in ["", "change"] {
        let reply = within(member.call(Request::plain(request)))
            .await
            .expect("a reply");
        assert_eq!(String::from_utf8_lossy(&reply), here);
    }

    let before = member.metrics();
    // All requests are queued before this thread does anything else. The queue has room for them,
    // so no call waits.
    let mut replies = Vec::new();
    for _ in 0..50 {
        replies.push(member.send(Request::plain("change")).await.expect("accepted"));
    }
    for reply in replies {
        within(reply).await.expect("a reply");
    }
    let after = member.metrics();
    assert_eq!(
        (after.requests - before.requests, after.batches - before.batches),
        (50, 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn it_goes_on_when_that_runtime_has_ended() {
    let server = Server::start();
    let clients = outside(|| Runtime::new().expect("a runtime"));
    let member = Member::start_among(
        clients.handle().clone(),
        server.session(),
        config("pair", "a:1"),
        Counter::default(),
    );
    let member = member.expect("a member");
    settled(&member, Role::Primary).await;
    assert_eq!(number(&member, Request::plain("add 5")).await, Ok(5));
    outside(|| drop(clients));
    assert_eq!(number(&member, Request::plain("add 2")).await, Ok(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_panics_there_fails_only_that_request() {
    let server = Server::start();
    let member = Member::start_among(
        Handle::current(),
        server.session(),
        config("pair", "a:1"),
        Counter::default(),
    );
    let member = member.expect("a member");
    settled(&member, Role::Primary).await;
    let session = member.open_session().await.expect("a session");
    assert_eq!(number(&member, Request::plain("add 5")).await, Ok(5));
    for _ in 0..3 {
        let crashed = number(&member, Request::numbered(session, 1, "crash")).await;
        assert!(matches!(crashed, Err(CallError::Failed { why }) if why.contains("cannot bear")));
    }
    assert_eq!(
        number(&member, Request::numbered(session, 1, "add 2")).await,
        Ok(7)
    );
}

#[tokio::test]
async fn clients_that_never_pause_do_not_keep_it_from_its_regular_checks() {
    let server = Server::start();
    let mut config = config("pair", "a:1");
    config.flow.batch_requests = 1;
    let member = Member::start_among(Handle::current(), server.session(), config, Where).expect("a member");
    settled(&member, Role::Primary).await;
    // Only the check for damage and for a successor sets this figure.
    within(async {
        while member.metrics().held_replies == 0 {
            drop(member.send(Request::plain("")).await.expect("accepted"));
        }
    })
    .await;
}
