//! The part of the C interface of `libibverbs` and `librdmacm` that is used here: types and
//! constants, as their installed headers define them.
//!
//! Some structures are truncated after the last field that is used. They are never created here,
//! only accessed through pointers. Compile-time assertions below check the field offsets against
//! those that a C compiler uses for the headers (version 44, Linux on x86-64 and aarch64).

#![allow(unsafe_code, missing_docs)]

use std::ffi::{c_int, c_uint, c_void};
use std::mem::offset_of;

/// An open device. Operations that are inline functions in C are called through its table.
#[repr(C)]
pub(crate) struct Context {
    pub(crate) device: *mut Device,
    pub(crate) ops: ContextOps,
    descriptors: [c_int; 3],
    mutex: libc::pthread_mutex_t,
    /// [`EXTENDED`] if the newer functions are in front of the structure.
    pub(crate) abi_compat: usize,
}

pub(crate) const EXTENDED: usize = usize::MAX;
/// The distance in bytes from an extended context back to its function for the device's properties.
pub(crate) const QUERY_DEVICE_BEFORE: usize = 104;
pub(crate) type QueryDevice = unsafe extern "C" fn(
    context: *mut Context,
    input: *const c_void,
    attr: *mut DeviceAttr,
    len: usize,
) -> c_int;

/// A device's properties, of which a few are used.
#[repr(C)]
pub(crate) struct DeviceAttr {
    before: [u64; 18],
    pub(crate) max_qp_rd_atom: c_int,
    other_read_limits: [c_int; 2],
    pub(crate) max_qp_init_rd_atom: c_int,
    between: [u64; 15],
    pub(crate) capabilities: u64,
    after: [u64; 14],
}

/// A flag of `DeviceAttr::capabilities`.
pub(crate) const CAN_FLUSH_PERSISTENT: u64 = 1 << 39;
pub(crate) const CAN_WRITE_ATOMICALLY: u64 = 1 << 40;

/// An adapter that is not open yet.
#[repr(C)]
pub(crate) struct Device {
    ops: [usize; 2],
    node_type: c_int,
    pub(crate) transport_type: c_int,
}

/// The function table of a context. Unused entries are placeholders.
#[repr(C)]
pub(crate) struct ContextOps {
    before_windows: [usize; 7],
    pub(crate) alloc_mw: unsafe extern "C" fn(pd: *mut Pd, kind: c_int) -> *mut Mw,
    bind_mw: usize,
    pub(crate) dealloc_mw: unsafe extern "C" fn(mw: *mut Mw) -> c_int,
    create_cq: usize,
    pub(crate) poll_cq: unsafe extern "C" fn(cq: *mut Cq, entries: c_int, wc: *mut WorkCompletion) -> c_int,
    pub(crate) req_notify_cq: unsafe extern "C" fn(cq: *mut Cq, solicited_only: c_int) -> c_int,
    before_post: [usize; 12],
    pub(crate) post_send:
        unsafe extern "C" fn(qp: *mut Qp, request: *mut SendRequest, bad: *mut *mut SendRequest) -> c_int,
    pub(crate) post_recv:
        unsafe extern "C" fn(qp: *mut Qp, request: *mut RecvRequest, bad: *mut *mut RecvRequest) -> c_int,
    behind_post: [usize; 5],
}

/// A protection domain.
#[repr(C)]
pub(crate) struct Pd {
    pub(crate) context: *mut Context,
}

/// A registered range of memory.
#[repr(C)]
pub(crate) struct Mr {
    context: *mut Context,
    pd: *mut Pd,
    pub(crate) addr: *mut c_void,
    pub(crate) length: usize,
    handle: u32,
    pub(crate) lkey: u32,
    pub(crate) rkey: u32,
}

/// A memory window.
#[repr(C)]
pub(crate) struct Mw {
    pub(crate) context: *mut Context,
    pd: *mut Pd,
    pub(crate) rkey: u32,
}

/// A completion queue.
#[repr(C)]
pub(crate) struct Cq {
    pub(crate) context: *mut Context,
}

/// The channel through which a completion queue signals completions.
#[repr(C)]
pub(crate) struct CompChannel {
    context: *mut Context,
    pub(crate) fd: c_int,
}

/// A queue pair.
#[repr(C)]
pub(crate) struct Qp {
    pub(crate) context: *mut Context,
}

/// One piece of local memory.
#[repr(C)]
pub(crate) struct Sge {
    pub(crate) addr: u64,
    pub(crate) length: u32,
    pub(crate) lkey: u32,
}

/// One posted operation.
#[repr(C)]
pub(crate) struct SendRequest {
    pub(crate) wr_id: u64,
    pub(crate) next: *mut SendRequest,
    pub(crate) sg_list: *mut Sge,
    pub(crate) num_sge: c_int,
    pub(crate) opcode: c_uint,
    pub(crate) send_flags: c_uint,
    /// The key to invalidate.
    pub(crate) invalidate_rkey: u32,
    /// The target address of a read or write. The other variants of the C union are longer.
    pub(crate) remote_addr: u64,
    pub(crate) rkey: u32,
    other_uses: [u32; 5],
    qp_type: u32,
    pub(crate) bind: Bind,
}

/// A buffer for one message of the other side.
#[repr(C)]
pub(crate) struct RecvRequest {
    pub(crate) wr_id: u64,
    pub(crate) next: *mut RecvRequest,
    pub(crate) sg_list: *mut Sge,
    pub(crate) num_sge: c_int,
}

/// The attributes of a queue pair, of which a few are used.
#[repr(C, align(8))]
pub(crate) struct QpAttr {
    before_class: [u8; 78],
    pub(crate) traffic_class: u8,
    before_reads: [u8; 47],
    pub(crate) max_rd_atomic: u8,
    before_timeout: [u8; 3],
    pub(crate) timeout: u8,
    after: [u8; 13],
}

/// Selects those attributes: `IBV_QP_AV`, `IBV_QP_TIMEOUT` and `IBV_QP_MAX_QP_RD_ATOMIC`.
pub(crate) const QP_ATTRIBUTES: c_int = 1 << 7 | 1 << 9 | 1 << 13;

/// The parameters for binding a window.
#[repr(C)]
pub(crate) struct Bind {
    pub(crate) mw: *mut Mw,
    pub(crate) rkey: u32,
    pub(crate) mr: *mut Mr,
    pub(crate) addr: u64,
    pub(crate) length: u64,
    pub(crate) access: c_uint,
}

/// The result of a posted operation.
#[repr(C)]
#[derive(Clone, Copy)]
pub(crate) struct WorkCompletion {
    pub(crate) wr_id: u64,
    pub(crate) status: c_uint,
    pub(crate) opcode: c_uint,
    pub(crate) vendor_err: u32,
    byte_len: u32,
    imm_data: u32,
    qp_num: u32,
    src_qp: u32,
    wc_flags: c_uint,
    pkey_index: u16,
    slid: u16,
    sl: u8,
    dlid_path_bits: u8,
}

/// The capacity of a queue pair in operations and pieces.
#[repr(C)]
pub(crate) struct QpCap {
    pub(crate) max_send_wr: u32,
    pub(crate) max_recv_wr: u32,
    pub(crate) max_send_sge: u32,
    pub(crate) max_recv_sge: u32,
    pub(crate) max_inline_data: u32,
}

/// The parameters for creating a queue pair.
#[repr(C)]
pub(crate) struct QpInitAttr {
    qp_context: *mut c_void,
    pub(crate) send_cq: *mut Cq,
    pub(crate) recv_cq: *mut Cq,
    srq: *mut c_void,
    pub(crate) cap: QpCap,
    pub(crate) qp_type: c_uint,
    pub(crate) sq_sig_all: c_int,
    pub(crate) comp_mask: u32,
    pub(crate) pd: *mut Pd,
    xrcd: *mut c_void,
    create_flags: u32,
    max_tso_header: u16,
    rwq_ind_tbl: *mut c_void,
    rx_hash: [u64; 3],
    source_qpn: u32,
    pub(crate) send_ops_flags: u64,
}

/// A queue pair with the newer operations. It begins with `ibv_qp`, whose length depends on the C
/// library's mutex.
#[repr(C)]
pub(crate) struct QpEx {
    qp_base: [u64; QP_WORDS],
    comp_mask: u64,
    pub(crate) wr_id: u64,
    pub(crate) wr_flags: c_uint,
    before_read: [usize; 4],
    pub(crate) wr_rdma_read: unsafe extern "C" fn(qp: *mut QpEx, rkey: u32, remote_addr: u64),
    pub(crate) wr_rdma_write: unsafe extern "C" fn(qp: *mut QpEx, rkey: u32, remote_addr: u64),
    write_imm: usize,
    pub(crate) wr_send: unsafe extern "C" fn(qp: *mut QpEx),
    before_inline: [usize; 5],
    pub(crate) wr_set_inline_data: unsafe extern "C" fn(qp: *mut QpEx, addr: *const c_void, length: usize),
    set_inline_data_list: usize,
    pub(crate) wr_set_sge: unsafe extern "C" fn(qp: *mut QpEx, lkey: u32, addr: u64, length: u32),
    set_sge_list: usize,
    pub(crate) wr_start: unsafe extern "C" fn(qp: *mut QpEx),
    pub(crate) wr_complete: unsafe extern "C" fn(qp: *mut QpEx) -> c_int,
    pub(crate) wr_abort: unsafe extern "C" fn(qp: *mut QpEx),
    pub(crate) wr_atomic_write:
        Option<unsafe extern "C" fn(qp: *mut QpEx, rkey: u32, remote_addr: u64, value: *const c_void)>,
    pub(crate) wr_flush: Option<
        unsafe extern "C" fn(
            qp: *mut QpEx,
            rkey: u32,
            remote_addr: u64,
            len: usize,
            placement: u8,
            level: u8,
        ),
    >,
}

/// The length of `ibv_qp`: its fields, a mutex and a condition variable of glibc, and a counter.
const QP_WORDS: usize = (64 + size_of::<libc::pthread_mutex_t>() + size_of::<libc::pthread_cond_t>() + 8) / 8;

/// Delivers events of the connection manager.
#[repr(C)]
pub(crate) struct EventChannel {
    pub(crate) fd: c_int,
}

/// A connection or a listener of the connection manager.
#[repr(C)]
pub(crate) struct CmId {
    pub(crate) verbs: *mut Context,
    pub(crate) channel: *mut EventChannel,
    context: *mut c_void,
    pub(crate) qp: *mut Qp,
}

/// The parameters of a connection request or of its acceptance.
#[repr(C)]
pub(crate) struct ConnParam {
    pub(crate) private_data: *const c_void,
    pub(crate) private_data_len: u8,
    pub(crate) responder_resources: u8,
    pub(crate) initiator_depth: u8,
    flow_control: u8,
    pub(crate) retry_count: u8,
    pub(crate) rnr_retry_count: u8,
    srq: u8,
    qp_num: u32,
}

/// An event of a connection.
#[repr(C)]
pub(crate) struct CmEvent {
    pub(crate) id: *mut CmId,
    listen_id: *mut CmId,
    pub(crate) event: c_uint,
    pub(crate) status: c_int,
    pub(crate) conn: ConnParam,
}

macro_rules! zeroed {
    ($($kind:ident)+) => {
        $(impl $kind {
            /// A value with every field 0, which is valid for each field.
            pub(crate) fn zeroed() -> Self {
                // SAFETY: all fields are integers or pointers, for which zero is valid.
                unsafe { std::mem::zeroed() }
            }
        })+
    };
}
zeroed!(DeviceAttr SendRequest WorkCompletion QpAttr QpInitAttr ConnParam);

pub(crate) const PS_TCP: c_int = 0x0106;
pub(crate) const QPT_RC: c_uint = 2;
pub(crate) const TRANSPORT_IWARP: c_int = 1;
pub(crate) const MW_TYPE_2: c_int = 2;
/// A flag of `QpInitAttr::comp_mask`: `pd` and `send_ops_flags` are set.
pub(crate) const ATTR_PD: u32 = 1;
pub(crate) const ATTR_SEND_OPS: u32 = 1 << 6;

/// A read depth that librdmacm replaces by the highest possible one.
pub(crate) const HIGHEST_DEPTH: u8 = 0xff;

/// Options of a connection.
pub(crate) mod option {
    use std::ffi::c_int;

    pub(crate) const LEVEL_ID: c_int = 0;
    pub(crate) const TOS: c_int = 0;
    pub(crate) const ACK_TIMEOUT: c_int = 3;
}

/// Access rights of registered memory.
pub(crate) mod access {
    use std::ffi::c_uint;

    pub(crate) const LOCAL_WRITE: c_uint = 1;
    pub(crate) const REMOTE_WRITE: c_uint = 1 << 1;
    pub(crate) const REMOTE_READ: c_uint = 1 << 2;
    pub(crate) const REMOTE_ATOMIC: c_uint = 1 << 3;
    pub(crate) const MW_BIND: c_uint = 1 << 4;
    pub(crate) const FLUSH_GLOBAL: c_uint = 1 << 8;
    pub(crate) const FLUSH_PERSISTENT: c_uint = 1 << 9;
}

/// Kinds of operations.
pub(crate) mod opcode {
    use std::ffi::c_uint;

    pub(crate) const RDMA_WRITE: c_uint = 0;
    pub(crate) const SEND: c_uint = 2;
    pub(crate) const RDMA_READ: c_uint = 4;
    pub(crate) const LOCAL_INV: c_uint = 7;
    pub(crate) const BIND_MW: c_uint = 8;
}

/// A flag of `SendRequest::send_flags`: the operation reports its completion.
pub(crate) const SIGNALED: c_uint = 1 << 1;
/// A flag of `SendRequest::send_flags`: the operation begins only after all earlier reads have
/// completed.
pub(crate) const FENCE: c_uint = 1;
/// A flag of `SendRequest::send_flags`: the bytes of a write are copied into the request.
pub(crate) const INLINE: c_uint = 1 << 3;

/// Operations that a queue pair is created for.
pub(crate) mod send_ops {
    pub(crate) const RDMA_WRITE: u64 = 1;
    pub(crate) const SEND: u64 = 1 << 2;
    pub(crate) const RDMA_READ: u64 = 1 << 4;
    pub(crate) const FLUSH: u64 = 1 << 11;
    pub(crate) const ATOMIC_WRITE: u64 = 1 << 12;
}

/// The type of a flush: the range becomes globally visible and survives loss of power.
pub(crate) const FLUSH_PERSISTENT: u8 = 2;
pub(crate) const FLUSH_RANGE: u8 = 0;

/// Events of the connection manager.
pub(crate) mod event {
    use std::ffi::c_uint;

    pub(crate) const ADDR_RESOLVED: c_uint = 0;
    pub(crate) const ROUTE_RESOLVED: c_uint = 2;
    pub(crate) const CONNECT_REQUEST: c_uint = 4;
    pub(crate) const REJECTED: c_uint = 8;
    pub(crate) const ESTABLISHED: c_uint = 9;
}

macro_rules! placed {
    ($($kind:ident { $($($field:ident).+ at $place:expr,)+ })+) => {
        const _: () = { $($(assert!(offset_of!($kind, $($field).+) == $place);)+)+ };
    };
}

/// By how many bytes the fields behind a mutex are shifted. A mutex has 48 bytes with glibc on
/// aarch64, and 40 on x86-64 or with musl.
#[cfg(target_pointer_width = "64")]
const MUTEX_EXTRA: usize = match cfg!(all(target_arch = "aarch64", target_env = "gnu")) {
    true => 8,
    false => 0,
};

#[cfg(target_pointer_width = "64")]
placed! {
    Context { ops.alloc_mw at 64, ops.dealloc_mw at 80, ops.poll_cq at 96, ops.req_notify_cq at 104, ops.post_send at 208, }
    DeviceAttr { max_qp_rd_atom at 144, max_qp_init_rd_atom at 156, }
    RecvRequest { sg_list at 16, num_sge at 24, }
    QpAttr { traffic_class at 78, max_rd_atomic at 126, timeout at 130, }
    Context { ops.post_recv at 216, abi_compat at 320 + MUTEX_EXTRA, }
    Mr { addr at 16, length at 24, lkey at 36, rkey at 40, }
    Mw { rkey at 16, }
    CompChannel { fd at 8, }
    SendRequest { opcode at 28, send_flags at 32, invalidate_rkey at 36, remote_addr at 40, rkey at 48, bind.mw at 80, bind.rkey at 88, bind.mr at 96, bind.access at 120, }
    WorkCompletion { status at 8, vendor_err at 16, }
    QpInitAttr { cap at 32, qp_type at 52, comp_mask at 60, pd at 64, send_ops_flags at 128, }
    QpEx { wr_id at 168 + MUTEX_EXTRA, wr_flags at 176 + MUTEX_EXTRA, }
    QpEx { wr_rdma_read at 216 + MUTEX_EXTRA, wr_rdma_write at 224 + MUTEX_EXTRA, }
    QpEx { wr_send at 240 + MUTEX_EXTRA, }
    QpEx { wr_set_inline_data at 288 + MUTEX_EXTRA, wr_set_sge at 304 + MUTEX_EXTRA, }
    QpEx { wr_start at 320 + MUTEX_EXTRA, wr_complete at 328 + MUTEX_EXTRA, }
    QpEx { wr_abort at 336 + MUTEX_EXTRA, wr_atomic_write at 344 + MUTEX_EXTRA, }
    Device { transport_type at 20, }
    CmId { channel at 8, qp at 24, }
    ConnParam { private_data_len at 8, responder_resources at 9, initiator_depth at 10, retry_count at 12, rnr_retry_count at 13, }
    CmEvent { event at 16, status at 20, conn at 24, }
}

#[cfg(target_pointer_width = "64")]
const _: () = assert!(
    size_of::<DeviceAttr>() == 400
        && offset_of!(DeviceAttr, capabilities) == 280
        && size_of::<Sge>() == 16
        && size_of::<SendRequest>() == 128
        && size_of::<WorkCompletion>() == 48
        && size_of::<QpAttr>() == 144
        && size_of::<QpInitAttr>() == 136
        && size_of::<ConnParam>() == 24
);
