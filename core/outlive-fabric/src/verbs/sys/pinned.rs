//! Registrations of ordinary memory, which no other host can access.

#![allow(unsafe_code)]

use std::ffi::c_int;
use std::ops::Range;
use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::{io, process};

use super::chain::Local;
use super::domain::report;
use super::ffi::{Mr, access};
use super::{Domain, last};
use crate::verbs::totals::{PINNED_BYTES, REGISTRATIONS};

/// Pages that this side's operations can name. Its owner keeps the memory allocated until it has
/// dropped this, and keeps this until those operations have completed or their queue has halted.
pub(crate) struct Pinned {
    mr: NonNull<Mr>,
    addresses: Range<usize>,
    domain: Arc<Domain>,
    process: u32,
}

// SAFETY: libibverbs may be called from any thread, and the value is only pointed to.
unsafe impl Send for Pinned {}
// SAFETY: as above.
unsafe impl Sync for Pinned {}

impl Pinned {
    /// Fails with `QuotaExceeded`, and without a system call, if all such registrations together
    /// would exceed `budget_bytes`.
    pub(crate) fn new(
        domain: &Arc<Domain>,
        addresses: Range<usize>,
        is_writable: bool,
        budget_bytes: u64,
    ) -> io::Result<Self> {
        let flags = if is_writable { access::LOCAL_WRITE } else { 0 };
        let flags = c_int::try_from(flags).map_err(io::Error::other)?;
        let (start, len) = (ptr::with_exposed_provenance_mut(addresses.start), addresses.len());
        let mr = if PINNED_BYTES.fetch_add(len as u64, Relaxed) + len as u64 <= budget_bytes {
            // SAFETY: the domain lives. The kernel checks the range, and changes none of its bytes.
            let mr = unsafe { (domain.library.ibv_reg_mr)(domain.pd(), start, len, flags) };
            NonNull::new(mr).ok_or_else(|| last("the adapter refuses it"))
        } else {
            Err(io::ErrorKind::QuotaExceeded.into())
        };
        let mr = mr.inspect_err(|_| _ = PINNED_BYTES.fetch_sub(len as u64, Relaxed))?;
        REGISTRATIONS.fetch_add(1, Relaxed);
        Ok(Self {
            mr,
            addresses,
            domain: Arc::clone(domain),
            process: process::id(),
        })
    }

    /// The `len` bytes at `at`. Panics outside of the registration.
    pub(crate) fn local(&self, at: usize, len: usize) -> Local {
        assert!(at + len <= self.addresses.len(), "callers stay inside");
        // SAFETY: valid until it is deregistered.
        let key = unsafe { self.mr.as_ref() }.lkey;
        Local {
            address: self.addresses.start + at,
            len,
            key,
        }
    }
}

impl Drop for Pinned {
    fn drop(&mut self) {
        // A forked child shares the adapter's descriptor, and would end its parent's registration.
        if self.process == process::id() {
            // SAFETY: it is deregistered once, and no operation uses it, as this type demands.
            let code = unsafe { (self.domain.library.ibv_dereg_mr)(self.mr.as_ptr()) };
            report(code, "registered memory");
        }
        PINNED_BYTES.fetch_sub(self.addresses.len() as u64, Relaxed);
    }
}
