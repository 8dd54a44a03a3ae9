//! Keeps the buffers of ended mounts from staying in memory.
//!
//! Each thread of a mount allocates 16 MiB of zeros, and uses little of them. At first glibc maps
//! such a block, so its unused pages cost nothing. But once one was freed, glibc takes the next
//! ones from its heaps, where it clears every page and keeps it. Fixed thresholds prevent that.
//! `unsafe` is needed because no library that the project uses wraps `mallopt`.
#![allow(unsafe_code)]

use nix::libc;

/// Larger blocks are mapped, and return to the system when they are freed.
const MAPPED_BYTES: libc::c_int = 4 << 20;

/// Sets the thresholds for the whole process.
pub(super) fn map_large_blocks() {
    // With the default for trimming, the heaps would shrink and grow for each large write.
    for (option, bytes) in [
        (libc::M_MMAP_THRESHOLD, MAPPED_BYTES),
        (libc::M_TRIM_THRESHOLD, 2 * MAPPED_BYTES),
    ] {
        // SAFETY: mallopt(3) takes no memory, and both options affect only later calls. glibc
        // itself changes these thresholds while other threads allocate.
        unsafe { libc::mallopt(option, bytes) };
    }
}
