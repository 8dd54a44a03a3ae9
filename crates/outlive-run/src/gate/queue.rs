//! A queue of netfilter. The kernel keeps the packets, and tells only their numbers.
//!
//! It drops a packet if the queue is full or has no reader, and drops all when the reader ends.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use netlink_packet_core::{DefaultNla, NLM_F_ACK};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily, NetfilterSubsystem,
};
use rustix::io::Errno;
use rustix::net::{RecvFlags, netlink, sockopt};

use super::hooks::Word;
use crate::netlink::{Netlink, value_of};

/// Packets that may wait. Further ones are dropped, and TCP sends them again.
const MOST_PACKETS: u32 = 1 << 16;
/// Room for the kernel's messages about packets that were not read yet.
const UNREAD_BYTES: usize = 16 << 20;
/// Packets that are read at once. The first of them waits while the others are read.
const BATCH: u64 = 256;

// From linux/netfilter/nfnetlink_queue.h.
const NFNL_SUBSYS_QUEUE: u8 = 3;
const NFQNL_MSG_CONFIG: u8 = 2;
const NFQNL_MSG_VERDICT_BATCH: u8 = 3;
const NFQA_PACKET_HDR: u16 = 1;
const NFQA_VERDICT_HDR: u16 = 2;
const NFQA_CFG_CMD: u16 = 1;
const NFQA_CFG_PARAMS: u16 = 2;
const NFQA_CFG_QUEUE_MAXLEN: u16 = 3;
const NFQA_CFG_MASK: u16 = 4;
const NFQA_CFG_FLAGS: u16 = 5;
const NFQNL_CFG_CMD_BIND: u8 = 1;
const NFQNL_CFG_CMD_UNBIND: u8 = 2;
const NFQNL_COPY_META: u8 = 1;
/// A large packet stays whole, instead of being cut into segments.
const NFQA_CFG_F_GSO: u32 = 1 << 2;
const NF_DROP: u32 = 0;
pub(super) const NF_ACCEPT: u32 = 1;

pub(super) struct Queue {
    number: u16,
    socket: Netlink,
    /// The last packet that was read.
    newest: AtomicU32,
    is_closed: AtomicBool,
}

/// Packets that were read together.
#[derive(Clone, Copy, Default)]
pub(super) struct Packets {
    pub(super) count: u64,
    /// The hooks' count of queued packets, before the queue was found empty. Otherwise zero.
    pub(super) counted: u64,
    last: u32,
}

impl Queue {
    /// Becomes the reader of a queue in this thread's network namespace. Fails with `EPERM` if the
    /// queue has a reader.
    pub(super) fn bind(number: u16) -> io::Result<Self> {
        let queue = Self {
            number,
            socket: Netlink::open(netlink::NETFILTER)?,
            newest: 0.into(),
            is_closed: false.into(),
        };
        // In a user namespace, the usual size must do.
        let _ = sockopt::set_socket_recv_buffer_size_force(&queue.socket, UNREAD_BYTES);
        let settings: [(u16, &[u8]); 5] = [
            (NFQA_CFG_CMD, &[NFQNL_CFG_CMD_BIND, 0, 0, 0]),
            (NFQA_CFG_PARAMS, &[0, 0, 0, 0, NFQNL_COPY_META]),
            (NFQA_CFG_QUEUE_MAXLEN, &MOST_PACKETS.to_be_bytes()),
            (NFQA_CFG_MASK, &NFQA_CFG_F_GSO.to_be_bytes()),
            (NFQA_CFG_FLAGS, &NFQA_CFG_F_GSO.to_be_bytes()),
        ];
        queue
            .socket
            .call([(queue.message(NFQNL_MSG_CONFIG, &settings), 0)])?;
        Ok(queue)
    }

    pub(super) fn number(&self) -> u16 {
        self.number
    }

    /// Waits for packets. Returns `None` once the queue is closed.
    pub(super) fn read(&self, buffer: &mut Vec<u8>, queued: &Word) -> io::Result<Option<Packets>> {
        let mut packets = Packets::default();
        while packets.count < BATCH && !self.is_closed.load(Ordering::Acquire) {
            let flags = match packets.count {
                0 => RecvFlags::empty(),
                _ => RecvFlags::DONTWAIT,
            };
            let counted = queued.get();
            match self.socket.receive(buffer, flags) {
                // A failure concerns a verdict on packets that the kernel has dropped meanwhile.
                Ok(messages) => {
                    for last in messages.into_iter().flatten().filter_map(packet_in) {
                        (packets.count, packets.last) = (packets.count + 1, last);
                        self.newest.store(last, Ordering::Relaxed);
                    }
                }
                Err(error) => match Errno::from_io_error(&error) {
                    Some(Errno::AGAIN) => return Ok(Some(Packets { counted, ..packets })),
                    // The kernel has dropped packets, for lack of room for their messages.
                    Some(Errno::NOBUFS) => {}
                    _ => return Err(error),
                },
            }
        }
        Ok((packets.count > 0).then_some(packets))
    }

    /// Sends these packets on, and all earlier ones.
    pub(super) fn release(&self, packets: Packets) -> io::Result<()> {
        self.decide_through(packets.last, NF_ACCEPT)
    }

    /// Sends all packets on, also those that were not read.
    pub(super) fn release_all(&self) -> io::Result<()> {
        self.decide_through(self.beyond_all(), NF_ACCEPT)
    }

    pub(super) fn drop_all(&self) -> io::Result<()> {
        self.decide_through(self.beyond_all(), NF_DROP)
    }

    /// The numbers wrap, and the kernel compares them within half of their range.
    fn beyond_all(&self) -> u32 {
        self.newest.load(Ordering::Relaxed).wrapping_add(1 << 30)
    }

    fn decide_through(&self, last: u32, verdict: u32) -> io::Result<()> {
        let verdict = [verdict, last].map(u32::to_be_bytes);
        let verdict = self.message(
            NFQNL_MSG_VERDICT_BATCH,
            &[(NFQA_VERDICT_HDR, verdict.as_flattened())],
        );
        self.socket.send([(verdict, 0)])
    }

    /// Drops the packets that wait, and wakes the thread that reads.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        let unbind = self.message(
            NFQNL_MSG_CONFIG,
            &[(NFQA_CFG_CMD, &[NFQNL_CFG_CMD_UNBIND, 0, 0, 0])],
        );
        // Otherwise the queue ends with its socket.
        drop(self.socket.send([(unbind, NLM_F_ACK)]));
    }

    fn message(&self, message_type: u8, attributes: &[(u16, &[u8])]) -> NetfilterMessage {
        let attributes = attributes
            .iter()
            .map(|(kind, value)| DefaultNla::new(*kind, value.to_vec()));
        NetfilterMessage::new(
            NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, self.number),
            NetfilterMessageInner::Other {
                subsys: NetfilterSubsystem::Other(NFNL_SUBSYS_QUEUE),
                message_type,
                attributes: attributes.collect(),
            },
        )
    }
}

/// The number of the packet that a message announces.
fn packet_in(message: NetfilterMessage) -> Option<u32> {
    let NetfilterMessageInner::Other { attributes, .. } = message.inner else {
        return None;
    };
    let header = attributes.iter().find_map(|it| value_of(it, NFQA_PACKET_HDR));
    header.map(u32::from_be_bytes)
}
