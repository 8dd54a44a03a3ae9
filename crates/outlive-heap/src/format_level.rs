//! Remembers the site's format level, so that no commit and no takeover has to ask a manager.

use outlive::{Result, Session};

/// The level from which a set of changes may raise the size.
const GROWS_IN_PLACE: u32 = 3;

/// The level that a manager has last named.
#[derive(Clone, Copy, Default)]
pub(crate) struct FormatLevel(u32);

impl FormatLevel {
    pub(crate) fn grows_in_place(self) -> bool {
        self.0 >= GROWS_IN_PLACE
    }

    /// Asks the manager, unless a higher level would change nothing.
    pub(crate) fn refresh(&mut self, session: &Session) -> Result<()> {
        if !self.grows_in_place() {
            self.0 = session.format_level()?;
        }
        Ok(())
    }
}
