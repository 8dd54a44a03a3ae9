//! Protection domains, registered memory and windows.

#![allow(unsafe_code)]

use std::ffi::c_int;
use std::io;
use std::ptr::NonNull;
use std::sync::Arc;

use rustix::process::{Resource, getrlimit};

use super::adapter::Adapter;
use super::chain::Local;
use super::ffi::{self, Context, Mr, Mw, Pd, access};
use super::library::{Library, library};
use super::{last, told};
use crate::mapping::Mapping;

/// A protection domain. Queue pairs, registered memory and windows work together only within one
/// domain.
pub(crate) struct Domain {
    pub(super) library: &'static Library,
    adapter: Adapter,
    pd: NonNull<Pd>,
}

// SAFETY: libibverbs may be called from any thread, and the value is only pointed to.
unsafe impl Send for Domain {}
// SAFETY: as above.
unsafe impl Sync for Domain {}

impl Domain {
    pub(crate) fn new(adapter: Adapter) -> io::Result<Arc<Self>> {
        let library = library().map_err(io::Error::other)?;
        // SAFETY: the context is open.
        let pd = unsafe { (library.ibv_alloc_pd)(adapter.context()) };
        let pd = NonNull::new(pd).ok_or_else(|| last("no protection domain"))?;
        Ok(Arc::new(Self { library, adapter, pd }))
    }

    pub(super) fn pd(&self) -> *mut Pd {
        self.pd.as_ptr()
    }

    pub(super) fn context(&self) -> *mut Context {
        self.adapter.context()
    }

    pub(crate) fn adapter(&self) -> Adapter {
        self.adapter
    }
}

impl Drop for Domain {
    fn drop(&mut self) {
        // SAFETY: everything made in it holds a reference to it, so nothing is left.
        let code = unsafe { (self.library.ibv_dealloc_pd)(self.pd()) };
        report(code, "a protection domain");
    }
}

/// The access that a [`Registration`] allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Only this side can access it.
    Local,
    /// Windows can be bound to it. By itself it grants no access.
    Windows,
    /// Its key allows reads, in this domain.
    Read,
    /// Its key allows reads and writes, in this domain.
    Write,
    /// Its key allows flushes, and nothing else.
    Flush,
}

impl Purpose {
    fn flags(self, domain: &Domain) -> std::ffi::c_uint {
        match self {
            Self::Local if domain.adapter.is_iwarp() => access::LOCAL_WRITE | access::REMOTE_WRITE,
            Self::Local => access::LOCAL_WRITE,
            Self::Windows => access::LOCAL_WRITE | access::MW_BIND,
            Self::Read => access::REMOTE_READ,
            Self::Write => {
                access::LOCAL_WRITE | access::REMOTE_READ | access::REMOTE_WRITE | access::REMOTE_ATOMIC
            }
            Self::Flush => access::FLUSH_GLOBAL | access::FLUSH_PERSISTENT,
        }
    }
}

/// A range of a [`Mapping`] that an adapter can access. Its pages are pinned.
pub(crate) struct Registration {
    mr: NonNull<Mr>,
    mapping: Arc<Mapping>,
    domain: Arc<Domain>,
}

// SAFETY: libibverbs may be called from any thread, and the value is only pointed to.
unsafe impl Send for Registration {}
// SAFETY: as above.
unsafe impl Sync for Registration {}

impl Registration {
    /// Registers `len` bytes at `at`. Panics if they are outside of the mapping.
    pub(crate) fn new(
        domain: &Arc<Domain>,
        mapping: &Arc<Mapping>,
        (at, len): (usize, usize),
        purpose: Purpose,
    ) -> io::Result<Self> {
        let start = mapping.range(at, len).cast();
        let flags = c_int::try_from(purpose.flags(domain)).map_err(io::Error::other)?;
        // SAFETY: the range is mapped, and stays so for as long as this value holds the mapping.
        let mr = unsafe { (domain.library.ibv_reg_mr)(domain.pd(), start, len, flags) };
        let mr = NonNull::new(mr).ok_or_else(|| not_registered(len))?;
        Ok(Self {
            mr,
            mapping: Arc::clone(mapping),
            domain: Arc::clone(domain),
        })
    }

    pub(crate) fn mapping(&self) -> &Arc<Mapping> {
        &self.mapping
    }

    pub(super) fn mr(&self) -> *mut Mr {
        self.mr.as_ptr()
    }

    /// The `len` bytes at `at` of the mapping. Panics outside of it.
    pub(crate) fn local(&self, at: usize, len: usize) -> Local {
        let address = self.mapping.range(at, len).expose_provenance();
        // SAFETY: valid until it is deregistered.
        let key = unsafe { self.mr.as_ref() }.lkey;
        Local { address, len, key }
    }

    pub(crate) fn remote_key(&self) -> u32 {
        // SAFETY: as above.
        unsafe { self.mr.as_ref() }.rkey
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        // SAFETY: queue pairs and windows that use it hold a reference to it, so nothing is left.
        let code = unsafe { (self.domain.library.ibv_dereg_mr)(self.mr()) };
        report(code, "registered memory");
    }
}

/// The error of `ibv_reg_mr`. The kernel reports its limit as ENOMEM, or as EPERM if that is 0.
fn not_registered(len: usize) -> io::Error {
    let error = last("memory cannot be registered with the adapter");
    match (error.kind(), getrlimit(Resource::Memlock).current) {
        (kind @ (io::ErrorKind::OutOfMemory | io::ErrorKind::PermissionDenied), Some(limit)) => {
            let (wanted, limit) = (len.div_ceil(1024), limit / 1024);
            io::Error::new(
                kind,
                format!(
                    "another {wanted} KiB cannot be pinned, and the limit on locked memory is {limit} KiB: raise it with `ulimit -l`, or with LimitMEMLOCK in a service"
                ),
            )
        }
        _ => error,
    }
}

/// A type-2 memory window. Once bound, its key is valid on one queue pair only.
pub(crate) struct Window {
    mw: NonNull<Mw>,
    domain: Arc<Domain>,
}

// SAFETY: libibverbs may be called from any thread, and the value is only pointed to.
unsafe impl Send for Window {}

impl Window {
    pub(crate) fn new(domain: &Arc<Domain>) -> io::Result<Self> {
        // SAFETY: an open context's table holds the adapter's functions.
        let allocate = unsafe { (*domain.context()).ops.alloc_mw };
        // SAFETY: the domain lives; an adapter without windows returns null.
        let mw = unsafe { allocate(domain.pd(), ffi::MW_TYPE_2) };
        let mw = NonNull::new(mw).ok_or_else(|| last("no memory window"))?;
        Ok(Self {
            mw,
            domain: Arc::clone(domain),
        })
    }

    pub(super) fn mw(&self) -> *mut Mw {
        self.mw.as_ptr()
    }

    /// The key for the next binding. The program chooses the last 8 bits, and must change them for
    /// each binding.
    pub(crate) fn next_key(&self) -> u32 {
        let key = self.key();
        (key & !0xff) | (key.wrapping_add(1) & 0xff)
    }

    pub(crate) fn key(&self) -> u32 {
        // SAFETY: valid until it is freed.
        unsafe { self.mw.as_ref() }.rkey
    }

    /// Records the key under which it was bound.
    pub(crate) fn set_key(&mut self, key: u32) {
        // SAFETY: as above; this value alone uses it.
        unsafe { self.mw.as_mut() }.rkey = key;
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        // SAFETY: as in `new`.
        let free = unsafe { (*self.domain.context()).ops.dealloc_mw };
        // SAFETY: it is freed once. Freeing a bound window ends its binding.
        let code = unsafe { free(self.mw()) };
        report(code, "a memory window");
    }
}

pub(super) fn report(code: c_int, what: &str) {
    if code != 0 {
        tracing::error!(error = %told(what, code), "an adapter's resource could not be freed");
    }
}
