//! Remembers that files of other processes may be left in the directory, as when a full disk has
//! no room to set them aside.
//!
//! The marker's time would make them this host's own, and the next start would overwrite them. So
//! until a sweep succeeds, the marker also says when the last successful one began.

use std::io;

use rustix::fs::Stat;

use super::Replica;
use crate::files::changed;
use crate::locks::lock;
use crate::marker::file_clock_us;

/// The beginning of a sweep.
#[derive(Clone, Copy, Default)]
pub(super) struct Checked {
    /// Every change from then on has a later time.
    pub(super) at_us: u64,
    /// The failures before it.
    failures: u64,
}

impl Checked {
    /// A replica sets aside what is older before it claims the directory.
    pub(super) fn at_opening() -> Self {
        Self {
            at_us: file_clock_us().saturating_sub(1),
            failures: 0,
        }
    }
}

impl Replica {
    pub(super) fn begin_check(&self) -> Checked {
        Checked {
            failures: lock(&self.checked).failures,
            ..Checked::at_opening()
        }
    }

    /// Whether anything about a file has changed since the last successful sweep began.
    pub(super) fn is_unchecked(&self, found: &Stat) -> bool {
        changed(found).may_be_after(lock(&self.checked).at_us)
    }

    /// Notes that a file could not be checked, or not be set aside.
    pub(super) fn fail_check(&self) {
        let mut checked = lock(&self.checked);
        checked.failures += 1;
        if let Err(error) = self.mark(|state| state.checked_us = Some(checked.at_us)) {
            tracing::warn!(%error, "the next start may overwrite files of other processes");
        }
    }

    /// Notes that a sweep has come to every file. Damage may hide some from it.
    pub(super) fn end_check(&self, began: Checked) -> io::Result<()> {
        let mut checked = lock(&self.checked);
        if checked.failures != began.failures || self.damage().is_some() {
            return Ok(());
        }
        *checked = began;
        self.mark(|state| {
            state.checked_us = None;
            // An idle host writes nothing: what is later than its last change is not its own.
            if state.swept_us < state.until_us {
                state.swept_us = state.swept_us.max(began.at_us);
            }
        })?;
        if let Some(marker) = self.marker.get() {
            marker.note_idle_sweep(began.at_us);
        }
        self.drop_swept_stamps(began.at_us);
        Ok(())
    }
}
