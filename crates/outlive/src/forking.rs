//! Finds the parent's connections to units in a forked child.
//!
//! A unit takes an owner for alive while its connection is open. So a child that outlives its
//! parent would keep the restarted program from its region, and delay a standby's takeover.

use std::fs;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::sync::atomic::{AtomicU64, Ordering};

use outlive_fabric::Endpoint;

/// Connections with a higher descriptor stay open in a child. Pages of the table that are not used
/// take no memory.
const DESCRIPTORS: usize = 1 << 16;

/// For each descriptor, the inode of the last connection that had it. A lock could be held by a
/// thread that the child does not have.
static SOCKETS: [AtomicU64; DESCRIPTORS] = [const { AtomicU64::new(0) }; DESCRIPTORS];

pub(crate) fn record(endpoint: &dyn Endpoint) {
    if let Some(descriptor) = endpoint.readiness()
        && let (Some(entry), Ok(found)) = (entry(descriptor.as_raw_fd()), rustix::fs::fstat(descriptor))
    {
        entry.store(found.st_ino, Ordering::Relaxed);
    }
}

/// The descriptors of all connections to units. A forked child may close them if it neither uses
/// nor drops a handle of its parent.
#[must_use]
pub fn inherited_connections() -> Vec<RawFd> {
    let listed = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let descriptors = listed.filter_map(|found| found.file_name().to_str()?.parse().ok());
    let sockets = descriptors.filter_map(|descriptor| Some((descriptor, socket(descriptor)?)));
    let sockets: Vec<(RawFd, u64)> = sockets.collect();
    let is_recorded = |(descriptor, inode): &&(RawFd, u64)| {
        entry(*descriptor).is_some_and(|entry| entry.load(Ordering::Relaxed) == *inode)
    };
    let recorded: Vec<_> = sockets
        .iter()
        .filter(is_recorded)
        .map(|(_, inode)| *inode)
        .collect();
    // A connection has several descriptors.
    let inherited = sockets.iter().filter(|(_, inode)| recorded.contains(inode));
    inherited.map(|(descriptor, _)| *descriptor).collect()
}

fn entry(descriptor: RawFd) -> Option<&'static AtomicU64> {
    SOCKETS.get(usize::try_from(descriptor).ok()?)
}

/// The inode, if the descriptor is a socket.
fn socket(descriptor: RawFd) -> Option<u64> {
    let found = fs::metadata(format!("/proc/self/fd/{descriptor}")).ok()?;
    found.file_type().is_socket().then(|| found.ino())
}
