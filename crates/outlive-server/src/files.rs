//! The folders of servers and commands, and checks whether files can be written there.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use outlive_identity::durable;
pub use outlive_identity::durable::folder_of;

/// Checks early whether a file can be written later. Creates its folder.
///
/// # Errors
/// The system's error.
pub fn try_writing(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Err(io::Error::new(ErrorKind::IsADirectory, "it is a folder"));
    }
    let folder = folder_of(path);
    durable::create_folder(folder, 0o777)?;
    // The file is replaced atomically by one that is written beside it. So the folder must be
    // writable; the file's own mode does not matter.
    let (probe, _) = probe(folder)?;
    std::fs::remove_file(probe)
}

/// Whether a few small files fit into a folder. Returns false only if a write fails for lack of
/// space.
#[must_use]
pub fn has_room(folder: &Path) -> bool {
    const FEW_FILES_BYTES: usize = 64 << 10;
    let written = probe(folder).and_then(|(probe, mut file)| {
        let written = file.write_all(&[0; FEW_FILES_BYTES]);
        std::fs::remove_file(probe).and(written)
    });
    !written.is_err_and(|error| is_full(&error))
}

/// Creates a temporary file to test a folder.
fn probe(folder: &Path) -> io::Result<(PathBuf, File)> {
    let path = folder.join(format!(".outlive.{}", std::process::id()));
    // Remove a leftover, or a link that another user placed there to have a different file
    // truncated.
    let _ = std::fs::remove_file(&path);
    let file = File::create_new(&path)?;
    Ok((path, file))
}

/// Whether the file system or the user's quota is full.
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// `$HOME/.outlive`, the default folder for files without an explicit place.
#[must_use]
pub fn home_folder() -> Option<PathBuf> {
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty())?;
    Some(PathBuf::from(home).join(".outlive"))
}

/// `$XDG_RUNTIME_DIR/outlive`, where the servers of a login session write their context files.
#[must_use]
pub fn runtime_folder() -> Option<PathBuf> {
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").filter(|folder| !folder.is_empty())?;
    Some(PathBuf::from(runtime).join("outlive"))
}
