//! Reads passwords and keys from files.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use crate::failure::Failure;

/// A larger file was named by mistake.
const MOST_BYTES: u64 = 1 << 20;

/// Reads a file that other users of this machine must not be able to read.
pub(crate) fn read(what: &str, path: &Path) -> Result<Vec<u8>, Failure> {
    let cannot_read = |error| Failure::file(&format!("read {what} in"), path, &error);
    let (mut bytes, shown) = (Vec::new(), path.display());
    let file = File::open(path).map_err(cannot_read)?;
    if file
        .take(MOST_BYTES)
        .read_to_end(&mut bytes)
        .map_err(cannot_read)? as u64
        == MOST_BYTES
    {
        return Err(Failure::usage(format!("{shown} is too large to be {what}")));
    }
    if outlive_identity::exposed_mode(path, &fs::metadata(path).map_err(cannot_read)?) & 0o007 != 0 {
        return Err(Failure::usage(format!(
            "every user of this machine can read {what} in {shown}: run `chmod 600 {shown}`, and replace it if another user may have read it"
        )));
    }
    Ok(bytes)
}
