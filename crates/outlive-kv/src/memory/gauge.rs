//! How much more memory this process can take.
//!
//! A measurement reads several files, so its result serves as an allowance. Requests draw their
//! estimates from it, and only one that finds too little measures again. A generous estimate
//! therefore costs a measurement, and refuses nothing that fits.
//!
//! A part of each limit is a *reserve*. Requests that add data leave it alone. Replies, scripts and
//! the rest of a small request may use it down to a *floor*, which stays for the buffers.

use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::limits::{self, Limit, Usage};

/// The reserve is one part in this many of a limit, and the floor one in this many of the reserve.
const RESERVE_SHARE: u64 = 8;
const FLOOR_SHARE: u64 = 4;
/// Enough for the copies of several requests of the greatest size.
const MAX_RESERVE_BYTES: u64 = 256 << 20;
/// A measurement that has found too little stays valid for this long, so that refusals are cheap.
const VALID_FOR: Duration = Duration::from_millis(100);

/// The bytes above the floor that requests may draw without a measurement.
static ALLOWANCE: AtomicI64 = AtomicI64::new(0);
/// Copies from [`LAST`], which need no lock.
static RESERVE: AtomicI64 = AtomicI64::new(0);
static ANONYMOUS: AtomicI64 = AtomicI64::new(0);
static LAST: Mutex<Option<(Instant, Reading)>> = Mutex::new(None);

/// The size of the keys and values, as their collections count it.
#[derive(Clone, Copy, Default)]
pub(crate) struct Data {
    pub bytes: u64,
    pub peak_bytes: u64,
}

/// What a request wants to leave unused, beside the floor.
#[derive(Clone, Copy)]
pub(super) enum Leave {
    /// What this data would take in addition once it is loaded from a snapshot: copies and gaps
    /// share their memory only until then.
    Unshared(Data),
    /// That, and the reserve.
    Reserve(Data),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Reading {
    /// The limit that leaves the least room for data.
    pub limit: Limit,
    /// The bytes above the floor. They are negative below it.
    spare_bytes: i64,
    /// The part of them that is reserve.
    reserve_bytes: i64,
    anonymous_bytes: i64,
}

impl Reading {
    fn of(usage: &Usage) -> Self {
        let above = |limit: &Limit, share: u64| {
            let reserve = MAX_RESERVE_BYTES.min(limit.bytes / RESERVE_SHARE);
            signed(limit.free_bytes) - signed(reserve / share)
        };
        let tightest = |share| {
            let limits = usage.limits.iter();
            limits
                .min_by_key(|limit| above(limit, share))
                .expect("the host is a limit")
        };
        let (limit, spare_bytes) = (*tightest(1), above(tightest(FLOOR_SHARE), FLOOR_SHARE));
        Self {
            limit,
            spare_bytes,
            reserve_bytes: spare_bytes - above(&limit, 1),
            anonymous_bytes: signed(usage.anonymous_bytes),
        }
    }

    /// How much this data can still grow.
    pub(crate) fn room_for(&self, data: Data) -> u64 {
        u64::try_from(self.room(Leave::Reserve(data))).unwrap_or(0)
    }

    fn room(&self, leave: Leave) -> i64 {
        self.spare_bytes - leave.bytes(self.reserve_bytes, self.anonymous_bytes)
    }
}

impl Leave {
    #[inline]
    fn bytes(self, reserve_bytes: i64, anonymous_bytes: i64) -> i64 {
        let unshared = |data: Data| (signed(data.bytes) - anonymous_bytes).max(0);
        match self {
            Self::Unshared(data) => unshared(data),
            // The system does not see the gaps that deletions leave, but new data can fill them.
            // If it does not, it takes no more than two thirds of the reserve.
            Self::Reserve(data) => {
                let gaps = signed(data.peak_bytes.saturating_sub(data.bytes));
                unshared(data) + (reserve_bytes - gaps).max(reserve_bytes / 3)
            }
        }
    }
}

/// The bytes that are available, but at most `wanted`.
#[inline]
pub(super) fn available(wanted: usize, leave: Leave) -> usize {
    #[cfg(test)]
    if let Some(bytes) = PRETENDED.get() {
        return wanted.min(bytes);
    }
    let left = leave.bytes(RESERVE.load(Relaxed), ANONYMOUS.load(Relaxed));
    match ALLOWANCE.load(Relaxed) - left >= signed(wanted as u64) {
        true => wanted,
        false => measured(wanted, leave),
    }
}

#[cold]
fn measured(wanted: usize, leave: Leave) -> usize {
    let room = |reading: &Reading| usize::try_from(reading.room(leave)).unwrap_or(0).min(wanted);
    let valid = last().filter(|(at, _)| at.elapsed() < VALID_FOR);
    if let Some((_, reading)) = valid.filter(|(_, reading)| room(reading) < wanted) {
        return room(&reading);
    }
    let reading = measure();
    ALLOWANCE.store(reading.spare_bytes, Relaxed);
    room(&reading)
}

/// Counts an estimate twice, so that one that is too low is corrected in time.
#[inline]
pub(super) fn draw(bytes: usize) {
    ALLOWANCE.fetch_sub(2 * signed(bytes as u64), Relaxed);
}

/// Makes the next request measure, because memory was taken without a draw.
pub(crate) fn forget_allowance() {
    ALLOWANCE.store(0, Relaxed);
}

/// Measures now. That never raises the allowance: a request may have drawn what it has not yet
/// allocated.
pub(crate) fn measure() -> Reading {
    let reading = Reading::of(&limits::read(Path::new("/")));
    ALLOWANCE.fetch_min(reading.spare_bytes, Relaxed);
    RESERVE.store(reading.reserve_bytes, Relaxed);
    ANONYMOUS.store(reading.anonymous_bytes, Relaxed);
    *last() = Some((Instant::now(), reading));
    reading
}

/// The warning for an operator, if the last measurement has left no room for more data.
pub(crate) fn shortage(data: Data) -> Option<String> {
    let (_, reading) = (*last())?;
    (reading.room_for(data) < super::LARGE_BYTES as u64).then(|| {
        format!(
            "it has nearly used up {} of {} MiB, so as primary it refuses writes that add data: delete \
             something, or give both members more memory",
            reading.limit.name,
            reading.limit.bytes >> 20
        )
    })
}

/// Ignores lock poisoning: any reading is valid.
fn last() -> MutexGuard<'static, Option<(Instant, Reading)>> {
    LAST.lock().unwrap_or_else(PoisonError::into_inner)
}

/// No sum of a few such numbers overflows.
#[inline]
fn signed(bytes: u64) -> i64 {
    bytes.min(1 << 60).cast_signed()
}

#[cfg(test)]
thread_local! {
    /// The bytes that every question of this thread finds available.
    pub(crate) static PRETENDED: std::cell::Cell<Option<usize>> = const { std::cell::Cell::new(None) };
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn reading(limits: &[(u64, u64)], anonymous_mib: u64) -> Reading {
        let limit = |&(mib, free_mib): &(u64, u64)| Limit {
            name: "",
            bytes: mib * MIB,
            free_bytes: free_mib * MIB,
        };
        Reading::of(&Usage {
            limits: limits.iter().map(limit).collect(),
            anonymous_bytes: anonymous_mib * MIB,
        })
    }

    fn room_mib(reading: Reading, mib: u64, peak_mib: u64) -> u64 {
        let (bytes, peak_bytes) = (mib * MIB, peak_mib * MIB);
        reading.room_for(Data { bytes, peak_bytes }) / MIB
    }

    #[test]
    fn every_limit_keeps_its_own_reserve_and_floor() {
        let both = reading(&[(64_000, 260), (256, 40)], 0);
        assert_eq!((both.limit.bytes / MIB, room_mib(both, 0, 0)), (64_000, 4));
        assert_eq!(both.room(Leave::Unshared(Data::default())), signed(32 * MIB));
    }

    #[test]
    fn gaps_of_deletions_make_room_and_shared_values_take_it() {
        let at_reserve = reading(&[(256, 32)], 200);
        assert_eq!(
            [200, 195, 20].map(|mib| room_mib(at_reserve, mib, 200)),
            [0, 5, 16]
        );
        assert_eq!(room_mib(reading(&[(256, 16)], 200), 20, 200), 0);
        let nearly_empty = reading(&[(256, 232)], 20);
        assert_eq!(
            [20, 120, 220].map(|mib| room_mib(nearly_empty, mib, mib)),
            [200, 100, 0]
        );
    }
}
