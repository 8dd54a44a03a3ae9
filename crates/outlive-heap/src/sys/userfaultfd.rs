//! Asks the kernel which pages were written; see its `admin-guide/mm/pagemap.rst`.
//!
//! # Safety
//! Write protection is asynchronous: the kernel lifts it at the first write, also for a system
//! call, and tells no thread. So none of these calls changes what the program reads or may write.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};

use linux_raw_sys::general::{
    PAGE_IS_WRITTEN, PM_SCAN_CHECK_WPASYNC, PM_SCAN_WP_MATCHING, UFFD_API, UFFD_FEATURE_WP_ASYNC,
    UFFD_FEATURE_WP_HUGETLBFS_SHMEM, UFFD_FEATURE_WP_UNPOPULATED, UFFD_USER_MODE_ONLY,
    UFFDIO_REGISTER_MODE_WP, page_region, pm_scan_arg, uffdio_api, uffdio_range, uffdio_register,
    uffdio_writeprotect,
};
use linux_raw_sys::ioctl::{UFFDIO_API, UFFDIO_REGISTER, UFFDIO_WRITEPROTECT};
use rustix::mm::{UserfaultfdFlags, userfaultfd};

use super::Mapping;

const PAGEMAP_SCAN: u32 = rustix::ioctl::opcode::read_write::<pm_scan_arg>(b'f', 16);
const UFFDIO_WRITEPROTECT_MODE_WP: u64 = 1;
/// Ranges that one call returns: as many as the kernel's own buffer holds.
const SCAN_RANGES: usize = 512;

/// Tracks writes to mappings of this process.
pub(crate) struct Tracker {
    faults: OwnedFd,
    pagemap: File,
}

impl Tracker {
    pub(crate) fn new() -> io::Result<Self> {
        // In this mode an ordinary user needs no permission.
        let flags = UserfaultfdFlags::CLOEXEC | UserfaultfdFlags::from_bits_retain(UFFD_USER_MODE_ONLY);
        // SAFETY: the descriptor is used only for write protection; see the module.
        let faults = unsafe { userfaultfd(flags) }?;
        let features =
            u64::from(UFFD_FEATURE_WP_ASYNC | UFFD_FEATURE_WP_UNPOPULATED | UFFD_FEATURE_WP_HUGETLBFS_SHMEM);
        let mut api = uffdio_api {
            api: UFFD_API.into(),
            features,
            ioctls: 0,
        };
        // SAFETY: this is the request's argument (ioctl_userfaultfd(2)).
        unsafe { ioctl(&faults, UFFDIO_API, &mut api) }?;
        if api.features & features != features {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let pagemap = File::open("/proc/self/pagemap")?;
        Ok(Self { faults, pagemap })
    }

    /// Lets all pages from the offset `from` on count as not written.
    pub(crate) fn protect(&self, mapping: &Mapping, from: usize) -> io::Result<()> {
        let range = uffdio_range {
            start: (mapping.address() + from) as u64,
            len: (mapping.len() - from) as u64,
        };
        let mut register = uffdio_register {
            range,
            mode: UFFDIO_REGISTER_MODE_WP.into(),
            ioctls: 0,
        };
        let mut protect = uffdio_writeprotect {
            range,
            mode: UFFDIO_WRITEPROTECT_MODE_WP,
        };
        // SAFETY: these are the requests' arguments (ioctl_userfaultfd(2)).
        unsafe {
            ioctl(&self.faults, UFFDIO_REGISTER, &mut register)?;
            ioctl(&self.faults, UFFDIO_WRITEPROTECT, &mut protect).map(drop)
        }
    }

    /// Reports the written ranges below the offset `top`. If it `protects`, they count as not
    /// written from the same instant.
    pub(crate) fn scan(
        &self,
        mapping: &Mapping,
        top: usize,
        protects: bool,
        mut report: impl FnMut(Range<usize>),
    ) -> io::Result<()> {
        let start = mapping.address() as u64;
        let offset = |address: u64| usize::try_from(address - start).expect("within the mapping");
        let mut found = [page_region {
            start: 0,
            end: 0,
            categories: 0,
        }; SCAN_RANGES];
        // The check fails if the program has mapped something else over a part of the heap.
        let flags = PM_SCAN_CHECK_WPASYNC | if protects { PM_SCAN_WP_MATCHING } else { 0 };
        let mut scan = pm_scan_arg {
            size: size_of::<pm_scan_arg>() as u64,
            flags: flags.into(),
            start,
            end: start + top as u64,
            walk_end: 0,
            vec: 0,
            vec_len: SCAN_RANGES as u64,
            max_pages: 0,
            category_inverted: 0,
            category_mask: PAGE_IS_WRITTEN.into(),
            category_anyof_mask: 0,
            return_mask: PAGE_IS_WRITTEN.into(),
        };
        while scan.start < scan.end {
            scan.vec = found.as_mut_ptr().expose_provenance() as u64;
            // SAFETY: this is the request's argument, and `vec` has room for `vec_len` ranges.
            let count = unsafe { ioctl(&self.pagemap, PAGEMAP_SCAN, &mut scan) }?;
            for range in &found[..count] {
                report(offset(range.start)..offset(range.end));
            }
            scan.start = scan.walk_end;
        }
        Ok(())
    }
}

/// The page faults of all threads that this process has had. `None` if a sandbox hides them.
pub(crate) fn page_faults() -> Option<i64> {
    // SAFETY: zero is a valid `rusage`, and getrusage(2) writes nothing else.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_SELF, &raw mut usage);
        usage
    };
    Some(usage.ru_minflt + usage.ru_majflt).filter(|faults| *faults > 0)
}

/// # Safety
/// `argument` is what `request` expects.
unsafe fn ioctl<T>(file: &impl AsRawFd, request: u32, argument: &mut T) -> io::Result<usize> {
    // SAFETY: the caller's promise. The request's type differs between C libraries.
    let result = unsafe { libc::ioctl(file.as_raw_fd(), request as _, std::ptr::from_mut(argument)) };
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}
