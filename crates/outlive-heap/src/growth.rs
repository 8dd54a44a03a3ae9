//! Grows a heap when an allocation does not fit.
//!
//! The region grows first, and then the mappings. The next commit has the new size.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use outlive::writing::{Extender, Obstacle, Offer};

use crate::extension::Extension;
use crate::format::{GRAIN_BYTES, HEADER_BYTES, MAX_HEAP_BYTES};
use crate::image::Image;
use crate::member::Board;
use crate::memory::View;
use crate::owner::Owner;
use crate::recorder::{Recorder, lock};
use crate::rescue::Rescue;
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
    pub(crate) extension: Extension,
}

impl Grower {
    pub(crate) fn new(options: &Options, size: usize, grows_by_default: bool) -> Self {
        let limit = options.max_size.or(grows_by_default.then_some(MAX_HEAP_BYTES));
        Self {
            options: options.clone(),
            limit: limit
                .unwrap_or(0)
                .min(MAX_HEAP_BYTES)
                .next_multiple_of(GRAIN_BYTES),
            failure: None,
            extension: Extension::new(size, options.size),
        }
    }

    /// Gives the heap all the room that its region then has. The error tells a person what to do.
    pub(crate) fn grow(
        &mut self,
        view: &mut View,
        recorder: &mut Recorder,
        outlasts_outages: bool,
        shortage: &Shortage,
    ) -> Result<(), String> {
        let least = self.least_size(view, shortage)?;
        if let Some((at, failed, why)) = &self.failure
            && at.elapsed() < REST
            && least >= *failed
        {
            return Err(why.clone());
        }
        // A smaller plan would give the rest of the prepared space to the journal.
        let planned = least.max(self.extension.finish().unwrap_or(0));
        let longest_step = self.extension.longest_step(view.shape.size);
        while let Some(plan) = Plan::new(recorder, planned, longest_step)
            && let Err(obstacle) = plan.carry_out(recorder)
        {
            let is_outage = matches!(obstacle, Obstacle::Failed(outlive::Error::Unreachable { .. }));
            if !(is_outage && outlasts_outages && recorder.primary.ended().is_none()) {
                self.failure = Some((Instant::now(), least, obstacle.to_string()));
                return Err(obstacle.to_string());
            }
            std::thread::sleep(REST);
        }
        let room = usize::try_from(recorder.primary.max_snapshot()).unwrap_or(usize::MAX);
        let size = self.limit.min((room - HEADER_BYTES) / GRAIN_BYTES * GRAIN_BYTES);
        view.extend(&mut recorder.image(), size, &self.options)
            .map_err(|error| error.to_string())?;
        self.extension.is_in_use = true;
        tracing::info!(heap = recorder.rescue.name, size, "the heap has grown");
        Ok(())
    }

    /// Prepares the next growth if it is near, after an allocation has raised the top by `rise`.
    pub(crate) fn prepare(&mut self, view: &View, rise: usize, owner: &Mutex<Owner>) {
        if let Some(size) = self.extension.due(view, rise, self.limit) {
            self.extension.begin(&lock(owner).recorder, view, size);
        }
    }

    /// Grows a rank's heap. Its group finds room at the next commit.
    pub(crate) fn double(
        &self,
        view: &mut View,
        image: &mut Image,
        shortage: &Shortage,
    ) -> Result<(), String> {
        let size = self
            .least_size(view, shortage)?
            .max(self.limit.min(2 * view.shape.size));
        view.extend(image, size, &self.options)
            .map_err(|error| error.to_string())
    }

    /// The size that the heap needs, if the options allow it.
    fn least_size(&self, view: &View, shortage: &Shortage) -> Result<usize, String> {
        if shortage.least_size > self.limit {
            return Err("open it with a larger max_size".to_owned());
        }
        if self.options.max_size.is_none() && shortage.wanted > LARGEST_BLOCK_HEAPS * view.shape.size {
            return Err(
                "one block that is far larger than the heap needs a larger size, or a max_size".to_owned(),
            );
        }
        Ok(shortage.least_size.next_multiple_of(GRAIN_BYTES))
    }

    /// Posts the heap's size, and whether it may grow further.
    pub(crate) fn post(&self, board: &Board, size: usize) {
        board.post_size(size);
        let mut notes = board.notes();
        (notes.may_grow, notes.has_room) = (size < self.limit, true);
    }
}

/// A growth of the region.
pub(crate) struct Plan {
    heap_bytes: usize,
    longest_step: u64,
    extender: Extender,
    rescue: Rescue,
}

impl Plan {
    /// `None` if the region has room for a heap of this size.
    pub(crate) fn new(
        Recorder { primary, rescue, .. }: &Recorder,
        heap_bytes: usize,
        longest_step: usize,
    ) -> Option<Self> {
        (!region::has_room(primary, heap_bytes)).then(|| Self {
            heap_bytes,
            longest_step: longest_step as u64,
            extender: primary.extender(),
            rescue: rescue.clone(),
        })
    }

    fn carry_out(&self, recorder: &mut Recorder) -> Result<(), Obstacle> {
        // This waits for an absent unit, which would seem to have no room.
        recorder.primary.confirm()?.wait()?;
        let (_, expands) = self.check_room()?;
        if !expands {
            recorder.end_fold();
        }
        let found = self.rescue.session.describe(&self.rescue.name)?;
        Ok(region::make_room_by(
            &recorder.primary,
            &found,
            self.heap_bytes,
            self.longest_step,
        )?)
    }

    /// Has the units prepare the space of an expansion. Returns false if the region allows none.
    pub(crate) fn prepare(&self) -> Result<bool, Obstacle> {
        let (size, expands) = self.check_room()?;
        if expands {
            self.extender.extend(size)?;
        }
        Ok(expands)
    }

    /// Returns the region's next size and whether it expands, if its units have room for that.
    pub(crate) fn check_room(&self) -> Result<(u64, bool), Obstacle> {
        let Offer { ceiling, expands, .. } = self.extender.offer(u64::MAX)?;
        let size = region::room_for(&self.extender, self.heap_bytes, self.longest_step, expands).size;
        match size > ceiling.size {
            true => Err(ceiling.obstacle),
            false => Ok((size, expands)),
        }
    }
}
