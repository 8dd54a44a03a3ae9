//! Lets C wait for a commit by its sequence, so that it has nothing to free.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::sync::{Arc, Mutex};

use outlive::{Commit, Level};

use crate::arguments::{Out, timeout};
use crate::failure::{Failure, Result, TIMED_OUT, USAGE};
use crate::handle::lock;

/// More than a primary has in flight. The oldest one that is kept answers for all before it.
const COMMITS_KEPT: usize = 2048;

/// `outlive_receipt`
#[repr(C)]
pub(crate) struct Receipt {
    sequence: u64,
    generation: u64,
    bytes: u64,
    level: u32,
    copies: u32,
}

impl From<outlive::Receipt> for Receipt {
    fn from(receipt: outlive::Receipt) -> Self {
        Self {
            sequence: receipt.sequence,
            generation: receipt.generation,
            bytes: receipt.bytes,
            level: match receipt.level {
                Level::Placed => 1,
                Level::Persistent => 2,
            },
            copies: receipt.copies,
        }
    }
}

#[derive(Default)]
pub(crate) struct Commits(Mutex<BTreeMap<u64, Arc<Commit>>>);

impl Commits {
    pub(crate) fn add(&self, commit: Commit, sequence: Out<'_, u64>) -> Result<()> {
        sequence.offer(commit.sequence());
        let mut kept = lock(&self.0)?;
        kept.insert(commit.sequence(), Arc::new(commit));
        if kept.len() > COMMITS_KEPT {
            kept.pop_first();
        }
        Ok(())
    }

    pub(crate) fn wait(&self, sequence: u64, timeout_ms: c_int, receipt: Out<'_, Receipt>) -> Result<()> {
        let commit = lock(&self.0)?
            .range(sequence..)
            .next()
            .map(|(_, commit)| Arc::clone(commit));
        // No set has the sequence 0. A caller that passes it has not stored the real one.
        let commit = commit.filter(|_| sequence > 0);
        let commit = commit
            .ok_or_else(|| Failure::new(USAGE, format!("this handle has returned no sequence {sequence}")))?;
        let late = || Failure::new(TIMED_OUT, format!("set {sequence} is not committed yet"));
        receipt.offer(commit.wait_for(timeout(timeout_ms))?.ok_or_else(late)?.into());
        Ok(())
    }
}
