//! Snapshots: the journal is lapped many times, and a new member catches up.

use std::time::Duration;

use outlive::RegionSpec;
use outlive_pair::{CallError, Member, Request, Role};

use crate::support::{Server, ask, becomes, config, number, settled, within};

/// Adds one, with a request of `bytes` bytes.
fn padded(bytes: usize) -> Request {
    let mut body = b"add 1 ".to_vec();
    body.resize(bytes, b'.');
    Request::plain(body)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_journal_is_lapped_under_load_and_a_newcomer_has_everything() {
    const TASKS: usize = 8;
    const EACH: usize = 300;
    let server = Server::start();
    let mut small = config("pair", "a:1");
    small.region = Some(RegionSpec::checkpoint(512 << 10));
    let first = server.member_with(small.clone());
    settled(&first, Role::Primary).await;
    // One backup follows during all laps.
    let second = server.member_with({
        let mut config = small.clone();
        config.advertise = "b:2".into();
        config
    });
    settled(&second, Role::Backup).await;

    let tasks: Vec<_> = (0..TASKS)
        .map(|_| {
            let member = first.clone();
            tokio::spawn(async move {
                for _ in 0..EACH {
                    ask(std::slice::from_ref(&member), &padded(2000)).await;
                }
            })
        })
        .collect();
    for task in tasks {
        within(task).await.expect("no panic");
    }
    let total = i64::try_from(TASKS * EACH).expect("small");
    let metrics = first.metrics();
    assert!(metrics.snapshots >= 5, "{metrics:?}");
    assert!(
        metrics.journal_capacity_bytes * 5 < 2000 * (TASKS * EACH) as u64,
        "many laps: {metrics:?}"
    );
    assert_eq!(number(&first, Request::plain("get")).await, Ok(total));

    // The backup has the complete state. A member that joins now gets it from a snapshot and later
    // sets.
    within(first.leave()).await;
    becomes(&second, Role::Primary).await;
    assert_eq!(number(&second, Request::plain("get")).await, Ok(total));
    let third = server.member_with({
        let mut config = small;
        config.advertise = "c:3".into();
        config
    });
    settled(&third, Role::Backup).await;
    within(second.leave()).await;
    becomes(&third, Role::Primary).await;
    assert_eq!(number(&third, Request::plain("add 1")).await, Ok(total + 1));
}

/// Adds until a request is refused. Returns the last value and the error.
async fn fill(member: &Member, mut added: i64) -> (i64, CallError) {
    loop {
        match number(member, padded(1000)).await {
            Ok(value) => added = value,
            Err(error) => return (added, error),
        }
        assert!(added < 10_000, "never full");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_outgrew_its_snapshots_is_said_and_is_read_and_taken_over_until_it_fits_again() {
    let server = Server::start();
    let mut small = config("pair", "a:1");
    small.region = Some(RegionSpec::checkpoint(512 << 10).max_snapshot(64 << 10));
    small.max_size = Some(512 << 10);
    let first = server.member_with(small.clone());
    settled(&first, Role::Primary).await;
    within(first.call(Request::plain("fill 100000")))
        .await
        .expect("filled");
    let (mut added, full) = fill(&first, 0).await;
    assert!(matches!(full, CallError::Full { .. }), "{full:?}");
    let metrics = first.metrics();
    assert!(
        metrics.state_bytes > 100_000 && metrics.max_state_bytes == 64 << 10,
        "{metrics:?}"
    );
    // Reads still work, however many there are. Each one advances the journalled time.
    for _ in 0..200 {
        assert_eq!(number(&first, Request::plain("get")).await, Ok(added));
    }

    // The pair still works after a takeover.
    small.advertise = "b:2".into();
    let second = server.member_with(small);
    settled(&second, Role::Backup).await;
    within(first.leave()).await;
    becomes(&second, Role::Primary).await;
    assert_eq!(number(&second, Request::plain("get")).await, Ok(added));
    // The successor measures the state one second after the takeover, and is then as full as its
    // predecessor.
    let full;
    (added, full) = fill(&second, added).await;
    assert!(matches!(full, CallError::Full { .. }), "{full:?}");

    assert_eq!(number(&second, Request::plain("fill 0")).await, Ok(added));
    let grown = within(async {
        loop {
            match number(&second, padded(4000)).await {
                Err(CallError::Full { .. }) => tokio::time::sleep(Duration::from_millis(20)).await,
                other => break other,
            }
        }
    });
    assert_eq!(grown.await, Ok(added + 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_region_grows_for_a_final_snapshot() {
    let server = Server::start();
    let mut small = config("pair", "a:1");
    small.region = Some(RegionSpec::checkpoint(512 << 10).max_snapshot(64 << 10));
    let member = server.member_with(small);
    settled(&member, Role::Primary).await;
    assert_eq!(number(&member, Request::plain("fill 100000")).await, Ok(0));
    assert_eq!(within(member.leave()).await.stopped, None);
    assert_eq!(member.metrics().snapshots, 1);
}
