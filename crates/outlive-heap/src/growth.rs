//! Grows a heap when an allocation does not fit.
//!
//! The region grows first, and then the mappings. The next commit is a snapshot with the new size,
//! so standbys, backups and release 0.1.0 follow it as they follow an owner with a larger size.

use std::time::{Duration, Instant};

use outlive::{Obstacle, Primary};

use crate::format::{GRAIN_BYTES, HEADER_BYTES, MAX_HEAP_BYTES};
use crate::member::Board;
use crate::memory::View;
use crate::owner::Owner;
use crate::recorder::Recorder;
use crate::{Options, region};

/// After the region could not grow, allocations that need as much fail immediately for this long.
const REST: Duration = Duration::from_secs(1);
/// Without a `max_size`, one block may be so many times as large as the heap. A miscalculated
/// length must not fill a unit.
const LARGEST_BLOCK_HEAPS: usize = 4;

/// An allocation that does not fit.
pub(crate) struct Shortage {
    /// Bytes of the block.
    pub(crate) wanted: usize,
    /// The block fits into no smaller heap.
    pub(crate) least_size: usize,
}

/// See the module.
pub(crate) struct Grower {
    options: Options,
    /// The heap's largest size.
    limit: usize,
    /// When the region last failed to grow, for which size of the heap, and why.
    failure: Option<(Instant, usize, String)>,
}

impl Grower {
    pub(crate) fn new(options: &Options, grows_by_default: bool) -> Self {
        let limit = options.max_size.or(grows_by_default.then_some(MAX_HEAP_BYTES));
        Self {
            options: options.clone(),
            limit: limit
                .unwrap_or(0)
                .min(MAX_HEAP_BYTES)
                .next_multiple_of(GRAIN_BYTES),
            failure: None,
        }
    }

    /// Gives the heap all the room that its region then has. The error tells a person what to do.
    pub(crate) fn grow(
        &mut self,
        view: &mut View,
        owner: &mut Owner,
        shortage: &Shortage,
    ) -> Result<(), String> {
        if shortage.least_size > self.limit {
            return Err("open it with a larger max_size".to_owned());
        }
        if self.options.max_size.is_none() && shortage.wanted > LARGEST_BLOCK_HEAPS * view.shape.size {
            return Err(
                "one block that is far larger than the heap needs a larger size, or a max_size".to_owned(),
            );
        }
        let least = shortage.least_size.next_multiple_of(GRAIN_BYTES);
        if let Some((at, failed, why)) = &self.failure
            && at.elapsed() < REST
            && least >= *failed
        {
            return Err(why.clone());
        }
        let recorder = &mut owner.recorder;
        while let Err(obstacle) = grow_region(recorder, least) {
            let is_outage = matches!(obstacle, Obstacle::Failed(outlive::Error::Unreachable { .. }));
            if !(is_outage && owner.outlasts_outages && recorder.primary.ended().is_none()) {
                self.failure = Some((Instant::now(), least, obstacle.to_string()));
                return Err(obstacle.to_string());
            }
            std::thread::sleep(REST);
        }
        let room = usize::try_from(recorder.primary.max_snapshot()).unwrap_or(usize::MAX);
        let size = self.limit.min((room - HEADER_BYTES) / GRAIN_BYTES * GRAIN_BYTES);
        view.extend(&mut recorder.image(), size, &self.options)
            .map_err(|error| error.to_string())?;
        view.shape.size = size;
        tracing::info!(heap = recorder.rescue.name, size, "the heap has grown");
        Ok(())
    }

    /// Posts the heap's size, and what its next growth needs.
    pub(crate) fn post(&self, board: &Board, primary: &Primary, size: usize) {
        let next = (size < self.limit).then(|| region::room_for(primary, size + GRAIN_BYTES).size);
        board.notes().next_region_bytes = next;
        board.post_size(size);
    }
}

fn grow_region(recorder: &mut Recorder, heap_bytes: usize) -> Result<(), Obstacle> {
    let growth = region::room_for(&recorder.primary, heap_bytes);
    if growth == recorder.primary.room() {
        return Ok(());
    }
    recorder.end_fold();
    let Recorder { primary, rescue, .. } = &*recorder;
    // This waits for an absent unit, which would seem to have no room.
    primary.confirm()?.wait()?;
    let ceiling = rescue.session.ceiling(&rescue.name, u64::MAX)?;
    if growth.size > ceiling.size || matches!(ceiling.obstacle, Obstacle::Mirror) {
        return Err(ceiling.obstacle);
    }
    Ok(region::make_room(
        primary,
        &rescue.session.describe(&rescue.name)?,
        heap_bytes,
    )?)
}
