//! Remembers the site's format level, so that no commit and no takeover has to ask a manager.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use outlive::{Result, Session};

/// The level from which a region grows beside a fold, and changes may have a larger size.
const GROWS_IN_PLACE: u32 = 3;

/// The level that a manager has last named. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct FormatLevel(Arc<AtomicU32>);

impl FormatLevel {
    pub(crate) fn grows_in_place(&self) -> bool {
        self.0.load(Relaxed) >= GROWS_IN_PLACE
    }

    /// Asks the manager, unless a higher level would change nothing.
    pub(crate) fn refresh(&self, session: &Session) -> Result<()> {
        if !self.grows_in_place() {
            self.0.fetch_max(session.format_level()?, Relaxed);
        }
        Ok(())
    }
}
