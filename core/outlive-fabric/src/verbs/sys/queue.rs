//! A queue pair and its completion queue, for one-sided operations and short messages.

#![allow(unsafe_code)]

use std::ffi::c_int;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::time::Duration;

use super::chain::{Chain, Local, Work};
use super::cm::Id;
use super::domain::{Registration, Window};
use super::ffi::{
    self, CompChannel, Cq, QpAttr, QpEx, QpInitAttr, RecvRequest, SendRequest, WorkCompletion, opcode,
    send_ops,
};
use super::{Domain, last, told};
use crate::verbs::PathSettings;
use crate::verbs::offer::Remote;

/// The most completions that one call takes.
const TAKEN: u8 = 32;
/// Events that are acknowledged together, because each acknowledgement takes a lock.
const EVENTS: u32 = 64;
/// The lengths of inline writes to ask for, until the adapter accepts one. The first holds a set's
/// header and a small update. No call tells an adapter's limit.
const INLINE_BYTES: [u32; 3] = [256, 96, 0];
/// The number that tells the completion of a receive from those of operations.
const RECEIVE: u64 = u64::MAX;

/// An operation has completed, and with it all operations posted before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ended {
    /// The number that was given to `post`.
    pub(crate) number: u64,
    /// `None` on success; else the adapter's status, after which the queue pair accepts no more
    /// operations.
    pub(crate) failure: Option<u32>,
}

/// The queue pair of a reliable connection.
///
/// Memory that a posted operation uses must stay registered until the operation has completed. So
/// the owner of a queue keeps the [`Registration`]s in fields after it, which are dropped later.
pub(crate) struct Queue {
    id: Id,
    cq: NonNull<Cq>,
    events: NonNull<CompChannel>,
    unacknowledged: u32,
    /// The interface to the newer operations, if both library and adapter support them.
    extended: Option<NonNull<QpEx>>,
    chain: Chain,
    received: u64,
    /// Must be dropped after everything that was created in it.
    domain: Arc<Domain>,
}

// SAFETY: libibverbs may be called from any thread, and one value is used by one thread at a time.
unsafe impl Send for Queue {}

impl Queue {
    /// Creates the queue pair of `id`, with room for `depth` operations and `receives` buffers.
    pub(crate) fn new(id: Id, domain: &Arc<Domain>, depth: u32, receives: u32) -> io::Result<Self> {
        let library = id.library;
        // SAFETY: the adapter is open.
        let events = unsafe { (library.ibv_create_comp_channel)(domain.context()) };
        let events = NonNull::new(events).ok_or_else(|| last("no channel for completions"))?;
        let entries = c_int::try_from(depth + receives).map_err(io::Error::other)?;
        // SAFETY: adapter and channel live; there is no context to give along.
        let cq = unsafe {
            (library.ibv_create_cq)(domain.context(), entries, ptr::null_mut(), events.as_ptr(), 0)
        };
        let Some(cq) = NonNull::new(cq) else {
            let error = last("no completion queue");
            // SAFETY: made above, and nothing uses it.
            unsafe { (library.ibv_destroy_comp_channel)(events.as_ptr()) };
            return Err(error);
        };
        let mut queue = Self {
            id,
            cq,
            events,
            unacknowledged: 0,
            extended: None,
            chain: Chain::default(),
            received: 0,
            domain: Arc::clone(domain),
        };
        rustix::io::ioctl_fionbio(queue.as_fd(), true)?;
        queue.make(domain, depth, receives)?;
        Ok(queue)
    }

    fn make(&mut self, domain: &Arc<Domain>, depth: u32, receives: u32) -> io::Result<()> {
        let newer = send_ops::RDMA_WRITE
            | send_ops::RDMA_READ
            | send_ops::SEND
            | send_ops::FLUSH
            | send_ops::ATOMIC_WRITE;
        let wishes = [newer, 0].map(|send_ops| INLINE_BYTES.map(|inline_bytes| (send_ops, inline_bytes)));
        for &(send_ops, inline_bytes) in wishes.as_flattened() {
            let mut attr = QpInitAttr::zeroed();
            (attr.send_cq, attr.recv_cq) = (self.cq.as_ptr(), self.cq.as_ptr());
            (attr.cap.max_send_wr, attr.cap.max_recv_wr) = (depth, receives.max(1));
            (attr.cap.max_send_sge, attr.cap.max_recv_sge) = (1, 1);
            attr.cap.max_inline_data = inline_bytes;
            attr.qp_type = ffi::QPT_RC;
            (attr.comp_mask, attr.pd) = (ffi::ATTR_PD, domain.pd());
            if send_ops != 0 {
                attr.comp_mask |= ffi::ATTR_SEND_OPS;
                attr.send_ops_flags = send_ops;
            }
            // SAFETY: identifier, queues and domain live, and belong to the same adapter.
            let code = unsafe { (self.id.library.rdma_create_qp_ex)(self.id.raw(), &raw mut attr) };
            if code == 0 {
                // SAFETY: the queue pair was just made.
                let extended =
                    (send_ops != 0).then(|| unsafe { (self.id.library.ibv_qp_to_qp_ex)(self.id.qp()) });
                self.extended = extended.and_then(NonNull::new);
                self.chain.inline_bytes = inline_bytes;
                return Ok(());
            }
        }
        Err(last("no queue pair"))
    }

    pub(crate) fn domain(&self) -> &Arc<Domain> {
        &self.domain
    }

    pub(crate) fn id(&self) -> &Id {
        &self.id
    }

    /// Whether it supports flushes, which make bytes at the other side survive loss of power.
    pub(crate) fn can_flush(&self) -> bool {
        // SAFETY: the queue pair lives.
        let has = self
            .extended
            .is_some_and(|extended| unsafe { extended.as_ref() }.wr_flush.is_some());
        has && self.domain.adapter().capabilities().can_flush()
    }

    /// Notes `work` for the next [`submit`](Self::submit). If it reports its completion, it does so
    /// with `number`. A completion also covers all operations before it.
    pub(crate) fn post(&mut self, work: Work, remote: Remote, number: u64) {
        self.chain.push(work, remote, number);
    }

    /// Notes a message for the next [`submit`](Self::submit). It `reports` its completion with that
    /// number. The other side must have a buffer for it.
    pub(crate) fn send(&mut self, message: Local, reports: Option<u64>) {
        self.chain.push_message(message, reports);
    }

    /// Gives the adapter a buffer for one message. Buffers are filled in this order.
    pub(crate) fn receive_into(&mut self, buffer: Local) -> io::Result<()> {
        let qp = NonNull::new(self.id.qp())
            .ok_or(io::ErrorKind::NotConnected)?
            .as_ptr();
        let (mut piece, mut bad) = (buffer.piece(), ptr::null_mut());
        let mut request = RecvRequest {
            wr_id: RECEIVE,
            next: ptr::null_mut(),
            sg_list: &raw mut piece,
            num_sge: 1,
        };
        // SAFETY: the queue pair lives, and the call copies the request. The buffer is registered,
        // and outlives the queue pair, as this type demands.
        match unsafe { ((*(*qp).context).ops.post_recv)(qp, &raw mut request, &raw mut bad) } {
            0 => Ok(()),
            code => Err(told("the adapter takes no buffer for a message", code)),
        }
    }

    /// How many messages had arrived at the last [`take_ended`](Self::take_ended).
    pub(crate) fn received(&self) -> u64 {
        self.received
    }

    /// As [`take_ended`](Self::take_ended), for a caller that only wants messages.
    pub(crate) fn poll_messages(&mut self) -> io::Result<()> {
        match self.take_ended()?.and_then(|ended| ended.failure) {
            Some(status) => Err(io::Error::other(format!(
                "the adapter ended the connection (status {status})"
            ))),
            None => Ok(()),
        }
    }

    pub(crate) fn settings(&self) -> io::Result<PathSettings> {
        let qp = NonNull::new(self.id.qp())
            .ok_or(io::ErrorKind::NotConnected)?
            .as_ptr();
        let (mut attr, mut initial) = (QpAttr::zeroed(), QpInitAttr::zeroed());
        // SAFETY: the queue pair lives. Both structures are at least as long as ibv_query_qp(3)
        // expects.
        match unsafe {
            (self.id.library.ibv_query_qp)(qp, &raw mut attr, ffi::QP_ATTRIBUTES, &raw mut initial)
        } {
            0 => Ok(PathSettings {
                ack_timeout: Duration::from_nanos(4096 << attr.timeout.min(31)),
                read_depth: attr.max_rd_atomic,
                traffic_class: attr.traffic_class,
            }),
            code => Err(told("the adapter does not report its settings", code)),
        }
    }

    /// Hands the noted operations to the adapter, in one call. Returns whether there were any.
    pub(crate) fn submit(&mut self) -> io::Result<bool> {
        if self.chain.is_empty() {
            return Ok(false);
        }
        if self.id.qp().is_null() {
            return Err(io::ErrorKind::NotConnected.into());
        }
        // SAFETY: the queue pair lives, and only this thread uses it. What the operations name is
        // registered, and outlives the queue pair, as this type demands.
        let code = unsafe {
            let extended = self.extended.map(|mut extended| extended.as_mut());
            self.chain.submit(self.id.qp(), extended)?
        };
        match code {
            0 => Ok(true),
            code => Err(told("an operation cannot be posted to the adapter", code)),
        }
    }

    /// How many writes have carried their bytes in the request.
    pub(crate) fn inline_writes(&self) -> u64 {
        self.chain.inline_writes
    }

    /// Gives the other side access to a range of registered memory, under the window's next key. It
    /// reports its completion with `number`.
    pub(crate) fn bind(
        &mut self,
        window: &Window,
        (memory, at, len): (&Registration, usize, usize),
        writable: bool,
        number: u64,
    ) -> io::Result<()> {
        let mut request = SendRequest::zeroed();
        request.opcode = opcode::BIND_MW;
        request.bind.mw = window.mw();
        request.bind.rkey = window.next_key();
        request.bind.mr = memory.mr();
        request.bind.addr = memory.mapping().address(at);
        request.bind.length = len as u64;
        let write = ffi::access::REMOTE_WRITE | ffi::access::REMOTE_ATOMIC;
        request.bind.access = ffi::access::REMOTE_READ | if writable { write } else { 0 };
        self.post_for_window(request, number)
    }

    /// Ends the access that a window has given to the other side, after the reads in progress. It
    /// reports its completion with `number`.
    pub(crate) fn invalidate(&mut self, window: &Window, number: u64) -> io::Result<()> {
        let mut request = SendRequest::zeroed();
        (request.opcode, request.send_flags) = (opcode::LOCAL_INV, ffi::FENCE);
        request.invalidate_rkey = window.key();
        self.post_for_window(request, number)
    }

    fn post_for_window(&mut self, mut request: SendRequest, number: u64) -> io::Result<()> {
        request.wr_id = number;
        request.send_flags |= ffi::SIGNALED;
        let mut bad = ptr::null_mut();
        // SAFETY: the queue pair lives. The request and what it names live during the call, which
        // copies it.
        let code = unsafe {
            let qp = self.id.qp();
            ((*(*qp).context).ops.post_send)(qp, &raw mut request, &raw mut bad)
        };
        match code {
            0 => Ok(()),
            code => Err(told("the adapter refuses to change a window", code)),
        }
    }

    /// Whether it supports atomic writes of 8 bytes.
    pub(crate) fn can_publish(&self) -> bool {
        // SAFETY: the queue pair lives.
        let has = self
            .extended
            .is_some_and(|extended| unsafe { extended.as_ref() }.wr_atomic_write.is_some());
        has && self.domain.adapter().capabilities().can_publish()
    }

    /// The last completed operation, or the first failed one; `None` if there is no new completion.
    pub(crate) fn take_ended(&mut self) -> io::Result<Option<Ended>> {
        let mut last = None;
        let mut taken = [WorkCompletion::zeroed(); TAKEN as usize];
        loop {
            // SAFETY: the queue lives, and there is room for as many as are asked for.
            let count = unsafe {
                let cq = self.cq.as_ptr();
                ((*(*cq).context).ops.poll_cq)(cq, TAKEN.into(), taken.as_mut_ptr())
            };
            let count =
                usize::try_from(count).map_err(|_| io::Error::other("completions cannot be taken"))?;
            for completion in &taken[..count] {
                let ended = Ended {
                    number: completion.wr_id,
                    failure: (completion.status != 0).then_some(completion.status),
                };
                if ended.failure.is_some() {
                    return Ok(Some(ended));
                }
                match ended.number {
                    RECEIVE => self.received += 1,
                    _ => last = Some(ended),
                }
            }
            if count < TAKEN.into() {
                return Ok(last);
            }
        }
    }

    /// Makes the next completion signal the descriptor. Earlier completions do not signal it, so
    /// call [`take_ended`](Self::take_ended) once more after this. A signalled descriptor stays
    /// readable until the next call.
    pub(crate) fn arm(&mut self) -> io::Result<()> {
        loop {
            let (mut cq, mut context) = (ptr::null_mut(), ptr::null_mut());
            // SAFETY: the channel lives and does not block; both places take a result.
            let code = unsafe {
                (self.id.library.ibv_get_cq_event)(self.events.as_ptr(), &raw mut cq, &raw mut context)
            };
            if code != 0 {
                break;
            }
            self.unacknowledged += 1;
        }
        if self.unacknowledged >= EVENTS {
            self.acknowledge();
        }
        // SAFETY: the queue lives.
        let code = unsafe {
            let cq = self.cq.as_ptr();
            ((*(*cq).context).ops.req_notify_cq)(cq, 0)
        };
        if code == 0 {
            return Ok(());
        }
        Err(told("completions cannot be waited for", code))
    }

    /// When this returns, the adapter neither sends nor receives anything more for this connection.
    /// It does not wait for the other side. No window may be changed afterwards.
    pub(crate) fn halt(&mut self) {
        self.extended = None;
        if self.id.qp().is_null() {
            return;
        }
        // SAFETY: the queue pair lives. It is destroyed once, because that sets it to null.
        unsafe {
            // Notifies the other side. If that is gone, the error does not matter.
            let _ = (self.id.library.rdma_disconnect)(self.id.raw());
            (self.id.library.rdma_destroy_qp)(self.id.raw());
        }
    }

    fn acknowledge(&mut self) {
        // SAFETY: exactly this many events of the queue were taken since the last acknowledgement.
        unsafe { (self.id.library.ibv_ack_cq_events)(self.cq.as_ptr(), self.unacknowledged) };
        self.unacknowledged = 0;
    }
}

impl AsFd for Queue {
    /// Readable when there are completions, once it was [armed](Self::arm).
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the descriptor is open for as long as the channel lives, which is borrowed.
        unsafe { BorrowedFd::borrow_raw(self.events.as_ref().fd) }
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.halt();
        let library = self.id.library;
        // SAFETY: each is destroyed once, users before what they use; all events are acknowledged,
        // or destroying would wait for ever.
        unsafe {
            self.acknowledge();
            (library.ibv_destroy_cq)(self.cq.as_ptr());
            (library.ibv_destroy_comp_channel)(self.events.as_ptr());
        }
    }
}
