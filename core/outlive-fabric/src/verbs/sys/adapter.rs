//! The adapters of this host, and their capabilities.

#![allow(unsafe_code)]

use std::ffi::{CStr, c_int};
use std::ptr::{self, NonNull};

use super::ffi::{self, Context, DeviceAttr};
use super::library::Library;

/// One adapter of this host. librdmacm opens it, and keeps it open until the process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Adapter(NonNull<Context>);

// SAFETY: libibverbs may be called from any thread, and the value is only pointed to.
unsafe impl Send for Adapter {}
// SAFETY: as above.
unsafe impl Sync for Adapter {}

impl Adapter {
    pub(super) fn new(context: *mut Context) -> Option<Self> {
        NonNull::new(context).map(Self)
    }

    pub(super) fn context(self) -> *mut Context {
        self.0.as_ptr()
    }

    /// The system's name for it.
    pub(crate) fn name(self, library: &Library) -> String {
        // SAFETY: an open context names its device, whose name lives as long.
        let name = unsafe { CStr::from_ptr((library.ibv_get_device_name)((*self.context()).device)) };
        name.to_string_lossy().into_owned()
    }

    /// Whether it uses iWARP, which places the data of a read like a write of the other side.
    pub(crate) fn is_iwarp(self) -> bool {
        // SAFETY: an open context names its device.
        unsafe { (*(*self.context()).device).transport_type == ffi::TRANSPORT_IWARP }
    }

    /// The capabilities that it reports; none if it reports nothing.
    pub(crate) fn capabilities(self) -> Capabilities {
        Capabilities(self.attributes().map_or(0, |attr| attr.capabilities))
    }

    /// How many reads of one connection it can answer at a time, and how many it can have in
    /// flight itself.
    pub(super) fn read_limits(self) -> Option<[c_int; 2]> {
        self.attributes()
            .map(|attr| [attr.max_qp_rd_atom, attr.max_qp_init_rd_atom])
    }

    fn attributes(self) -> Option<DeviceAttr> {
        let context = self.context();
        // SAFETY: the context is open.
        if unsafe { (*context).abi_compat } != ffi::EXTENDED {
            return None;
        }
        let mut attr = DeviceAttr::zeroed();
        // SAFETY: an extended context has its newer functions in front of it. This one has been at
        // this distance since extended contexts exist.
        let code = unsafe {
            let query = context
                .byte_sub(ffi::QUERY_DEVICE_BEFORE)
                .cast::<Option<ffi::QueryDevice>>();
            (*query)?(context, ptr::null(), &raw mut attr, size_of::<DeviceAttr>())
        };
        (code == 0).then_some(attr)
    }
}

/// The capabilities of an adapter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capabilities(u64);

impl Capabilities {
    /// Whether it supports RDMA FLUSH with persistent placement.
    pub(crate) fn can_flush(self) -> bool {
        self.0 & ffi::CAN_FLUSH_PERSISTENT != 0
    }

    /// Whether it supports RDMA ATOMIC WRITE of 8 bytes.
    pub(crate) fn can_publish(self) -> bool {
        self.0 & ffi::CAN_WRITE_ATOMICALLY != 0
    }
}

impl Library {
    /// Every adapter that the connection manager can use.
    pub(crate) fn adapters(&self) -> Vec<Adapter> {
        let mut count = 0;
        // SAFETY: `count` takes the length of the list, which is valid until it is freed.
        let list = unsafe { (self.rdma_get_devices)(&raw mut count) };
        if list.is_null() {
            return Vec::new();
        }
        let count = usize::try_from(count).unwrap_or_default();
        // SAFETY: as many entries as were counted.
        let adapters = unsafe { std::slice::from_raw_parts(list, count) };
        // The list is never freed, because that would release the adapters.
        adapters
            .iter()
            .filter_map(|context| Adapter::new(*context))
            .collect()
    }
}
