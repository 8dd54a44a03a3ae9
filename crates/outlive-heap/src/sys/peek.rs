//! Reads memory of this process that may not be mapped.
//!
//! # Safety
//! The kernel checks the address, and writes only to the caller's buffer.
#![allow(unsafe_code)]

use zerocopy::{FromBytes, IntoBytes};

/// The value at this address, if it can be read.
pub(crate) fn peek<T: FromBytes + IntoBytes>(address: usize) -> Option<T> {
    let mut value = T::new_zeroed();
    let part = |iov_base| libc::iovec {
        iov_base,
        iov_len: size_of::<T>(),
    };
    let into = part(value.as_mut_bytes().as_mut_ptr().cast());
    let from = part(std::ptr::without_provenance_mut(address));
    // SAFETY: `into` is `value`, which may have any bytes. A bad `from` gives EFAULT
    // (process_vm_readv(2)).
    let read = unsafe { libc::process_vm_readv(libc::getpid(), &into, 1, &from, 1, 0) };
    (usize::try_from(read) == Ok(size_of::<T>())).then_some(value)
}

/// Where the memory ends that malloc takes from brk(2).
pub(crate) fn program_break() -> usize {
    // SAFETY: an increment of 0 changes nothing.
    unsafe { libc::sbrk(0) }.addr()
}
