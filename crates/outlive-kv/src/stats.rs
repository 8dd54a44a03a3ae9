//! What a member has counted since it started, for `INFO`. It is no part of the state, and no
//! command's result depends on it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hashbrown::HashTable;

use crate::commands::name_hash;
use crate::memory::Data;

/// Most codes of errors, and most bytes of one. Scripts can invent more, which count as `ERR`.
const MAX_CODES: usize = 128;
/// How the errors begin with which a command is refused before it runs.
const REJECTIONS: [&str; 5] = ["ERR wrong number", "NOAUTH", "OOM", "READONLY", "MASTERDOWN"];

#[derive(Debug, Default)]
pub(crate) struct Stats {
    pub hits: Counter,
    pub misses: Counter,
    pub expired_keys: Counter,
    pub connections: Counter,
    pub rejected_connections: Counter,
    pub input_bytes: Counter,
    pub output_bytes: Counter,
    pub used_bytes: Counter,
    pub peak_bytes: Counter,
    pub proxy_sessions: Counter,
    /// The earliest deadline of a key that takes memory, or 0 if there is none.
    deadline_ms: Counter,
    errors: Mutex<BTreeMap<String, u64>>,
    commands: Mutex<HashTable<Calls>>,
}

#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

/// The calls of one command.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Calls {
    pub name: &'static str,
    pub count: usize,
    pub time: Duration,
    pub rejected: u64,
    pub failed: u64,
}

impl Stats {
    /// Runs so many calls of a command, and counts them.
    pub(crate) fn run<T>(&self, name: &'static str, count: usize, run: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let outcome = run();
        self.add_calls(name, count, began.elapsed());
        outcome
    }

    pub(crate) fn add_calls(&self, name: &'static str, count: usize, time: Duration) {
        self.change(name, |calls| {
            calls.count += count;
            calls.time += time;
        });
    }

    /// Counts the errors with which these encoded replies begin.
    pub(crate) fn add_errors(&self, command: Option<&'static str>, replies: &[u8]) {
        let lines = replies.split(|byte| *byte == b'\n');
        for text in lines.map_while(|line| line.strip_prefix(b"-").map(String::from_utf8_lossy)) {
            let mut errors = self.errors();
            let code = text.split([' ', '\r', ':']).next().filter(|code| {
                (1..=MAX_CODES).contains(&code.len())
                    && (errors.len() < MAX_CODES || errors.contains_key(*code))
            });
            *errors.entry(code.unwrap_or("ERR").into()).or_default() += 1;
            match (command, REJECTIONS.iter().any(|start| text.starts_with(start))) {
                (Some(name), true) => self.change(name, |calls| calls.rejected += 1),
                (Some(name), false) => self.change(name, |calls| calls.failed += 1),
                (None, _) => {}
            }
        }
    }

    /// The number of error replies for each code.
    pub(crate) fn errors(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.errors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, name: &'static str, change: impl FnOnce(&mut Calls)) {
        let mut commands = self.lock();
        let hash = |name: &str| name_hash(name.as_bytes());
        let entry = commands.entry(hash(name), |calls| calls.name == name, |calls| hash(calls.name));
        let new = || Calls {
            name,
            ..Calls::default()
        };
        change(entry.or_insert_with(new).into_mut());
    }

    /// The commands that were called, by name, without those that only connections send.
    pub(crate) fn commands(&self) -> Vec<Calls> {
        let mut commands: Vec<Calls> = self.lock().iter().copied().collect();
        commands.retain(|calls| !calls.name.starts_with("outlive."));
        commands.sort_unstable_by_key(|calls| calls.name);
        commands
    }

    /// Only the service calls this, so the peak needs no atomic update.
    pub(crate) fn set_used(&self, bytes: usize) {
        self.peak_bytes.set(self.peak_bytes.get().max(bytes as u64));
        self.used_bytes.set(bytes as u64);
    }

    pub(crate) fn data(&self) -> Data {
        Data {
            bytes: self.used_bytes.get(),
            peak_bytes: self.peak_bytes.get(),
        }
    }

    pub(crate) fn set_first_deadline(&self, deadline_ms: Option<u64>) {
        self.deadline_ms.set(deadline_ms.map_or(0, |ms| ms.max(1)));
    }

    /// Whether a key that is expired at this time still takes memory.
    pub(crate) fn has_expired_by(&self, unix_ms: u64) -> bool {
        (1..=unix_ms).contains(&self.deadline_ms.get())
    }

    /// `CONFIG RESETSTAT`.
    pub(crate) fn reset(&self) {
        self.lock().clear();
        self.errors().clear();
        let keys = [&self.hits, &self.misses, &self.expired_keys];
        let network = [
            &self.connections,
            &self.rejected_connections,
            &self.input_bytes,
            &self.output_bytes,
        ];
        keys.into_iter().chain(network).for_each(|counter| counter.set(0));
    }

    /// Ignores lock poisoning: any numbers are valid.
    fn lock(&self) -> MutexGuard<'_, HashTable<Calls>> {
        self.commands.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Counter {
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, count: usize) {
        if count > 0 {
            self.0.fetch_add(count as u64, Ordering::Relaxed);
        }
    }

    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }
}
