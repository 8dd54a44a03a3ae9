//! The two uses of eBPF for which `aya` has no call: a map as shared memory, and the descriptor of
//! a tracepoint's link. Both need `unsafe`.
#![allow(unsafe_code)]

use std::ffi::CStr;
use std::io;
use std::ops::Deref;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::ptr::NonNull;

use nix::errno::Errno;
use nix::libc::{SYS_bpf, c_int, syscall};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use super::Words;

/// The only element of a map, which the kernel's programs use at the same time.
pub(super) struct SharedWords(NonNull<Words>);

// SAFETY: all fields of `Words` are atomic, and the mapping belongs to no thread.
unsafe impl Send for SharedWords {}
// SAFETY: the same.
unsafe impl Sync for SharedWords {}

impl SharedWords {
    pub(super) fn of(map: BorrowedFd<'_>) -> io::Result<Self> {
        let (rights, bytes) = (ProtFlags::READ | ProtFlags::WRITE, size_of::<Words>());
        // SAFETY: the kernel chooses the address, so nothing is replaced.
        let address = unsafe { mmap(std::ptr::null_mut(), bytes, rights, MapFlags::SHARED, map, 0) }?;
        let address = NonNull::new(address.cast()).ok_or(io::ErrorKind::OutOfMemory)?;
        Ok(Self(address))
    }
}

impl Deref for SharedWords {
    type Target = Words;

    fn deref(&self) -> &Words {
        // SAFETY: the page stays mapped until the drop, and any bytes are valid atomic numbers.
        unsafe { self.0.as_ref() }
    }
}

impl Drop for SharedWords {
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, and no reference to it is left.
        let _ = unsafe { munmap(self.0.as_ptr().cast(), size_of::<Words>()) };
    }
}

/// Runs a program at a tracepoint, for as long as any process has the result.
pub(super) fn attach(program: BorrowedFd<'_>, tracepoint: &CStr) -> io::Result<OwnedFd> {
    const BPF_RAW_TRACEPOINT_OPEN: c_int = 17;
    #[repr(C)]
    struct Open(u64, RawFd, u32);
    let open = Open(tracepoint.as_ptr() as u64, program.as_raw_fd(), 0);
    // SAFETY: the kernel reads this start of `union bpf_attr` and its string (bpf(2)).
    let link = unsafe {
        syscall(
            SYS_bpf,
            BPF_RAW_TRACEPOINT_OPEN,
            &raw const open,
            size_of::<Open>(),
        )
    };
    let link = RawFd::try_from(Errno::result(link)?).map_err(io::Error::other)?;
    // SAFETY: the call has returned a new descriptor.
    Ok(unsafe { OwnedFd::from_raw_fd(link) })
}
