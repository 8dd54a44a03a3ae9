//! Refuses a medium that was meant to survive a power cut, and would not.
//!
//! Clients take the strongest level that a unit offers. On such a medium they would get *placed*
//! without having asked for it.

use outlive_media::{MediaSpec, file_system};

use crate::ServerError;

/// The environment variable with which a user accepts such a medium.
pub const VOLATILE_MEDIUM: &str = "OUTLIVE_VOLATILE_MEDIUM";

/// Checks the file system of a medium in a file, which need not exist yet.
///
/// # Errors
/// [`ServerError::VolatileMedium`].
pub fn check_file_system(media: &MediaSpec) -> Result<(), ServerError> {
    let MediaSpec::File { path, .. } = media else {
        return Ok(());
    };
    // Opening the medium reports a path that cannot be reached, or that is no file.
    if path.metadata().is_ok_and(|found| !found.is_file()) {
        return Ok(());
    }
    let traps = file_system(path).map(|found| found.traps).unwrap_or_default();
    match traps.iter().find(|trap| trap.loses_flushed()) {
        None => Ok(()),
        Some(trap) => Err(ServerError::VolatileMedium {
            path: path.clone(),
            why: format!("of its file system: {trap}"),
        }),
    }
}
