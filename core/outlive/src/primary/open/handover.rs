//! What a service needs so that a change of the owner takes no time that grows with its state.

use std::sync::Arc;

use crate::backup::Bookmark;
use crate::primary::bounds::{SHARED_STEPS_IN_FLIGHT, SNAPSHOT_STEPS_IN_FLIGHT};
use crate::primary::engine::Engine;
use crate::primary::{Primary, Saving};

impl Primary {
    /// Gives up the save in progress, unless it is being sealed, so that [`close`](Self::close)
    /// does not wait for it. The previous snapshot and its updates stay.
    #[doc(hidden)]
    pub fn withdraw_save(&self, reason: &str) {
        self.shared.lock().withdraw_current_snapshot(reason);
        self.shared.announce();
    }

    /// The position from which this process can [follow](crate::Backup::resume_at) the next owner,
    /// also after this one has ended. `None` while an update is not committed.
    #[doc(hidden)]
    pub fn bookmark(&self) -> Option<Bookmark> {
        let cursor = self.shared.lock().writer.cursor()?;
        Some(Bookmark {
            region: self.region(),
            cursor,
            lineage: self.lineage(),
            level: self.level(),
            incarnation: self.incarnation(),
        })
    }

    /// The verification of the predecessor's snapshot, if the next save would begin by waiting for
    /// it. Any thread can run it while sets are appended. It also returns if the primary ends.
    #[doc(hidden)]
    pub fn pending_verification(&self) -> Option<impl FnOnce() + Send + use<>> {
        let is_pending = |engine: &Engine| engine.ended.is_none() && engine.must_verify_before_save();
        let shared = Arc::clone(&self.shared);
        let verify = move || {
            let has_next_step = |engine: &mut Engine| match is_pending(engine) {
                true => (engine.is_running() && engine.can_verify_inherited()).then_some(true),
                false => Some(false),
            };
            while shared.wait_until(None, has_next_step) == Some(true) {
                let mut engine = shared.lock();
                let chunks = match engine.appends_go_on() {
                    true => SHARED_STEPS_IN_FLIGHT,
                    false => SNAPSHOT_STEPS_IN_FLIGHT,
                };
                engine.verify_inherited(chunks);
            }
        };
        is_pending(&self.shared.lock()).then_some(verify)
    }
}

impl Saving {
    /// False once the save was withdrawn or has failed, or its primary has ended.
    #[doc(hidden)]
    pub fn is_under_way(&self) -> bool {
        self.shared.lock().stream(self.number).is_some()
    }
}
