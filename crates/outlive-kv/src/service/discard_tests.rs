//! Requests leave the freeing of large values to another thread.

use std::sync::mpsc::{Receiver, channel};

use super::*;
use crate::memory::{discard, start_reclaimer};
use crate::value::Value;

const LARGE_BYTES: usize = 1 << 20;

/// Holds up the thread that drops it, until its sender is dropped.
struct Gate(Receiver<()>);

impl Drop for Gate {
    fn drop(&mut self) {
        let _ = self.0.recv();
    }
}

#[test]
fn no_request_frees_a_large_collection_itself() {
    start_reclaimer();
    for line in [
        "DEL key",
        "UNLINK key",
        "SET key 1",
        "RENAME other key",
        "PEXPIREAT key 1",
        "PEXPIRE key 1",
        "SUNIONSTORE key none",
        "FLUSHDB",
        "FLUSHALL",
    ] {
        let (mut kv, at) = (Kv::default(), Moment { unix_ms: 5 });
        kv.apply(
            &encode(&["XADD", "key", "*", "field", &"x".repeat(LARGE_BYTES)]),
            at,
        );
        kv.apply(&encode(&["SET", "other", "1"]), at);
        let stream = match kv.databases.stores[0]
            .view()
            .entry(b"key")
            .map(|entry| &entry.value)
        {
            Some(Value::Stream(stream)) => Arc::downgrade(stream),
            other => panic!("{other:?}"),
        };
        let (open, gate) = channel();
        discard(Gate(gate), LARGE_BYTES);
        kv.apply(&encode(&Vec::from_iter(line.split(' '))), at);
        kv.apply(&encode(&["SET", "other", "2"]), Moment { unix_ms: 10 });
        assert_eq!(stream.strong_count(), 1, "{line}");
        drop(open);
        let (last, freed) = channel::<()>();
        discard(last, LARGE_BYTES);
        assert!(freed.recv().is_err() && stream.strong_count() == 0, "{line}");
    }
}
