//! What clients requested, what they were told, and when. Runs are judged by this alone.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use serde::Serialize;

use crate::lock;

/// An operation on one key. Each written value is unique.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// `SET key value`
    Set(u64),
    /// `SET key value GET`: writes, and returns the previous value.
    Swap(u64),
    /// `GET key`
    Get,
    /// `INCR key`
    Increment,
}

/// A reply to an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// Carried out.
    Done,
    /// Carried out, with the current or the previous value.
    Value(Option<u64>),
}

/// One operation of one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Entry {
    /// The client's number.
    pub client: u32,
    /// The request.
    pub operation: Operation,
    /// When the request began, taken before its first byte was sent. Nanoseconds of one monotonic
    /// clock.
    pub called_ns: u64,
    /// When the reply arrived, and the reply. `None`: the operation may have been carried out, may
    /// still be, or may never be.
    pub replied: Option<(u64, Reply)>,
}

/// All operations on each key.
#[derive(Debug)]
pub struct History {
    begun: Instant,
    keys: Mutex<BTreeMap<String, Vec<Entry>>>,
    /// Operations that were refused. They were never carried out, so they are not part of the
    /// history.
    refused: AtomicU64,
}

impl Default for History {
    fn default() -> Self {
        Self::new()
    }
}

impl History {
    /// An empty history, whose clock starts now.
    pub fn new() -> Self {
        Self {
            begun: Instant::now(),
            keys: Mutex::default(),
            refused: AtomicU64::new(0),
        }
    }

    /// The current time on the history's clock, in nanoseconds.
    pub fn now_ns(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Adds an operation. A read without a reply gives no information and is left out.
    pub fn add(&self, key: &str, entry: Entry) {
        if entry.replied.is_none() && entry.operation == Operation::Get {
            return;
        }
        lock(&self.keys).entry(key.to_owned()).or_default().push(entry);
    }

    /// Counts an operation that was refused.
    pub fn add_refused(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of refused operations.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Every key that was used.
    pub fn keys(&self) -> Vec<String> {
        lock(&self.keys).keys().cloned().collect()
    }

    /// The entries of each key so far.
    pub fn by_key(&self) -> BTreeMap<String, Vec<Entry>> {
        lock(&self.keys).clone()
    }

    /// Writes each entry as a line of JSON.
    ///
    /// # Errors
    /// Of the writer.
    pub fn write(&self, mut out: impl Write) -> io::Result<()> {
        #[derive(Serialize)]
        struct Line<'a> {
            key: &'a str,
            #[serde(flatten)]
            entry: &'a Entry,
        }
        for (key, entries) in &*lock(&self.keys) {
            for entry in entries {
                serde_json::to_writer(&mut out, &Line { key, entry })?;
                out.write_all(b"\n")?;
            }
        }
        out.flush()
    }
}
