//! Format levels, and the builds that support them.
//!
//! A site has one format level, which only rises. A build writes no format of a higher level than
//! the site's, so every host can go back to the previous release until an administrator finishes
//! the upgrade. Decisions compare levels, and never version numbers.
//!
//! | level | release | adds |
//! |---|---|---|
//! | 1 | 0.1.0 | |
//! | 2 | 0.2.0 | the level itself and purposes: catalog versions 12 and 13, superblock version 2 |
//! | 3 | 0.3.0 | pair journal 4 and 5, superblock 3, catalog 14, control block 4, heap sets 2 |
//! | 4 | 0.4.0 | pair journal 6, superblock 4, catalog 15 |
//! | 5 | 0.5.0 | superblock 5, exact values of typed states in Python, a Trainer's compressed log |
//!
//! A released level never changes. A new format gets the next one, and its writer first asks for
//! the site's level: `Membership::format_level` in the manager, `Session::format_level` in a
//! client. Below that level it writes the earlier format, or fails with [`require`].

use std::sync::OnceLock;

use crate::ControlError;
use crate::v1::{Build, ErrorCode};

/// The level of a site that has recorded none.
pub const FIRST: u32 = 1;
/// The level from which regions have a declared purpose.
pub const PURPOSES: u32 = 2;
/// The level from which a region grows without all its mirrors. Owners and standbys of release
/// 0.1.0 would keep their short connections to a mirror that is grown later.
pub const SHORT_MIRRORS: u32 = 2;
/// The level from which the catalogs record the zones of units, and the moves of members.
pub const ZONES: u32 = 3;
/// The level from which a medium that grows by itself gives its free space back.
pub const SPARSE_MEDIA: u32 = 3;
/// The level from which regions are expanded, which gives their control blocks an extent map.
pub const EXTENT_MAPS: u32 = 3;
/// The level from which the catalogs list the mirrored regions that were deleted.
pub const DELETIONS: u32 = 4;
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

    /// The build of a process that reports none.
    #[must_use]
    pub fn unreported() -> Self {
        Self {
            version: "0.1.0".to_owned(),
            format_level: FIRST,
        }
    }

    /// Checks that `process`, which runs this build, can work in a site at `level`.
    ///
    /// # Errors
    /// `INVALID`.
    pub fn check_supports(&self, level: u32, process: &str) -> Result<(), ControlError> {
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
