//! Ends the work on a directory.
//!
//! The stamps end with the replica, and afterwards only the time of a change tells whose it is. So
//! the marker gets the present time, and a sweep then sets aside what others wrote before it.

use std::io;

use super::Replica;
use super::sweep::Sweep;
use crate::marker::dividing_us;

/// Most sweeps at the end. One that sets something aside is a change, and needs another one.
const LAST_SWEEPS: usize = 4;

impl Replica {
    /// Ends the work on the directory in good order.
    pub(crate) fn leave(&self) {
        self.settle_and_hand_back(true);
    }

    /// Ends the work on the directory after a failure, unless it has ended already.
    pub(crate) fn abandon(&self) {
        if self.marker.get().is_some_and(|marker| marker.has_covered()) {
            self.settle_and_hand_back(false);
        }
    }

    /// Ends the work after a change that has failed, as on a full disk. Settling would take its
    /// half-written file for another process's.
    pub(crate) fn abandon_in_change(&self) {
        if self.damage().is_some() {
            return self.abandon();
        }
        self.hand_back(false, || {
            self.sweep_some(&mut Sweep::default(), usize::MAX).map(drop)
        });
    }

    /// Settling is a change, and would otherwise cost a second sweep.
    fn settle_and_hand_back(&self, is_clean: bool) {
        if self.marker.get().is_some()
            && let Err(error) = self.settle()
        {
            tracing::warn!(%error, "not every file has got its times");
        }
        self.hand_back(is_clean, || self.sweep_all());
    }

    /// `sweep` sets aside all that other processes have written.
    pub(super) fn hand_back(&self, is_clean: bool, sweep: impl Fn() -> io::Result<()>) {
        let Some(marker) = self.marker.get() else { return };
        for _ in 0..LAST_SWEEPS {
            let before = dividing_us(marker.has_whole_seconds());
            let swept = marker.leave(before, is_clean).and_then(|()| sweep());
            let has_changed = marker.has_covered();
            // The sweep's own changes must not vouch for what others wrote behind it.
            if let Err(error) = swept.and(marker.leave(before, is_clean)) {
                self.fail_check();
                tracing::warn!(%error, "not every file was checked");
            }
            if !has_changed {
                return;
            }
        }
    }
}
