//! `outlive backup change-key`: gives an encrypted backup another key.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use crate::backup_store::{self, KeyFile, PLACES};
use crate::failure::Failure;
use crate::invocation::Invocation;

/// Replace the key of an encrypted backup, without uploading it again; needs no server
///
/// --key-file names the present key. A running `outlive backup --follow` goes on, and needs the new
/// key at its next start. If this command is interrupted, keep both keys and run it again.
///
/// The old key still works with an earlier copy of the backup's folder `keys`, such as a versioned
/// bucket keeps. If both may have been stolen, begin a new backup in a new place instead.
#[derive(Debug, Args)]
#[command(after_long_help = PLACES)]
pub(crate) struct ChangeKey {
    /// The backup's folder or URL
    place: String,
    /// The file with the new key
    #[arg(long, value_name = "FILE")]
    new_key_file: PathBuf,
}

impl ChangeKey {
    pub(crate) fn run(&self, present: &KeyFile, invocation: &Invocation) -> Result<(), Failure> {
        let new = backup_store::read_key(&self.new_key_file)?;
        let store = backup_store::open(&self.place, present, invocation)?;
        outlive_backup::change_key(&store, &new)?;
        invocation.output.warn("the old key still works with an earlier copy of the folder `keys`, which a versioned bucket keeps: if that key has leaked, begin a new backup in a new place");
        invocation.output.result(&json!({"target": store.name()}), || {
            format!(
                "changed the key of {}: give the new one to every job and service that backs up there",
                store.name()
            )
        })
    }
}
