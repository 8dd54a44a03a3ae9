//! The warning of changed pages that the kernel could not write back.
//!
//! The program is killed for that, and may start again on another host. So the warning goes from
//! owner to owner in the [history](super::history), until an operator who could see it has the
//! program stopped.

use std::io;
use std::sync::Mutex;

use super::locks::lock;

/// Longest path in the warning. The history has little room.
const PATH_BYTES: usize = 200;

/// The warning of changed pages that the kernel could not write back.
pub struct LostPages {
    warning: Mutex<Option<String>>,
    /// What the history says. Locked while that changes, which may wait for the unit.
    recorded: Mutex<Option<String>>,
}

impl LostPages {
    pub(crate) fn new(recorded: Option<String>) -> Self {
        Self {
            warning: Mutex::new(recorded.clone()),
            recorded: Mutex::new(recorded),
        }
    }

    /// Begins the warning, unless there is one.
    pub fn note(&self, path: &[u8], error: &io::Error) {
        lock(&self.warning).get_or_insert_with(|| {
            format!(
                "cached changes of {:?} could not be stored, so the program was killed ({error}): make room, \
                 and end this warning with a switchover or restart",
                String::from_utf8_lossy(&path[path.len().saturating_sub(PATH_BYTES)..])
            )
        });
    }

    /// The warning, while it holds.
    pub fn warning(&self) -> Option<String> {
        lock(&self.warning).clone()
    }

    /// Ends the warning. A later loss begins another one.
    pub fn acknowledge(&self) {
        lock(&self.warning).take();
    }

    /// Calls `write` if the history does not say what holds now.
    pub(crate) fn record(&self, write: impl FnOnce(Option<String>) -> io::Result<()>) -> io::Result<()> {
        let mut recorded = lock(&self.recorded);
        let warning = self.warning();
        if *recorded != warning {
            write(warning.clone())?;
            *recorded = warning;
        }
        Ok(())
    }
}
