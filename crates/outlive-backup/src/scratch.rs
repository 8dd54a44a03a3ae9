//! Temporary files that may be as large as a state.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use crate::Error;

/// The folder for them: that of `TMPDIR`, or else `/var/tmp`, because `/tmp` is often in memory.
pub fn scratch_folder() -> PathBuf {
    const ON_DISK: &str = "/var/tmp";
    match std::env::var_os("TMPDIR").filter(|named| !named.is_empty()) {
        Some(named) => named.into(),
        None if rustix::fs::access(ON_DISK, rustix::fs::Access::WRITE_OK).is_ok() => ON_DISK.into(),
        None => "/tmp".into(),
    }
}

/// A file without a name in that folder. Its space is freed however the process ends.
///
/// # Errors
/// Those of the file system.
pub fn scratch_file() -> io::Result<File> {
    tempfile::tempfile_in(scratch_folder())
}

/// The failure of such a file, or of the region that a writer has named as the source.
pub(crate) fn failed(error: io::Error) -> Error {
    error.downcast().map_or_else(
        |error| {
            let advice = format!("{error}; name another folder for temporary files in TMPDIR");
            Error::file(&scratch_folder())(io::Error::new(error.kind(), advice))
        },
        Error::Region,
    )
}

/// Whether this is the [failure](failed) of such a file.
pub(crate) fn is_of_scratch(error: &Error) -> bool {
    matches!(error, Error::File { path, .. } if *path == scratch_folder())
}
