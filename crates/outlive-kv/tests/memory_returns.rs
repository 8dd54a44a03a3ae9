//! The memory of deleted data returns to the system, in both members. The kernel is the judge.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use outlive::RegionSpec;
use outlive_kv::{Allocator, Kv, KvOptions, Server, request};
use outlive_pair::{Moment, PairConfig, Request, Service};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator::new();

/// The kernel counts for the whole process, so one test runs at a time.
static ALONE: Mutex<()> = Mutex::new(());

const VALUES: usize = 8000;
const VALUE_BYTES: usize = 4000;
const STATE_BYTES: usize = VALUES * VALUE_BYTES;
const PATIENCE: Duration = Duration::from_secs(30);

fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux has it");
    let kib = status
        .split("RssAnon:")
        .nth(1)
        .and_then(|rest| rest.split_whitespace().next());
    kib.and_then(|kib| kib.parse::<usize>().ok()).expect("a number") << 10
}

fn wait_until(what: &str, is_done: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_done() {
        assert!(
            began.elapsed() < PATIENCE,
            "{what}: {} bytes are resident",
            resident_bytes()
        );
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// A script that makes a call for each value.
fn for_each(call: &str) -> Request {
    let script = format!("for n = 1, {VALUES} do redis.call({call}) end");
    Request::plain(request::encode(&["EVAL", &script, "0"]))
}

/// Each value takes its memory with few bytes in the journal, which this process also holds. The
/// keys come in a scattered order, so that deleting them leaves many gaps.
fn fill() -> Request {
    for_each(&format!(
        "'setrange', n * 7919 % {VALUES} + 1, {VALUE_BYTES}, 'x'"
    ))
}

#[test]
fn both_members_return_the_memory_of_flushed_deleted_and_expired_keys() {
    let _alone = ALONE.lock();
    let site = outlive_testing::Server::in_memory("128MiB");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let servers = [(); 2].map(|()| {
        let mut pair = PairConfig::new("orders", "", Some(RegionSpec::checkpoint(64 << 20)));
        pair.suspect_after = PATIENCE;
        let options = KvOptions::new("127.0.0.1:0".parse().expect("an address"), pair);
        let server = runtime
            .block_on(Server::start(site.session(), options))
            .expect("a server");
        runtime.block_on(server.member().settled());
        server
    });
    let [primary, backup] = servers.each_ref().map(Server::member);
    let ask = |request| {
        let reply = runtime.block_on(primary.call(request)).expect("a reply");
        assert!(!reply.starts_with(b"-"), "{}", reply.escape_ascii());
    };
    for removal in ["'flushall'", "'del', n", "'pexpire', n, 1"] {
        ask(fill());
        wait_until("following", || {
            backup.metrics().sequence >= primary.metrics().sequence
        });
        let full = resident_bytes();
        ask(for_each(removal));
        wait_until(removal, || resident_bytes() + STATE_BYTES * 3 / 2 < full);
    }
}

#[test]
fn a_state_is_loaded_into_the_memory_that_another_thread_has_freed() {
    let _alone = ALONE.lock();
    let (mut kv, mut other, at) = (Kv::default(), Kv::default(), Moment { unix_ms: 1 });
    kv.apply(&fill().body, at);
    // A later allocation keeps the system's allocator from shrinking its heap.
    other.apply(&request::encode(&["SET", "key", &"x".repeat(60_000)]), at);
    let snapshot = kv.snapshot();
    let full = resident_bytes();
    drop(kv);
    let mut loaded = Kv::default();
    std::thread::scope(|scope| {
        scope.spawn(|| loaded.restore(&snapshot).expect("it is read back"));
    });
    assert!(
        resident_bytes() < full + STATE_BYTES / 5,
        "{} after {full}",
        resident_bytes()
    );
}
