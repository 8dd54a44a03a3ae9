//! The committed inputs, in `lab/fuzz/corpus/<target>/`.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::Target;

/// Longest input that may be committed. `cargo xtask fuzz` creates no longer ones.
pub const MAX_INPUT_BYTES: usize = 16 << 10;

/// The folder that holds a folder for each target.
pub fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus")
}

/// A target's inputs with their names, sorted by name.
///
/// # Errors
/// An error of the file system, for example if the target has no folder.
pub fn inputs(target: &Target) -> io::Result<Vec<(String, Vec<u8>)>> {
    let mut inputs = Vec::new();
    for entry in fs::read_dir(folder().join(target.name))? {
        let entry = entry?;
        inputs.push((
            entry.file_name().to_string_lossy().into_owned(),
            fs::read(entry.path())?,
        ));
    }
    inputs.sort();
    Ok(inputs)
}

/// Writes a target's seeds into its folder, as `seed-<name>`.
///
/// # Errors
/// An error of the file system.
pub fn write_seeds(target: &Target) -> io::Result<()> {
    let folder = folder().join(target.name);
    fs::create_dir_all(&folder)?;
    for (name, bytes) in (target.seeds)() {
        fs::write(folder.join(format!("seed-{name}")), bytes)?;
    }
    Ok(())
}
