//! Operations that are handed to the adapter together.
//!
//! Each call of the adapter's library rings a doorbell across the PCIe bus. So a small commit's
//! write, flush and read share one call.

#![allow(unsafe_code)]

use std::ffi::{c_int, c_uint};
use std::io;
use std::ptr;

use super::ffi::{self, Qp, QpEx, SendRequest, Sge, opcode};
use crate::verbs::offer::Remote;

/// One operation on the other side's memory.
#[derive(Clone, Copy)]
pub(crate) enum Work {
    /// Copies from registered memory to the other side. `behind_reads`: begins only after all
    /// earlier reads have completed.
    Write { local: Local, behind_reads: bool },
    /// Copies from the other side into registered memory. It reports its completion.
    Read { local: Local },
    /// Writes 8 bytes atomically at an aligned address: every reader sees the old or the new value,
    /// never a mix.
    Publish { value: [u8; 8] },
    /// Makes `len` bytes at the other side survive loss of power. It reports its completion.
    Flush { len: usize },
}

/// A range of this side's registered memory.
#[derive(Clone, Copy)]
pub(crate) struct Local {
    pub(super) address: usize,
    pub(super) len: usize,
    pub(super) key: u32,
}

/// The operations that the adapter does not have yet. The depth of the queue pair bounds them.
#[derive(Default)]
pub(super) struct Chain {
    links: Vec<Link>,
    /// Kept between calls, so that a commit allocates nothing. Empty outside of them.
    requests: Vec<SendRequest>,
    /// Longer writes make the adapter fetch their bytes, which is another round trip on the bus.
    pub(super) inline_bytes: u32,
    pub(super) inline_writes: u64,
}

struct Link {
    number: u64,
    flags: c_uint,
    remote: Remote,
    action: Action,
}

enum Action {
    Write(Sge),
    Read(Sge),
    Publish([u8; 8]),
    Flush(usize),
    Send(Sge),
}

impl Chain {
    pub(super) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    pub(super) fn push(&mut self, work: Work, remote: Remote, number: u64) {
        let (action, flags) = match work {
            Work::Write { local, behind_reads } => {
                let piece = local.piece();
                let is_inline = piece.length <= self.inline_bytes;
                self.inline_writes += u64::from(is_inline);
                let inline = if is_inline { ffi::INLINE } else { 0 };
                let fence = if behind_reads { ffi::FENCE } else { 0 };
                (Action::Write(piece), inline | fence)
            }
            Work::Read { local } => (Action::Read(local.piece()), ffi::SIGNALED),
            Work::Publish { value } => (Action::Publish(value), 0),
            Work::Flush { len } => (Action::Flush(len), ffi::SIGNALED),
        };
        self.links.push(Link {
            number,
            flags,
            remote,
            action,
        });
    }

    /// Adds a message, which the other side receives after the writes before it are placed.
    pub(super) fn push_message(&mut self, message: Local, reports: Option<u64>) {
        let piece = message.piece();
        let inline = if piece.length <= self.inline_bytes {
            ffi::INLINE
        } else {
            0
        };
        self.links.push(Link {
            number: reports.unwrap_or(0),
            flags: inline | reports.map_or(0, |_| ffi::SIGNALED),
            // The receiver chooses the address.
            remote: Remote { address: 0, key: 0 },
            action: Action::Send(piece),
        });
    }

    /// Hands all operations to the adapter. Returns the library's error number.
    ///
    /// # Safety
    /// `qp` must be a living queue pair that only this thread uses, and `extended` its interface to
    /// the newer operations. The memory of all operations must still be registered.
    pub(super) unsafe fn submit(&mut self, qp: *mut Qp, extended: Option<&mut QpEx>) -> io::Result<c_int> {
        let code = match (self.link_requests(), extended) {
            (true, _) => {
                let mut bad = ptr::null_mut();
                // SAFETY: the caller vouches for queue pair and memory. The requests and their
                // pieces stay in place during the call, which copies them.
                Ok(unsafe { ((*(*qp).context).ops.post_send)(qp, self.requests.as_mut_ptr(), &raw mut bad) })
            }
            // SAFETY: as the caller vouches.
            (false, Some(extended)) => unsafe { self.submit_extended(extended) },
            (false, None) => Err(io::ErrorKind::Unsupported.into()),
        };
        self.requests.clear();
        self.links.clear();
        code
    }

    /// Fills `requests` for `ibv_post_send`. Returns false if that lacks one of the operations.
    fn link_requests(&mut self) -> bool {
        for link in &mut self.links {
            let (opcode, piece) = match &mut link.action {
                Action::Write(piece) => (opcode::RDMA_WRITE, piece),
                Action::Read(piece) => (opcode::RDMA_READ, piece),
                Action::Send(piece) => (opcode::SEND, piece),
                Action::Publish(_) | Action::Flush(_) => return false,
            };
            let mut request = SendRequest::zeroed();
            (request.wr_id, request.opcode, request.send_flags) = (link.number, opcode, link.flags);
            (request.remote_addr, request.rkey) = (link.remote.address, link.remote.key);
            (request.sg_list, request.num_sge) = (piece, 1);
            self.requests.push(request);
        }
        let first = self.requests.as_mut_ptr();
        for next in 1..self.requests.len() {
            // SAFETY: both indices are within the vector.
            unsafe { (*first.add(next - 1)).next = first.add(next) };
        }
        true
    }

    /// # Safety
    /// As for [`submit`](Self::submit).
    unsafe fn submit_extended(&self, qp: &mut QpEx) -> io::Result<c_int> {
        // SAFETY: the operations lie between a start and a completion or abort, as the interface
        // wants it. It copies values and inline bytes immediately.
        unsafe {
            (qp.wr_start)(qp);
            for link in &self.links {
                (qp.wr_id, qp.wr_flags) = (link.number, link.flags);
                let Remote { key, address } = link.remote;
                match (&link.action, qp.wr_atomic_write, qp.wr_flush) {
                    (Action::Write(piece), ..) if link.flags & ffi::INLINE != 0 => {
                        (qp.wr_rdma_write)(qp, key, address);
                        (qp.wr_set_inline_data)(qp, piece.start(), piece.length as usize);
                    }
                    (Action::Write(piece), ..) => {
                        (qp.wr_rdma_write)(qp, key, address);
                        (qp.wr_set_sge)(qp, piece.lkey, piece.addr, piece.length);
                    }
                    (Action::Send(piece), ..) if link.flags & ffi::INLINE != 0 => {
                        (qp.wr_send)(qp);
                        (qp.wr_set_inline_data)(qp, piece.start(), piece.length as usize);
                    }
                    (Action::Send(piece), ..) => {
                        (qp.wr_send)(qp);
                        (qp.wr_set_sge)(qp, piece.lkey, piece.addr, piece.length);
                    }
                    (Action::Read(piece), ..) => {
                        (qp.wr_rdma_read)(qp, key, address);
                        (qp.wr_set_sge)(qp, piece.lkey, piece.addr, piece.length);
                    }
                    (Action::Publish(value), Some(write), _) => {
                        write(qp, key, address, value.as_ptr().cast())
                    }
                    (Action::Flush(len), _, Some(flush)) => {
                        flush(qp, key, address, *len, ffi::FLUSH_PERSISTENT, ffi::FLUSH_RANGE);
                    }
                    (Action::Publish(_) | Action::Flush(_), ..) => {
                        (qp.wr_abort)(qp);
                        return Err(io::ErrorKind::Unsupported.into());
                    }
                }
            }
            Ok((qp.wr_complete)(qp))
        }
    }
}

impl Local {
    pub(crate) fn len(self) -> usize {
        self.len
    }

    /// Takes off the first `len` bytes. Panics if it has fewer.
    pub(crate) fn split_to(&mut self, len: usize) -> Self {
        let first = Self { len, ..*self };
        self.len = self.len.checked_sub(len).expect("callers stay inside");
        self.address += len;
        first
    }

    /// Panics for 4 GiB or more.
    pub(super) fn piece(self) -> Sge {
        Sge {
            addr: self.address as u64,
            length: u32::try_from(self.len).expect("operations are far shorter"),
            lkey: self.key,
        }
    }
}

impl Sge {
    #[allow(clippy::cast_possible_truncation, reason = "the address was a pointer")]
    fn start(&self) -> *const std::ffi::c_void {
        ptr::with_exposed_provenance(self.addr as usize)
    }
}
