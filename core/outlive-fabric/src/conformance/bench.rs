//! A target, a provider in front of it, and helpers that the cases share.

use std::io::IoSlice;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use super::{Harness, Line, Settings, Unable};
use crate::testing::TestTarget;
pub(super) use crate::testing::noise;
use crate::{Completion, Endpoint, FabricError, OpId, Outcome, Refusal, RemoteKey, Rights};

/// Longer than any step takes on a healthy provider; only a hang reaches it.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// Enough memory for most cases.
pub(super) const MEMORY_BYTES: usize = 1 << 20;

pub(super) struct Bench<H: Harness> {
    pub(super) target: Arc<TestTarget>,
    pub(super) harness: H,
}

impl<H: Harness> Bench<H> {
    pub(super) fn new(len: usize) -> Self {
        Self::with(len, Settings::default())
    }

    pub(super) fn with(len: usize, settings: Settings) -> Self {
        let target = TestTarget::new(H::memory(len));
        Self {
            harness: H::serve(Arc::clone(&target), settings),
            target,
        }
    }

    pub(super) fn connect(&self, rights: Rights) -> H::Endpoint {
        self.harness
            .connect(&self.target.issue(rights))
            .expect("a valid ticket lets in")
    }

    /// As [`connect`](Self::connect), over a line that the test can interfere with.
    pub(super) fn connect_on_a_line(&self) -> Result<(H::Endpoint, Box<dyn Line>), Unable> {
        self.harness
            .connect_on_a_line(&self.target.issue(Rights::ReadWrite))
    }

    /// Waits until the first bytes were seen to change `changes` times, while an initiator keeps
    /// writing there.
    pub(super) fn await_changes(&self, changes: u64) {
        let mut last = self.target.memory().first();
        for _ in 0..changes {
            while self.target.memory().first() == last {
                thread::yield_now();
            }
            last = self.target.memory().first();
        }
    }

    /// Makes the medium fail, or only its flushes.
    pub(super) fn fail_medium(&self, only_flushes: bool) -> Result<(), Unable> {
        let memory = self.target.memory();
        if memory.share().is_some() {
            return Err(Unable::because(
                "what an adapter places passes nothing that could fail",
            ));
        }
        if only_flushes {
            memory.fail_flushes();
        } else {
            memory.fail();
        }
        Ok(())
    }

    pub(super) fn placed(&self) -> Vec<u8> {
        self.target.memory().placed()
    }
}

/// Waits for `count` completions.
pub(super) fn collect(endpoint: &mut impl Endpoint, count: usize) -> Vec<Completion> {
    let mut completions = Vec::new();
    while completions.len() < count {
        let arrived = endpoint
            .wait(&mut completions, PATIENCE)
            .expect("the connection lives");
        assert!(
            arrived > 0,
            "{} of {count} completions arrived",
            completions.len()
        );
    }
    assert_eq!(completions.len(), count, "each operation completes once");
    completions
}

pub(super) fn only(endpoint: &mut impl Endpoint, op: OpId) -> Result<Outcome, Refusal> {
    let completion = collect(endpoint, 1).remove(0);
    assert_eq!(completion.op, op);
    completion.result
}

pub(super) fn write(
    endpoint: &mut impl Endpoint,
    key: RemoteKey,
    offset: u64,
    bytes: &[u8],
) -> Result<Outcome, Refusal> {
    let op = endpoint
        .post_write(key, offset, &[IoSlice::new(bytes)])
        .expect("posted");
    only(endpoint, op)
}

pub(super) fn read(
    endpoint: &mut impl Endpoint,
    key: RemoteKey,
    offset: u64,
    len: u32,
) -> Result<Outcome, Refusal> {
    let op = endpoint.post_read(key, offset, len).expect("posted");
    only(endpoint, op)
}

pub(super) fn persist(
    endpoint: &mut impl Endpoint,
    key: RemoteKey,
    offset: u64,
    len: u64,
) -> Result<Outcome, Refusal> {
    let op = endpoint.post_persist(key, offset, len).expect("posted");
    only(endpoint, op)
}

pub(super) fn index(offset: u64) -> usize {
    usize::try_from(offset).expect("an offset in memory")
}

/// Collects completions until the connection ends. Returns them and the error that ended it.
pub(super) fn collect_to_the_end(endpoint: &mut impl Endpoint) -> (Vec<Completion>, FabricError) {
    let mut completions = Vec::new();
    loop {
        match endpoint.wait(&mut completions, PATIENCE) {
            Ok(0) => panic!("the connection neither answers nor ends"),
            Ok(_) => {}
            Err(error) => return (completions, error),
        }
    }
}

/// The lowest byte of a number, to mark memory with.
pub(super) fn low_byte(number: u64) -> u8 {
    number.to_le_bytes()[0]
}
