//! Sums up what a host needs to run the service that a directory's history describes.
//!
//! The owner reports this digest before it changes the history, and a backup host reports the one
//! against which it has checked itself. So the status is not `ok` between a change and that check.

use outlive_directory::History;
use serde::Deserialize;
use serde_json::json;

use super::installed::recorded;
use super::managed::record::Record;

/// It leaves out which host has written the records, so a takeover alone does not change it.
pub(crate) fn requirements(history: &History) -> u64 {
    let (software, record) = (
        recorded(history),
        Record::deserialize(&history.service).unwrap_or_default(),
    );
    let versions = Vec::from_iter(software.executables.iter().map(|it| &it.digest));
    let all = json!([versions, software.user, record.demands()]);
    xxhash_rust::xxh3::xxh3_64(all.to_string().as_bytes())
}
