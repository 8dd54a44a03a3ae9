//! The options of an [`Owned`](super::Owned) directory.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use outlive::Session;

use crate::error::RunError;
use crate::filler::Filler;
use crate::instructions::Instructions;
use crate::marker::{refuse_kept, refuse_partial};
use crate::surroundings::{Chooser, Surroundings};

/// Threads that serve a file system by default. A thread is busy while a program waits for a
/// commit, so there are more than processors.
const THREADS: usize = 12;

/// How the owner's side behaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnerOptions {
    /// `unlink` and `rename` return before they are committed. This is faster for who unpacks
    /// archives, but a program that commits by a name (SQLite's `delete` mode) can then lose a
    /// transaction.
    pub names_async: bool,
    /// The kernel gathers writes. This is faster for many small writes without `fsync`, but they
    /// no longer reach the region in the order in which they were made.
    pub writeback_cache: bool,
    /// Threads that serve the file system.
    pub threads: usize,
    /// Set the directory's files aside where they would be refused, and use the region's.
    pub replace: bool,
}

impl Default for OwnerOptions {
    fn default() -> Self {
        Self {
            names_async: false,
            writeback_cache: false,
            threads: THREADS,
            replace: false,
        }
    }
}

/// What a supervisor asks for beyond these options.
#[derive(Clone, Default)]
pub struct Keeping {
    /// The region gets the directory's files, whatever it holds.
    pub adopt: bool,
    /// The supervisor has had the directory equal to the region, so no person waits for a refusal.
    pub has_joined: bool,
    /// Grow the region, up to this size.
    pub growth: Option<(Session, u64)>,
    /// The name of the program.
    pub program: String,
    /// The supervisor's options are those of a service.
    pub is_service: bool,
    /// Decides where and under which host name the program starts.
    pub launch: Option<Arc<dyn Chooser>>,
    /// Options that all hosts need alike, by their names.
    pub settings: BTreeMap<String, String>,
    /// For how long the program goes on without word from the unit. Zero: nobody asks for that.
    pub lease: Duration,
    /// This host, if its program may start before an empty region has a large directory.
    pub filler: Option<Filler>,
    /// Commits may be lost with the unit's power.
    pub is_placed: bool,
    /// What the supervisor's other threads say.
    pub instructions: Arc<Instructions>,
}

impl Keeping {
    /// Refuses a directory that must not fill a region.
    pub fn refuse_source(&self, dir: &Path) -> Result<(), RunError> {
        refuse_partial(dir)?;
        if self.adopt { Ok(()) } else { refuse_kept(dir) }
    }

    /// The surroundings that the program gets on this host.
    pub(crate) fn choose(&self, remembered: Option<Surroundings>) -> Result<Surroundings, RunError> {
        match &self.launch {
            Some(launch) => launch.choose(remembered),
            None => Ok(remembered.unwrap_or_default()),
        }
    }
}
