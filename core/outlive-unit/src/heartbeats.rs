//! Recognises the heartbeats of an idle owner, which the disk need not get.
//!
//! Such a heartbeat differs from the stored one only in its word and its time. The floor record in
//! it is sealed for its region, so the bytes of a raw region are not taken for one.

use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use outlive_layout::heartbeat::{FAR_APART_NS, FLOOR_BYTES, HEARTBEAT};
use outlive_layout::{FloorRecord, RegionId};

/// The heartbeats of one connection.
pub(crate) struct Heartbeats {
    region: RegionId,
    stored: Mutex<Option<Stored>>,
}

/// The floor record that the medium has from this connection.
#[derive(Clone, Copy)]
struct Stored {
    record: FloorRecord,
    /// The time of the first record that named the same commits.
    since_ns: u64,
}

impl Heartbeats {
    pub(crate) fn new(region: RegionId) -> Self {
        let stored = Mutex::default();
        Self { region, stored }
    }

    /// Runs `store` for any write of the connection, and tells it whether that is an idle
    /// heartbeat.
    pub(crate) fn classify<E>(
        &self,
        offset: u64,
        bytes: &[u8],
        store: impl FnOnce(bool) -> Result<(), E>,
    ) -> Result<(), E> {
        let written = offset..offset.saturating_add(bytes.len() as u64);
        if !touches_heartbeat(&written) {
            return store(false);
        }
        let before = self.lock().take();
        let sealed = bytes.last_chunk::<FLOOR_BYTES>().filter(|_| written == HEARTBEAT);
        let Some(record) = sealed.and_then(|sealed| FloorRecord::decode(self.region, sealed)) else {
            return store(false);
        };
        let same = before.filter(|it| !it.record.is_behind(&record) && !record.is_behind(&it.record));
        // Also after a crash, the stored time must show that a mirror which lacks these commits is
        // far behind.
        let idle = same.filter(|it| it.record.time_ns.abs_diff(it.since_ns) > FAR_APART_NS);
        store(idle.is_some())?;
        let since_ns = same.map_or(record.time_ns, |it| it.since_ns);
        *self.lock() = idle.or(Some(Stored { record, since_ns }));
        Ok(())
    }

    /// For a write that is no heartbeat, in place of [`classify`](Self::classify).
    pub(crate) fn note_other(&self, written: &Range<u64>) {
        if touches_heartbeat(written) {
            self.lock().take();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Stored>> {
        self.stored.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a write changes nothing but the heartbeat.
pub(crate) fn is_heartbeat(offset: u64, len: u64) -> bool {
    HEARTBEAT.start <= offset && offset.saturating_add(len) <= HEARTBEAT.end
}

fn touches_heartbeat(written: &Range<u64>) -> bool {
    HEARTBEAT.start < written.end && written.start < HEARTBEAT.end
}

#[cfg(test)]
mod tests {
    use outlive_layout::heartbeat::{FLOOR_OFFSET, WORD_OFFSET};

    use super::*;

    #[test]
    fn heartbeats_are_stored_only_for_a_second_after_each_change() {
        let heartbeats = Heartbeats::new(RegionId([1; 16]));
        let mut time_ns = 0;
        let mut stored_of_a_hundred = |region, floor, outcome: Result<(), ()>| {
            let mut stored = 0;
            for _ in 0..100 {
                time_ns += 100_000_000;
                let record = FloorRecord {
                    generation: 1,
                    floor,
                    snapshot: 0,
                    time_ns,
                };
                let bytes = [&[0; 64][..], &record.encode(RegionId([region; 16]))].concat();
                let store = |is_idle: bool| {
                    stored += u32::from(!is_idle);
                    outcome
                };
                assert_eq!(heartbeats.classify(WORD_OFFSET, &bytes, store), outcome);
            }
            stored
        };
        assert_eq!(stored_of_a_hundred(1, 7, Ok(())), 12);
        assert_eq!(stored_of_a_hundred(1, 7, Ok(())), 0);
        assert_eq!(stored_of_a_hundred(1, 8, Err(())), 100, "the disk is full");
        assert_eq!(stored_of_a_hundred(1, 8, Ok(())), 12);
        heartbeats
            .classify(FLOOR_OFFSET, &[0], |_| Ok::<(), ()>(()))
            .unwrap();
        assert_eq!(stored_of_a_hundred(1, 8, Ok(())), 12, "it was overwritten");
        assert_eq!(stored_of_a_hundred(2, 8, Ok(())), 100, "it is not this region's");
    }
}
