//! Loads the two libraries. Without them, or without an adapter, everything uses TCP.

#![allow(unsafe_code)]

#[cfg(feature = "rdma")]
use std::ffi::{CStr, CString};
use std::ffi::{c_char, c_int, c_uint, c_void};
#[cfg(feature = "rdma")]
use std::io;
use std::path::Path;
#[cfg(feature = "rdma")]
use std::ptr::NonNull;
use std::sync::OnceLock;

use super::ffi::{
    CmEvent, CmId, CompChannel, ConnParam, Context, Cq, Device, EventChannel, Mr, Pd, Qp, QpAttr, QpEx,
    QpInitAttr,
};
use crate::verbs::VerbsError;

/// Where the system lists its adapters; empty or missing if there is none.
const ADAPTERS: &str = "/sys/class/infiniband";

/// A loaded library. It is never unloaded, because its functions are used until the process ends.
#[cfg(feature = "rdma")]
struct Loaded {
    name: &'static str,
    handle: NonNull<c_void>,
}

#[cfg(feature = "rdma")]
impl Loaded {
    fn load(name: &'static str) -> Result<Self, VerbsError> {
        if cfg!(target_feature = "crt-static") {
            return Err(VerbsError::Static);
        }
        let wanted = CString::new(name).expect("no name has a zero byte");
        // SAFETY: loading runs the initialisers of rdma-core's libraries, which may run at any time
        // and in any thread.
        let handle = unsafe { libc::dlopen(wanted.as_ptr(), libc::RTLD_NOW) };
        let handle = NonNull::new(handle).ok_or_else(|| missing(name))?;
        Ok(Self { name, handle })
    }

    fn find(&self, function: &str) -> Result<NonNull<c_void>, VerbsError> {
        let wanted = CString::new(function).expect("no name has a zero byte");
        // SAFETY: the handle is that of a library that was loaded and is never unloaded.
        let found = unsafe { libc::dlsym(self.handle.as_ptr(), wanted.as_ptr()) };
        NonNull::new(found).ok_or_else(|| missing(self.name))
    }
}

/// The loader's last error about `library`, on this thread.
#[cfg(feature = "rdma")]
fn missing(library: &'static str) -> VerbsError {
    // SAFETY: it takes nothing, and returns null or a text that stays until this thread calls the
    // loader again.
    let said = unsafe { libc::dlerror() };
    let said = if said.is_null() {
        "the system's loader says nothing more".to_owned()
    } else {
        // SAFETY: as above.
        unsafe { CStr::from_ptr(said) }.to_string_lossy().into_owned()
    };
    VerbsError::Missing {
        library,
        source: io::Error::other(said),
    }
}

/// Asks ibv_is_fork_initialized(3), which older libraries lack.
#[cfg(feature = "rdma")]
fn is_fork_safe() -> bool {
    const IBV_FORK_UNNEEDED: c_int = 2;
    let found = Loaded::load("libibverbs.so.1").and_then(|loaded| loaded.find("ibv_is_fork_initialized"));
    found.is_ok_and(|found| {
        // SAFETY: that is the function's type in rdma-core's headers, and it has no preconditions.
        let ask = unsafe { std::mem::transmute::<NonNull<c_void>, extern "C" fn() -> c_int>(found) };
        ask() == IBV_FORK_UNNEEDED
    })
}

macro_rules! functions {
    ($($library:literal { $($name:ident: fn($($argument:ty),*) $(-> $result:ty)?;)+ })+) => {
        /// The functions that are used. The manual pages of rdma-core describe the requirements on
        /// their arguments.
        #[cfg_attr(not(feature = "rdma"), allow(dead_code, reason = "nothing loads it"))]
        pub(crate) struct Library {
            $($(pub(super) $name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)+)+
            /// Whether a process keeps its pinned pages when it forks.
            pub(crate) is_fork_safe: bool,
        }

        #[cfg(not(feature = "rdma"))]
        fn load() -> Result<Library, VerbsError> {
            Err(VerbsError::LeftOut)
        }

        #[cfg(feature = "rdma")]
        fn load() -> Result<Library, VerbsError> {
            $(
                let loaded = Loaded::load($library)?;
                $(
                    let found = loaded.find(stringify!($name))?;
                    // SAFETY: the type is that of the function of this name in rdma-core's headers,
                    // whose interface is stable.
                    let $name = unsafe {
                        std::mem::transmute::<NonNull<c_void>, unsafe extern "C" fn($($argument),*) $(-> $result)?>(found)
                    };
                )+
            )+
            Ok(Library { $($($name,)+)+ is_fork_safe: is_fork_safe() })
        }
    };
}

functions! {
    "libibverbs.so.1" {
        ibv_alloc_pd: fn(*mut Context) -> *mut Pd;
        ibv_dealloc_pd: fn(*mut Pd) -> c_int;
        ibv_reg_mr: fn(*mut Pd, *mut c_void, usize, c_int) -> *mut Mr;
        ibv_dereg_mr: fn(*mut Mr) -> c_int;
        ibv_create_comp_channel: fn(*mut Context) -> *mut CompChannel;
        ibv_destroy_comp_channel: fn(*mut CompChannel) -> c_int;
        ibv_create_cq: fn(*mut Context, c_int, *mut c_void, *mut CompChannel, c_int) -> *mut Cq;
        ibv_destroy_cq: fn(*mut Cq) -> c_int;
        ibv_get_cq_event: fn(*mut CompChannel, *mut *mut Cq, *mut *mut c_void) -> c_int;
        ibv_ack_cq_events: fn(*mut Cq, c_uint);
        ibv_get_device_name: fn(*mut Device) -> *const c_char;
        ibv_query_qp: fn(*mut Qp, *mut QpAttr, c_int, *mut QpInitAttr) -> c_int;
        ibv_qp_to_qp_ex: fn(*mut Qp) -> *mut QpEx;
    }
    "librdmacm.so.1" {
        rdma_get_devices: fn(*mut c_int) -> *mut *mut Context;
        rdma_create_event_channel: fn() -> *mut EventChannel;
        rdma_destroy_event_channel: fn(*mut EventChannel);
        rdma_create_id: fn(*mut EventChannel, *mut *mut CmId, *mut c_void, c_int) -> c_int;
        rdma_destroy_id: fn(*mut CmId) -> c_int;
        rdma_migrate_id: fn(*mut CmId, *mut EventChannel) -> c_int;
        rdma_set_option: fn(*mut CmId, c_int, c_int, *mut c_void, usize) -> c_int;
        rdma_bind_addr: fn(*mut CmId, *mut libc::sockaddr) -> c_int;
        rdma_listen: fn(*mut CmId, c_int) -> c_int;
        rdma_get_src_port: fn(*mut CmId) -> u16;
        rdma_resolve_addr: fn(*mut CmId, *mut libc::sockaddr, *mut libc::sockaddr, c_int) -> c_int;
        rdma_resolve_route: fn(*mut CmId, c_int) -> c_int;
        rdma_create_qp_ex: fn(*mut CmId, *mut QpInitAttr) -> c_int;
        rdma_destroy_qp: fn(*mut CmId);
        rdma_connect: fn(*mut CmId, *mut ConnParam) -> c_int;
        rdma_accept: fn(*mut CmId, *mut ConnParam) -> c_int;
        rdma_reject: fn(*mut CmId, *const c_void, u8) -> c_int;
        rdma_disconnect: fn(*mut CmId) -> c_int;
        rdma_get_cm_event: fn(*mut EventChannel, *mut *mut CmEvent) -> c_int;
        rdma_ack_cm_event: fn(*mut CmEvent) -> c_int;
    }
}

/// The libraries. They are loaded once, and only if the system has an adapter.
///
/// # Errors
/// [`VerbsError::NoAdapter`], [`VerbsError::LeftOut`], [`VerbsError::Static`],
/// [`VerbsError::Missing`].
pub(crate) fn library() -> Result<&'static Library, VerbsError> {
    static LIBRARY: OnceLock<Library> = OnceLock::new();
    if let Some(library) = LIBRARY.get() {
        return Ok(library);
    }
    if !has_adapter() {
        return Err(VerbsError::NoAdapter);
    }
    let library = load()?;
    Ok(LIBRARY.get_or_init(|| library))
}

/// Whether the system has an adapter. This only reads a folder, so hosts without an adapter load no
/// library.
pub fn has_adapter() -> bool {
    let listed = Path::new(ADAPTERS).read_dir();
    listed.is_ok_and(|mut adapters| adapters.next().is_some())
}
