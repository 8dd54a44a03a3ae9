//! The open control connections of callers. With them, the end of a member's connection is noticed
//! immediately, not only after a long silence.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use outlive_identity::Caller;
use tokio::time::Instant;

use crate::locks::lock;

/// The control connections that are open now, by the callers' addresses. The listener bounds their
/// number. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Lines(Arc<Mutex<HashMap<SocketAddr, Line>>>);

/// One connection. It holds the time of its end.
pub(super) type Line = Arc<OnceLock<Instant>>;

/// Marks a caller's connection as open, until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct OpenLine {
    lines: Lines,
    source: SocketAddr,
    line: Line,
}

impl Lines {
    /// Registers a caller's connection until the returned value is dropped.
    pub fn connected(&self, caller: &Caller) -> Option<OpenLine> {
        Some(self.open(caller.source?))
    }

    pub(super) fn open(&self, source: SocketAddr) -> OpenLine {
        let line = Line::default();
        self.lock().insert(source, Arc::clone(&line));
        OpenLine {
            lines: self.clone(),
            source,
            line,
        }
    }

    /// The connection from `source`, if the listener registers connections.
    pub(super) fn of(&self, source: Option<SocketAddr>) -> Option<Line> {
        self.lock().get(&source?).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<SocketAddr, Line>> {
        lock(&self.0)
    }
}

impl Drop for OpenLine {
    fn drop(&mut self) {
        self.line.get_or_init(Instant::now);
        let mut lines = self.lines.lock();
        // A later connection may use the address already.
        let is_mine = |line: &Line| Arc::ptr_eq(line, &self.line);
        if lines.get(&self.source).is_some_and(is_mine) {
            lines.remove(&self.source);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_ends_with_its_guard_and_not_with_an_earlier_one_of_the_same_address() {
        let lines = Lines::default();
        let source: SocketAddr = "127.0.0.1:4000".parse().unwrap();
        assert!(lines.of(Some(source)).is_none() && lines.of(None).is_none());
        let first = lines.open(source);
        let seen = lines.of(Some(source)).unwrap();
        let second = lines.open(source);
        drop(first);
        assert!(seen.get().is_some());
        assert!(lines.of(Some(source)).unwrap().get().is_none());
        drop(second);
        assert!(lines.lock().is_empty());
    }
}
