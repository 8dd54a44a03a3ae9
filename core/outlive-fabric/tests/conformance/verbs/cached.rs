//! RDMA to a cache, whose target copies each write to its medium.

use std::io::{IoSlice, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use outlive_fabric::conformance::Harness;
use outlive_fabric::tcp::frame::{AttachStep, Op, OpFrame};
use outlive_fabric::tcp::{ConnectOptions, Rdma};
use outlive_fabric::testing::{KEY, TestTarget, noise, raw};
use outlive_fabric::verbs::{FileBaseline, Uncached};
use outlive_fabric::{Carrier, Contact, Endpoint, FabricError, Refusal, Rights, RouteWatch, connect_watched};

use super::{Verbs, address, await_all, served_by};

/// Bound on a wait for something that must happen.
const PATIENCE: Duration = Duration::from_secs(60);

fn served() -> Option<(Arc<TestTarget>, Verbs<true>)> {
    served_by(4 << 20)
}

fn post_commit(endpoint: &mut dyn Endpoint, offset: u64, set: &[u8]) {
    endpoint
        .post_write(KEY, offset, &[IoSlice::new(set)])
        .expect("posted");
    endpoint
        .post_persist(KEY, offset, set.len() as u64)
        .expect("posted");
    endpoint.flush().expect("sent");
}

fn until(mut is_done: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < PATIENCE, "it never happened");
        std::thread::yield_now();
    }
}

/// Waits until a reader's adapter finds `bytes` in the cache.
fn await_cached(target: &TestTarget, verbs: &Verbs<true>, offset: u64, bytes: &[u8]) {
    let mut reader = verbs.connect(&target.issue(Rights::Read)).expect("admitted");
    let mut found = vec![0; bytes.len()];
    until(|| matches!(reader.read(KEY, offset, &mut found, &mut |_| {}), Ok(Ok(()))) && found == bytes);
}

fn connect_as(
    rdma: Rdma,
    target: &TestTarget,
    verbs: &Verbs<true>,
) -> Result<(Box<dyn Endpoint>, RouteWatch), FabricError> {
    let options = ConnectOptions {
        rdma,
        ..ConnectOptions::default()
    };
    connect_watched(
        &verbs.listener.local_addr().to_string(),
        &target.issue(Rights::ReadWrite),
        &options,
        false,
    )
}

#[test]
fn a_persistent_commit_is_one_post_one_answer_and_one_flush() {
    let Some((target, mut verbs)) = served() else {
        return;
    };
    // An emulated adapter answers later than a real one.
    verbs.options.spin = PATIENCE;
    let mut endpoint = verbs.connect(&target.issue(Rights::ReadWrite)).expect("admitted");
    // More than the ring and the buffers for messages hold.
    let sets = noise(1, 1000 * 176);
    for (number, set) in (0..).zip(sets.chunks(176)) {
        post_commit(&mut endpoint, number * 176, set);
        let mut completions = Vec::new();
        until(|| endpoint.poll(&mut completions).is_ok() && completions.len() == 2);
    }
    let (counts, medium) = (endpoint.counts(), target.memory().counts());
    assert_eq!([counts.posts, counts.answers, medium.persists], [1000; 3]);
    assert_eq!([counts.tcp_polls, medium.writes, medium.receives], [0; 3]);
    assert!(target.memory().persistent().starts_with(&sets));
}

#[test]
fn a_write_without_its_doorbell_is_copied_when_the_writer_dies() {
    let Some((target, verbs)) = served() else { return };
    let mut endpoint = verbs.connect(&target.issue(Rights::ReadWrite)).expect("admitted");
    let connection = target.newest();
    // So long that it is sent at once, and so short that no doorbell follows.
    let set = noise(2, 32 << 10);
    endpoint
        .post_write(KEY, 0, &[IoSlice::new(&set)])
        .expect("posted");
    await_cached(&target, &verbs, 0, &set);
    assert_eq!(target.memory().first(), [0; 8]);
    drop(endpoint);
    assert!(target.await_closed(connection.id(), PATIENCE).is_some());
    assert!(target.memory().placed().starts_with(&set));
}

#[test]
fn a_fence_copies_what_has_landed_and_does_not_wait_for_a_flush() {
    let Some((target, verbs)) = served() else { return };
    let mut endpoint = verbs.connect(&target.issue(Rights::ReadWrite)).expect("admitted");
    let connection = target.newest();
    target.memory().hold_flushes(true);
    post_commit(&mut endpoint, 0, b"one ");
    target.memory().await_flushing();
    post_commit(&mut endpoint, 4, b"two ");
    await_cached(&target, &verbs, 0, b"one two ");
    connection.stop(Refusal::Fenced { generation: 2 });
    let at_the_fence = connection
        .await_stopped(PATIENCE)
        .then(|| target.memory().first());
    let _ = endpoint
        .post_write(KEY, 0, &[IoSlice::new(b"late")])
        .and_then(|_| endpoint.flush());
    target.memory().hold_flushes(false);
    assert_eq!(at_the_fence.as_deref(), Some(&b"one two "[..]));
    assert!(matches!(
        endpoint.wait(&mut Vec::new(), PATIENCE),
        Err(FabricError::Stopped(Refusal::Fenced { .. }))
    ));
    assert_eq!(target.memory().first(), b"one two ");
    await_cached(&target, &verbs, 0, b"one two ");
}

#[test]
fn both_sides_give_signs_of_life_during_a_long_flush() {
    let Some((target, verbs)) = served() else { return };
    let mut endpoint = verbs.connect(&target.issue(Rights::ReadWrite)).expect("admitted");
    let (connection, timeout) = (target.newest(), Duration::from_secs(3));
    endpoint.set_timeout(timeout);
    target.memory().hold_flushes(true);
    post_commit(&mut endpoint, 0, b"set");
    target.memory().await_flushing();
    let before = connection.pulse().received;
    // More than the staging memory holds.
    for _ in 0..3 {
        post_commit(&mut endpoint, 0, &vec![1; 1 << 20]);
    }
    let waited = endpoint.wait(&mut Vec::new(), 2 * timeout);
    let after = connection.pulse().received;
    target.memory().hold_flushes(false);
    assert!(matches!(waited, Ok(0)), "{waited:?}");
    assert_ne!(before, after);
    await_all(&mut endpoint);
    assert_eq!(
        target.memory().counts().persists,
        2,
        "those that waited share a flush"
    );
}

#[test]
fn the_holder_of_a_lease_keeps_contact_during_a_long_flush() {
    let Some((target, verbs)) = served() else { return };
    let mut endpoint = verbs.connect(&target.issue(Rights::ReadWrite)).expect("admitted");
    let contact = Contact::default();
    endpoint.track_contact(&contact);
    post_commit(&mut endpoint, 0, b"first");
    await_all(&mut endpoint);
    target.memory().hold_flushes(true);
    post_commit(&mut endpoint, 0, b"set");
    target.memory().await_flushing();
    for _ in 0..3 {
        let now = Instant::now();
        until(|| endpoint.poll(&mut Vec::new()).is_ok() && contact.last() > Some(now));
    }
    target.memory().hold_flushes(false);
}

#[test]
fn a_connection_works_over_tcp_until_the_region_is_cached() {
    for (rdma, why, shown) in [
        (Rdma::Auto, Uncached::Loading, "still loading"),
        (Rdma::Require, Uncached::Loading, "still loading"),
        (Rdma::Auto, Uncached::Refused("no budget".into()), "no budget"),
    ] {
        let Some((target, verbs)) = served() else { return };
        target.memory().withhold_cache(Some(why));
        let (mut endpoint, route) = connect_as(rdma, &target, &verbs).expect("admitted");
        let now = || route.now().expect("it is open");
        let mut written = Vec::new();
        let mut write = || {
            let word = noise(written.len() as u64, 4);
            let op = endpoint
                .post_write(KEY, written.len() as u64, &[IoSlice::new(&word)])
                .expect("posted");
            written.extend(word);
            let mut done = Vec::new();
            endpoint.wait(&mut done, PATIENCE).expect("the connection lives");
            assert!(
                matches!(&done[..], [done] if done.op == op && done.result.is_ok()),
                "{done:?}"
            );
            now().carrier
        };
        assert_eq!(write(), Carrier::Tcp);
        assert!(now().fallback.is_some_and(|why| why.contains(shown)));
        target.memory().withhold_cache(None);
        until(|| write() == Carrier::Rdma);
        let over_tcp = target.memory().counts().writes;
        write();
        assert_eq!(
            (target.memory().counts().writes, now().fallback),
            (over_tcp, None)
        );
        assert!(target.memory().placed().starts_with(&written));
        await_cached(&target, &verbs, 0, &written);
    }
}

#[test]
fn a_refused_cache_is_an_error_where_rdma_is_required() {
    let Some((target, verbs)) = served() else { return };
    target
        .memory()
        .withhold_cache(Some(Uncached::Refused("no budget".into())));
    let error = connect_as(Rdma::Require, &target, &verbs).err();
    assert!(
        matches!(&error, Some(FabricError::Adapter(why)) if why.to_string().contains("no budget")),
        "{error:?}"
    );
}

#[test]
fn an_initiator_that_names_no_address_for_requests_gets_no_cache() {
    let Some((target, verbs)) = served() else { return };
    let mut stream = TcpStream::connect(verbs.listener.local_addr()).expect("it listens");
    raw::greet(&mut stream, &target.issue(Rights::ReadWrite)).expect("admitted");
    for (tag, op) in [(1, Op::Attach(AttachStep::Ask)), (2, Op::Close)] {
        stream.write_all(&OpFrame { tag, op }.encode()).expect("sent");
    }
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).expect("answered");
    assert!(String::from_utf8_lossy(&answer).contains("needs an address for requests"));
}

#[test]
fn the_baseline_writes_its_file() {
    let Some(address) = address() else { return };
    let file = tempfile::NamedTempFile::new().expect("a file");
    let mut baseline =
        FileBaseline::new(address, file.reopen().expect("it exists"), 4000).expect("connected");
    (0..1000).for_each(|_| baseline.write(3).expect("written"));
    assert!(std::fs::read(file).expect("it exists") == [vec![1; 3000], vec![0; 1000]].concat());
}
