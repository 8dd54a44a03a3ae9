//! Waiting for completions.

use std::io::IoSlice;
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec};

use super::bench::{Bench, MEMORY_BYTES, PATIENCE, collect, noise, read, write};
use super::{Harness, Unable};
use crate::testing::KEY;
use crate::{Endpoint, Outcome, Rights};

/// With nothing outstanding and nothing arriving, a wait returns 0 after its timeout. The endpoint
/// still works.
pub(super) fn a_wait_for_nothing_ends_with_its_timeout<H: Harness>() {
    let bench = Bench::<H>::new(4096);
    let mut endpoint = bench.connect(Rights::ReadWrite);
    let mut completions = Vec::new();
    for timeout_ms in [0, 1, 20] {
        let arrived = endpoint.wait(&mut completions, Duration::from_millis(timeout_ms));
        assert_eq!(arrived.expect("the connection lives"), 0);
    }
    assert_eq!(endpoint.poll(&mut completions).expect("the connection lives"), 0);
    assert_eq!(write(&mut endpoint, KEY, 0, b"x"), Ok(Outcome::Placed));
}

/// A client that polls and never waits also gets every completion, in order, and a correct count of
/// outstanding operations.
pub(super) fn polling_alone_gets_everything_done<H: Harness>() {
    const OPS: usize = 300;
    let bench = Bench::<H>::new(MEMORY_BYTES);
    let mut endpoint = bench.connect(Rights::ReadWrite);
    for round in 0..OPS as u64 {
        let len = if round % 100 == 0 { 100_000 } else { 50 };
        endpoint
            .post_write(KEY, round * 50, &[IoSlice::new(&vec![1; len])])
            .expect("posted");
    }
    let mut completions = Vec::new();
    let begun = Instant::now();
    while completions.len() < OPS {
        let there = completions.len();
        let came = endpoint.poll(&mut completions).expect("the connection lives");
        assert_eq!(completions.len(), there + came);
        assert_eq!(endpoint.outstanding(), OPS - completions.len());
        assert!(begun.elapsed() < PATIENCE, "{} of {OPS} came", completions.len());
    }
    assert!(completions.is_sorted_by_key(|completion| completion.op));
    assert_eq!(endpoint.poll(&mut completions).expect("the connection lives"), 0);
}

/// An endpoint with a descriptor makes it readable when there is a completion to collect, so that
/// one thread can wait for several descriptors.
pub(super) fn a_descriptor_says_when_to_look<H: Harness>() -> Result<(), Unable> {
    let bench = Bench::<H>::new(MEMORY_BYTES);
    let mut endpoint = bench.connect(Rights::ReadWrite);
    if endpoint.readiness().is_none() {
        return Err(Unable::because("this endpoint has no descriptor"));
    }
    let mut completions = Vec::new();
    for len in [1, 70_000, 2, 20_000] {
        endpoint
            .post_write(KEY, 0, &[IoSlice::new(&vec![3; len])])
            .expect("posted");
        endpoint.flush().expect("on its way");
        completions.clear();
        while endpoint.poll(&mut completions).expect("the connection lives") == 0 {
            await_descriptor(&endpoint);
        }
        assert_eq!(completions[0].result, Ok(Outcome::Placed));
    }
    Ok(())
}

/// An endpoint that keeps unsent bytes accepts its whole window in one burst, more than the network
/// does. A caller that waits for input, and for output while there are unsent bytes, gets every
/// completion in order.
pub(super) fn unsent_bytes_wait_for_output<H: Harness>() {
    const LEN: usize = 16 << 20;
    const SIZES: [usize; 4] = [100, 40_000, 1 << 20, 5000];
    let bench = Bench::<H>::new(LEN);
    let mut endpoint = bench.connect(Rights::ReadWrite);
    endpoint.keep_unsent();
    let bytes = noise(5, LEN);
    let (mut rest, mut posted) = (&bytes[..], Vec::new());
    for size in SIZES.into_iter().cycle() {
        let Some((piece, behind)) = rest.split_at_checked(size) else {
            break;
        };
        let offset = (LEN - rest.len()) as u64;
        let op = endpoint.post_write(KEY, offset, &[IoSlice::new(piece)]);
        posted.push(op.expect("posted"));
        rest = behind;
    }
    posted.push(endpoint.post_read(KEY, 0, 10).expect("posted"));
    endpoint.flush().expect("the connection lives");
    let mut completions = Vec::new();
    while completions.len() < posted.len() {
        assert_eq!(endpoint.outstanding(), posted.len() - completions.len());
        if endpoint.poll(&mut completions).expect("the connection lives") == 0 {
            await_descriptor(&endpoint);
        }
    }
    assert!(!endpoint.has_unsent());
    assert!(completions.iter().map(|completion| completion.op).eq(posted));
    let read = completions.pop().expect("the last one");
    assert_eq!(read.result, Ok(Outcome::Read(bytes[..10].to_vec())));
    assert!(
        completions
            .iter()
            .all(|write| write.result == Ok(Outcome::Placed))
    );
    let written = LEN - rest.len();
    assert!(bench.placed()[..written] == bytes[..written]);
}

/// Waits as a caller does that also waits for other descriptors. An endpoint without one is polled.
fn await_descriptor(endpoint: &impl Endpoint) {
    let Some(descriptor) = endpoint.readiness() else {
        return;
    };
    let patience = Timespec {
        tv_sec: 30,
        tv_nsec: 0,
    };
    let flags = if endpoint.has_unsent() {
        PollFlags::IN | PollFlags::OUT
    } else {
        PollFlags::IN
    };
    let mut awaited = [PollFd::new(&descriptor, flags)];
    let ready = rustix::event::poll(&mut awaited, Some(&patience)).expect("it can be waited for");
    assert_eq!(ready, 1, "nobody said that there is something");
}

/// An endpoint can move to another thread with operations in flight, and continues there.
pub(super) fn an_endpoint_goes_from_thread_to_thread<H: Harness>() {
    let bench = Bench::<H>::new(MEMORY_BYTES);
    let mut endpoint = bench.connect(Rights::ReadWrite);
    for round in 1..=8u8 {
        endpoint
            .post_write(KEY, 0, &[IoSlice::new(&[round; 5000])])
            .expect("posted");
        let moved = thread::spawn(move || {
            assert_eq!(collect(&mut endpoint, 1)[0].result, Ok(Outcome::Placed));
            endpoint
        });
        endpoint = moved.join().expect("no panic");
        assert_eq!(read(&mut endpoint, KEY, 4999, 1), Ok(Outcome::Read(vec![round])));
    }
}
