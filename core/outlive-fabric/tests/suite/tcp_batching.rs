//! The reasons for the TCP provider's speed: it batches its work, and it is idle when there is
//! none.

use std::io::IoSlice;
use std::sync::Arc;
use std::time::Duration;

use outlive_fabric::tcp::{ConnectOptions, Limits, Listener, TcpEndpoint, connect};
use outlive_fabric::testing::{KEY, Memory, TestTarget};
use outlive_fabric::{Admission, Completion, Endpoint, Rights};

const PATIENCE: Duration = Duration::from_secs(30);

fn bench(direct: bool) -> (Arc<TestTarget>, Listener, TcpEndpoint) {
    let target = TestTarget::new(Memory::new(4 << 20, direct));
    let admission: Arc<dyn Admission> = Arc::<TestTarget>::clone(&target);
    let listener = Listener::bind("127.0.0.1:0", admission, Limits::default()).expect("loopback");
    let address = listener.local_addr().to_string();
    let endpoint = connect(
        &address,
        &target.issue(Rights::ReadWrite),
        &ConnectOptions::default(),
    );
    (target, listener, endpoint.expect("let in"))
}

fn collect(endpoint: &mut TcpEndpoint, count: usize) -> Vec<Completion> {
    let mut completions = Vec::new();
    while completions.len() < count {
        assert!(endpoint.wait(&mut completions, PATIENCE).expect("alive") > 0);
    }
    assert!(completions.iter().all(|completion| completion.result.is_ok()));
    completions
}

#[test]
fn appends_sent_together_are_placed_together_and_share_a_flush() {
    let (target, _listener, mut endpoint) = bench(true);
    for number in 0..500u64 {
        endpoint
            .post_write(KEY, number * 100, &[IoSlice::new(&[1; 100])])
            .expect("posted");
        endpoint.post_persist(KEY, number * 100, 100).expect("posted");
    }
    collect(&mut endpoint, 1000);
    let counts = target.memory().counts();
    assert!(
        counts.writes < 100,
        "500 writes side by side took {} calls",
        counts.writes
    );
    assert!(
        counts.persists < 100,
        "500 persists took {} flushes",
        counts.persists
    );
    assert_eq!(target.memory().persistent()[..50_000], [1; 50_000]);
}

#[test]
fn a_large_payload_goes_straight_into_memory() {
    for direct in [true, false] {
        let (target, _listener, mut endpoint) = bench(direct);
        let bytes: Vec<u8> = (0..3_000_000u32)
            .flat_map(|word| word.to_le_bytes())
            .take(3_000_000)
            .collect();
        endpoint
            .post_write(KEY, 77, &[IoSlice::new(&bytes)])
            .expect("posted");
        collect(&mut endpoint, 1);
        assert!(target.memory().placed()[77..3_000_077] == bytes);
        assert_eq!(target.memory().counts().receives > 0, direct);
    }
}

/// A file that is not cached would read each block in which a write ends.
#[test]
fn a_large_payload_that_is_copied_is_placed_in_aligned_pieces() {
    let (target, _listener, mut endpoint) = bench(false);
    let bytes = vec![7; 1 << 20];
    let mut write = |offset| {
        let before = target.memory().counts().writes;
        endpoint
            .post_write(KEY, offset, &[IoSlice::new(&bytes)])
            .expect("posted");
        collect(&mut endpoint, 1);
        target.memory().counts().writes - before
    };
    // Shows the connection that the memory takes nothing directly.
    write(0);
    assert_eq!((write(1 << 20), write((2 << 20) + 1)), (4, 5));
}

#[test]
fn an_idle_connection_costs_no_processor() {
    let (_target, _listener, mut endpoint) = bench(true);
    endpoint
        .post_write(KEY, 0, &[IoSlice::new(b"activity")])
        .expect("posted");
    collect(&mut endpoint, 1);
    let mut completions = Vec::new();
    // The first wait may still spin for a moment.
    endpoint
        .wait(&mut completions, Duration::from_millis(10))
        .expect("alive");
    // The kernel may charge a thread for more time than it used on a busy machine, so a few
    // attempts are allowed. A thread that spins would use all of the time in each.
    let mut used = Vec::new();
    let is_idle = (0..3).any(|_| {
        let before = serving_ticks();
        endpoint
            .wait(&mut completions, Duration::from_millis(1500))
            .expect("alive");
        let ticks = serving_ticks() - before;
        used.push(ticks);
        ticks <= 2
    });
    // A tick is 10 ms.
    assert!(is_idle, "{used:?} ticks used, each in 1.5 s of idleness");
}

/// Processor time, in ticks, of this process's threads that serve connections of this test.
fn serving_ticks() -> u64 {
    let threads = std::fs::read_dir("/proc/self/task").expect("Linux tells");
    let of = |path: std::path::PathBuf| {
        let stat = std::fs::read_to_string(path.join("stat")).unwrap_or_default();
        let (name, fields) = stat.rsplit_once(')').unwrap_or_default();
        if !name.contains("an_idle_connect") && !name.contains("outlive-data") {
            return 0;
        }
        let ticks = fields
            .split_whitespace()
            .skip(11)
            .take(2)
            .filter_map(|field| field.parse::<u64>().ok());
        ticks.sum()
    };
    threads
        .filter_map(Result::ok)
        .map(|thread| of(thread.path()))
        .sum()
}

#[test]
fn both_sides_sending_concurrently_do_not_wait_for_each_other() {
    let (_target, _listener, mut endpoint) = bench(true);
    let payload = vec![7; 1 << 20];
    for _ in 0..24 {
        endpoint.post_read(KEY, 0, 4 << 20).expect("posted");
        endpoint
            .post_write(KEY, 0, &[IoSlice::new(&payload)])
            .expect("posted");
    }
    collect(&mut endpoint, 48);
}
