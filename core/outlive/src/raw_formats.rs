//! The formats in which snapshots refer to raw parts, as far as this process knows them.

use std::ptr::fn_addr_eq;
use std::sync::{Mutex, PoisonError};

use outlive_layout::survey::RawFormat;

static FORMATS: Mutex<Vec<RawFormat>> = Mutex::new(Vec::new());

/// Tells this process how snapshots refer to a [raw part](crate::RegionSpec::raw_part), which has
/// no checksums of its own. Scrubs then verify it, and the owner of a mirrored region verifies and
/// repairs it before it copies it to another mirror. Call this before the region is opened. A
/// second call with the same format changes nothing.
///
/// ```
/// use outlive::{RawChunk, RawFormat};
///
/// // The snapshot is the checksum of the raw part's first 4 KiB.
/// outlive::register_raw_format(RawFormat::new(
///     |snapshot| {
///         let sum = u64::from_le_bytes(snapshot.strip_prefix(b"PAGE")?.try_into().ok()?);
///         Some(vec![RawChunk::new(0, 4096, sum)])
///     },
///     |bytes| bytes.iter().fold(0, |sum, byte| sum.wrapping_mul(31) ^ u64::from(*byte)),
/// ));
/// ```
pub fn register_raw_format(format: RawFormat) {
    let mut formats = FORMATS.lock().unwrap_or_else(PoisonError::into_inner);
    if !formats
        .iter()
        .any(|known| fn_addr_eq(known.chunks, format.chunks))
    {
        formats.push(format);
    }
}

pub(crate) fn registered() -> Vec<RawFormat> {
    FORMATS.lock().unwrap_or_else(PoisonError::into_inner).clone()
}
