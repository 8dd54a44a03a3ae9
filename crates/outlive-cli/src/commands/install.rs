//! `outlive install`: copies this program into a folder.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use outlive_identity::durable::{self, Mode, Replacement};
use serde_json::json;

use crate::failure::Failure;
use crate::invocation::Invocation;

/// Copy this program into a folder
///
/// For an init container that hands `outlive run` to another image. The folder is created if it is
/// missing, and an earlier copy is replaced atomically, even while it runs.
#[derive(Debug, Args)]
pub(crate) struct Install {
    /// The folder that gets the file `outlive`
    folder: PathBuf,
}

impl Install {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let path = self.folder.join("outlive");
        copy(&self.folder, &path).map_err(|error| Failure::file("install", &path, &error))?;
        let shown = json!({"installed": path.to_string_lossy()});
        invocation
            .output
            .result(&shown, || format!("installed {}", path.display()))
    }
}

fn copy(folder: &Path, path: &Path) -> io::Result<()> {
    durable::create_folder(folder, 0o777)?;
    let mut copy = Replacement::begin(path, Mode::Exactly(0o755))?;
    // Not by its name: an upgrade may have replaced that file.
    io::copy(&mut File::open("/proc/self/exe")?, copy.file())?;
    copy.rename()?;
    durable::sync_folder(folder)
}
