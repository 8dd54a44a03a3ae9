//! The slow disk of the second act, and the large state that is saved to it beside the pair.

use std::path::Path;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use fastrand::Rng;
use outlive::{OpenOptions, RegionSpec, Session};
use outlive_harness::DiskSpeed;
use outlive_layout::checksum::Checksum;

use crate::Failure;
use crate::bench::available_bytes;

/// The region for the large state.
const REGION: &str = "demo-state";
/// Space in the region in addition to two snapshots of the state.
const JOURNAL_BYTES: u64 = 16 << 20;
/// A smaller state would be no load for any disk.
const LEAST_STATE_BYTES: u64 = 1 << 20;
/// The state takes at most a quarter of the free disk space, where it is stored twice, and of the
/// free memory.
const SHARE: u64 = 4;
/// Size of the random pieces that make up the state. Each piece also contains its number.
const PIECE_BYTES: usize = 1 << 20;

/// Speed of the slow disk, its duration, and the size of the state to save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowDiskOptions {
    /// Duration of each flush.
    pub flush: Duration,
    /// How long the disk is slow.
    pub lasts: Duration,
    /// Size of the state.
    pub state_bytes: u64,
}

impl SlowDiskOptions {
    /// Reduces the state to what fits. `None` if not even the smallest state fits.
    pub(super) fn fitted(self, free_disk_bytes: u64, free_memory_bytes: u64) -> Option<Self> {
        let room = free_disk_bytes.min(free_memory_bytes) / SHARE;
        let state_bytes = self.state_bytes.min(room);
        (state_bytes >= LEAST_STATE_BYTES).then_some(Self { state_bytes, ..self })
    }

    /// As [`fitted`](Self::fitted), for the disk that holds `folder` and this host's memory.
    pub(super) fn fitted_to_host(self, folder: &Path) -> Option<Self> {
        let disk = rustix::fs::statvfs(folder);
        let free_disk_bytes = disk.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        self.fitted(free_disk_bytes, available_bytes().unwrap_or(u64::MAX))
    }

    /// Size of the region for the state.
    pub(super) fn region_bytes(self) -> u64 {
        2 * self.state_bytes + JOURNAL_BYTES
    }
}

/// Makes each flush of the disk take this long from now on; zero means its real speed.
pub(super) fn slow_down(disk: &DiskSpeed, flush: Duration) -> Result<(), Failure> {
    disk.set(&format!("flush={}ms", flush.as_millis()))
        .map_err(|error| Failure::file("write", disk.file(), &error))
}

/// Result of saving the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Saved {
    pub(crate) bytes: u64,
    /// Time from the call until the state was committed and verified.
    pub(crate) took: Duration,
    /// Whether the state that was read back equals the saved one.
    pub(crate) is_intact: bool,
}

/// A save in progress on a thread of its own.
pub(super) struct Saving(JoinHandle<Result<Saved, Failure>>);

impl Saving {
    pub(super) fn start(session: Session, options: SlowDiskOptions, seed: u64) -> Result<Self, Failure> {
        Builder::new()
            .name("demo-save".into())
            .spawn(move || save(&session, options, seed))
            .map(Self)
            .map_err(|error| Failure::new(format!("cannot start a thread: {error}")))
    }

    pub(super) fn is_finished(&self) -> bool {
        self.0.is_finished()
    }

    /// Waits for the result.
    pub(super) fn finish(self) -> Result<Saved, Failure> {
        let panicked = |_| Failure::new("the thread that saves panicked");
        self.0.join().map_err(panicked)?
    }
}

fn save(session: &Session, options: SlowDiskOptions, seed: u64) -> Result<Saved, Failure> {
    let spec = RegionSpec::checkpoint(options.region_bytes()).max_snapshot(options.state_bytes);
    session.create(REGION, &spec)?;
    let primary = session.primary(REGION, &OpenOptions::default())?;
    let state = state(options.state_bytes, seed);
    let checksum = Checksum::unseeded().with(&state).value();
    let began = Instant::now();
    let receipt = primary.save(state)?.wait()?;
    let took = began.elapsed();
    primary.close()?;
    let found = session.backup(REGION)?.read_all()?.snapshot;
    let is_intact = found.is_some_and(|found| {
        found.bytes.len() as u64 == receipt.bytes
            && Checksum::unseeded().with(&found.bytes).value() == checksum
    });
    Ok(Saved {
        bytes: receipt.bytes,
        took,
        is_intact,
    })
}

/// Makes the state from pieces that all differ, so that a swapped piece is detected.
fn state(bytes: u64, seed: u64) -> Vec<u8> {
    let mut piece = vec![0; PIECE_BYTES];
    Rng::with_seed(seed).fill(&mut piece);
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    let mut state = Vec::with_capacity(bytes);
    for number in 0_u64.. {
        let left = bytes - state.len();
        if left == 0 {
            break;
        }
        let from = state.len();
        state.extend_from_slice(&piece[..left.min(PIECE_BYTES)]);
        if left >= 8 {
            state[from..from + 8].copy_from_slice(&number.to_le_bytes());
        }
    }
    state
}

#[cfg(test)]
mod tests {
    use super::*;

    const ASKED: SlowDiskOptions = SlowDiskOptions {
        flush: Duration::from_millis(400),
        lasts: Duration::from_secs(1),
        state_bytes: 2 << 30,
    };

    #[test]
    fn the_state_leaves_room_on_disk_and_in_memory() {
        let state_bytes = |disk, memory| ASKED.fitted(disk, memory).map(|fitted| fitted.state_bytes);
        assert_eq!(state_bytes(100 << 30, 100 << 30), Some(2 << 30));
        assert_eq!(state_bytes(4 << 30, 100 << 30), Some(1 << 30));
        assert_eq!(state_bytes(100 << 30, 1 << 30), Some(256 << 20));
        assert_eq!(state_bytes(3 << 20, 100 << 30), None);
    }

    #[test]
    fn a_state_has_its_length_and_no_piece_twice() {
        let bytes = 2 * PIECE_BYTES + 3;
        let state = state(bytes as u64, 7);
        assert_eq!(state.len(), bytes);
        assert_ne!(state[..PIECE_BYTES], state[PIECE_BYTES..2 * PIECE_BYTES]);
    }
}
