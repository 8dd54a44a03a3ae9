//! A private folder for targets that read files, created once per process. It is left to the
//! system's cleaning of temporary files, since libFuzzer ends its process without running
//! destructors.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Creates the folder, with access for this user only.
pub(super) fn private(name: &str) -> PathBuf {
    let path = std::env::temp_dir().join(format!("outlive-fuzz-files-{name}-{}", std::process::id()));
    fs::create_dir_all(&path).expect("temporary files can be made");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).expect("it is ours");
    path
}

/// Writes a file that only this user can read.
pub(super) fn write(path: &Path, bytes: &[u8]) {
    fs::write(path, bytes).expect("temporary files can be written");
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).expect("it is ours");
}
