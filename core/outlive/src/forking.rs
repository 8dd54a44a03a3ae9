//! Finds the parent's connections to units in a forked child.
//!
//! A unit takes an owner for alive while its connection is open. So a child that outlives its
//! parent would keep the restarted program from its region, and delay a standby's takeover.

use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use outlive_fabric::Endpoint;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, RawDir};

/// Connections with a higher descriptor stay open in a child. Pages of the table that are not used
/// take no memory.
const DESCRIPTORS: usize = 1 << 16;
/// Room for the entries of `/proc/self/fd` that are read together.
const LISTING_BYTES: usize = 2048;

/// For each descriptor, the inode of the last connection that had it. A lock could be held by a
/// thread that the child does not have.
static SOCKETS: [AtomicU64; DESCRIPTORS] = [const { AtomicU64::new(0) }; DESCRIPTORS];
/// The length of the used part of [`SOCKETS`].
static USED: AtomicUsize = AtomicUsize::new(0);

pub(crate) fn record(endpoint: &dyn Endpoint) {
    if let Some(descriptor) = endpoint.socket()
        && let Ok(index) = usize::try_from(descriptor.as_raw_fd())
        && let (Some(entry), Ok(found)) = (SOCKETS.get(index), rustix::fs::fstat(descriptor))
    {
        entry.store(found.st_ino, Relaxed);
        USED.fetch_max(index + 1, Relaxed);
    }
}

/// Calls `close` with each descriptor of a connection to a unit. A forked child may close them if
/// it neither uses nor drops a handle of its parent.
///
/// It allocates nothing, since another thread of the parent may have held the allocator's lock.
pub fn each_inherited_connection(mut close: impl FnMut(RawFd)) {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let Ok(folder) = rustix::fs::open(c"/proc/self/fd", flags, Mode::empty()) else {
        return;
    };
    let mut room = [MaybeUninit::uninit(); LISTING_BYTES];
    let mut listing = RawDir::new(&folder, &mut room);
    while let Some(Ok(entry)) = listing.next() {
        let name = entry.file_name();
        // A connection has several descriptors, and only its inode is common to them.
        if let Ok(found) = rustix::fs::statat(&folder, name, AtFlags::empty())
            && FileType::from_raw_mode(found.st_mode) == FileType::Socket
            && SOCKETS[..USED.load(Relaxed)]
                .iter()
                .any(|inode| inode.load(Relaxed) == found.st_ino)
            && let Ok(Ok(descriptor)) = name.to_str().map(str::parse)
        {
            close(descriptor);
        }
    }
}
