//! Format levels, and the builds that support them.
//!
//! A site has one format level, which only rises. A build writes no format of a higher level than
//! the site's, so every host can go back to the previous release until an administrator finishes
//! the upgrade. Decisions compare levels, and never version numbers.
//!
//! | level | release | adds |
//! |---|---|---|
//! | 4 | 0.4.0 | |
//! | 5 | 0.5.0 | superblock 5, exact values of typed states in Python, a Trainer's compressed log |
//!
//! A manager raises a medium of a lower level to [`OLDEST`] when it attaches to its unit.
//!
//! A released level never changes. A new format gets the next one, and its writer first asks for
//! the site's level: `Membership::format_level` in the manager, `Session::format_level` in a
//! client. Below that level it writes the earlier format, or fails with [`require`].

use std::sync::OnceLock;

use crate::ControlError;
use crate::v1::{Build, ErrorCode};

/// The level of the previous release, which is the lowest that this build writes.
pub const OLDEST: u32 = 4;
/// The highest level that this build supports.
pub const NEWEST: u32 = 5;

static VERSION: OnceLock<&str> = OnceLock::new();

/// Checks that a site at `level` allows a feature.
///
/// # Errors
/// `INVALID`, with the command that raises the level.
pub fn require(level: u32, needed: u32, feature: &str) -> Result<(), ControlError> {
    if level >= needed {
        return Ok(());
    }
    let message = format!(
        "{feature} needs format level {needed}, and the site is at level {level}: upgrade all hosts, \
         and then run `outlive upgrade finish`"
    );
    Err(ControlError::new(ErrorCode::Invalid, message))
}

/// Refuses a peer whose level is below [`OLDEST`]. Nothing else allows for such a peer.
///
/// # Errors
/// `INVALID`, with the step to take.
pub fn refuse_older(level: u32, peer: &str) -> Result<(), ControlError> {
    if level >= OLDEST {
        return Ok(());
    }
    let message = format!(
        "{peer} keeps to a release before 0.4.0: upgrade the whole site to 0.4.0 first, and finish that upgrade"
    );
    Err(ControlError::new(ErrorCode::Invalid, message))
}

/// Sets the version that this process reports. The command adds its commit here, because a commit
/// compiled into this crate would rebuild all others. Only the first call has an effect.
pub fn set_version(version: &'static str) {
    VERSION.get_or_init(|| version);
}

impl Build {
    /// The build of this process.
    #[must_use]
    pub fn current() -> Self {
        let version = VERSION.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"));
        Self {
            version: version.to_owned(),
            format_level: NEWEST,
        }
    }

    /// Checks that `process`, which runs this build, can work in a site at `level`.
    ///
    /// # Errors
    /// `INVALID`.
    pub fn check_supports(&self, level: u32, process: &str) -> Result<(), ControlError> {
        refuse_older(self.format_level, process)?;
        if self.format_level >= level {
            return Ok(());
        }
        let message = format!(
            "the site was written by a newer release (format level {level}), and {process} runs {} \
             (level {}): upgrade it",
            self.version.escape_debug(),
            self.format_level
        );
        Err(ControlError::new(ErrorCode::Invalid, message))
    }
}
