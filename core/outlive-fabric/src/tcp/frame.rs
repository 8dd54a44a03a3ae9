//! Frames of the data plane: pure encoding and decoding, no socket.
//!
//! An initiator sends 32-byte operation headers; a write's payload follows its header. A target
//! answers with 16-byte headers, in the order of the operations. Byte diagrams:
//! `docs/internals/protocol.md`. Decoders accept any bytes. They return `None` until a whole header
//! has arrived, and a [`FrameError`] for anything that violates the protocol. They never allocate.

use thiserror::Error;
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::proof::PROOF_BYTES;
use crate::{PersistMethod, RemoteKey, TicketId};

/// Bytes of an operation's header.
pub const OP_HEADER_BYTES: usize = 32;
/// Bytes of an answer's header.
pub const ANSWER_HEADER_BYTES: usize = 16;
/// The longest payload after one answer header. Replies to reads come in parts no longer than this.
pub const MAX_ANSWER_PAYLOAD_BYTES: u32 = 1 << 20;

/// Tells a target that caches that the initiator makes [requests](crate::verbs::requests). It has
/// the form of an operation's header, but no number and no answer.
pub(super) const MAKES_REQUESTS: [u8; OP_HEADER_BYTES] = {
    let mut header = [0; OP_HEADER_BYTES];
    (header[0], header[1], header[2]) = (b'O', b'L', 11);
    header
};

const OP_MAGIC: u16 = u16::from_le_bytes(*b"OL");
const ANSWER_MAGIC: u16 = u16::from_le_bytes(*b"LO");
const FLAG_LAST: u8 = 1;

/// An operation that an initiator requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    /// Place the `len` bytes that follow the header.
    Write {
        /// The range to write to.
        key: RemoteKey,
        /// The offset in it.
        offset: u64,
        /// The length in bytes.
        len: u64,
    },
    /// Send `len` bytes back.
    Read {
        /// The range to read.
        key: RemoteKey,
        /// The offset in it.
        offset: u64,
        /// The length in bytes.
        len: u64,
    },
    /// Send the CRC-32C of `len` bytes back.
    Checksum {
        /// The range to read.
        key: RemoteKey,
        /// The offset in it.
        offset: u64,
        /// The length in bytes.
        len: u64,
    },
    /// Make earlier writes persistent.
    Persist {
        /// The range that contains them.
        key: RemoteKey,
        /// The offset in it.
        offset: u64,
        /// The length in bytes.
        len: u64,
    },
    /// A write longer than the target accepts. Only its number and length are sent, so that its
    /// refusal keeps its place in the order.
    Oversize {
        /// The length in bytes that the write would have had.
        len: u64,
    },
    /// Give the initiator's adapter access to the ranges of this connection. Answered like a read.
    Attach(AttachStep),
    /// Redeem another ticket: from the next operation on, the connection has the rights of that
    /// ticket and no others. The [proof](crate::proof) that the initiator knows its secret follows
    /// the header. Answered like a read, with a welcome.
    Redeem {
        /// The ticket.
        ticket: TicketId,
    },
    /// Report whether the [writer](crate::Pulse) of a range's region is alive. Answered like a
    /// read. Sent only to a target that has offered it.
    Pulse {
        /// The range.
        key: RemoteKey,
    },
    /// The initiator is done: answer the outstanding operations and close. Has no answer of its
    /// own.
    Close,
}

/// The steps of giving an admitted connection another way to the memory: adapters, or
/// [shared memory](crate::local).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttachStep {
    /// Send the port on which the target's adapter accepts connections, and expect one.
    Ask = 1,
    /// Accept the connection, and send the ranges that it may reach.
    Take = 2,
    /// Say where a process on the target's host can read the memory.
    LocalReads = 3,
    /// The same, for writing.
    LocalWrites = 4,
}

impl AttachStep {
    /// The length of its answer in bytes.
    pub fn answer_bytes(self) -> usize {
        match self {
            Self::Ask => size_of::<u16>(),
            Self::Take | Self::LocalReads | Self::LocalWrites => crate::verbs::ANSWER_BYTES,
        }
    }
}

/// An operation's header: the operation, and the low 32 bits of its number. Numbers count from 1
/// without a gap, so a tag that does not continue them reveals a corrupt stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpFrame {
    /// Low 32 bits of the operation's number.
    pub tag: u32,
    /// The operation.
    pub op: Op,
}

/// An answer of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Every operation not yet answered up to and including `through` is a write that was placed.
    Placed {
        /// The number of the last one.
        through: u64,
    },
    /// The next part of a read; `len` bytes follow.
    ReadPart {
        /// The read's number.
        op: u64,
        /// Bytes that follow the header.
        len: u32,
        /// Whether this part completes the read.
        last: bool,
    },
    /// The CRC-32C of the requested bytes.
    Checksum {
        /// The operation's number.
        op: u64,
        /// The checksum.
        value: u32,
    },
    /// A persist was carried out.
    Persistent {
        /// Its number.
        op: u64,
        /// How the bytes were made persistent.
        method: PersistMethod,
    },
    /// An operation was refused; a [`reason`](super::reason) of `len` bytes follows.
    Refused {
        /// Its number.
        op: u64,
        /// Bytes that follow the header.
        len: u32,
    },
    /// The target is still working on the operation that it answers next. Sent only to an initiator
    /// that has declared support for it.
    AtWork,
    /// The target stops the connection; a [`reason`](super::reason) of `len` bytes follows, and
    /// nothing after.
    Stopped {
        /// Bytes that follow the header.
        len: u32,
    },
}

/// Bytes that violate the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The header does not begin with the magic.
    #[error("a frame begins with {0:#06x}, not with the protocol's magic")]
    Magic(u16),
    /// No frame has this kind.
    #[error("unknown frame kind {0}")]
    Kind(u8),
    /// Flags, or fields that this kind does not use, are not zero.
    #[error("a frame of kind {0} sets what that kind leaves zero")]
    Reserved(u8),
    /// More bytes than a frame of this kind may carry.
    #[error("a frame of kind {kind} announces {len} bytes")]
    Length {
        /// The frame's kind.
        kind: u8,
        /// Bytes announced.
        len: u32,
    },
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawOp {
    magic: U16,
    kind: u8,
    flags: u8,
    tag: U32,
    key: U64,
    offset: U64,
    len: U64,
}
const _: () = assert!(size_of::<RawOp>() == OP_HEADER_BYTES);

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawAnswer {
    magic: U16,
    kind: u8,
    flags: u8,
    len: U32,
    op: U64,
}
const _: () = assert!(size_of::<RawAnswer>() == ANSWER_HEADER_BYTES);

const WRITE: u8 = 1;
const READ: u8 = 2;
const PERSIST: u8 = 3;
const OVERSIZE: u8 = 4;
const CLOSE: u8 = 5;
const CHECKSUM: u8 = 6;
const ATTACH: u8 = 7;
const REDEEM: u8 = 8;
const PULSE: u8 = 9;

const PLACED: u8 = 1;
const READ_PART: u8 = 2;
const PERSISTENT: u8 = 3;
const REFUSED: u8 = 4;
const STOPPED: u8 = 5;
const CHECKSUMMED: u8 = 6;
const KEEPALIVE: u8 = 7;

impl OpFrame {
    /// The header's bytes.
    pub fn encode(&self) -> [u8; OP_HEADER_BYTES] {
        let (kind, key, offset, len) = match self.op {
            Op::Write { key, offset, len } => (WRITE, key.0, offset, len),
            Op::Read { key, offset, len } => (READ, key.0, offset, len),
            Op::Checksum { key, offset, len } => (CHECKSUM, key.0, offset, len),
            Op::Persist { key, offset, len } => (PERSIST, key.0, offset, len),
            Op::Oversize { len } => (OVERSIZE, 0, 0, len),
            Op::Attach(step) => (ATTACH, 0, step as u64, 0),
            Op::Redeem { ticket } => {
                let [key, offset] = halves(ticket);
                (REDEEM, key, offset, PROOF_BYTES as u64)
            }
            Op::Pulse { key } => (PULSE, key.0, 0, 0),
            Op::Close => (CLOSE, 0, 0, 0),
        };
        let raw = RawOp {
            magic: OP_MAGIC.into(),
            kind,
            flags: 0,
            tag: self.tag.into(),
            key: key.into(),
            offset: offset.into(),
            len: len.into(),
        };
        zerocopy::transmute!(raw)
    }

    /// The header at the start of `bytes`, or `None` until all of it is there.
    ///
    /// # Errors
    /// [`FrameError`]: the connection cannot go on.
    pub fn decode(bytes: &[u8]) -> Result<Option<Self>, FrameError> {
        let Ok((raw, _)) = RawOp::ref_from_prefix(bytes) else {
            return Ok(None);
        };
        if raw.magic.get() != OP_MAGIC {
            return Err(FrameError::Magic(raw.magic.get()));
        }
        let (key, offset, len) = (RemoteKey(raw.key.get()), raw.offset.get(), raw.len.get());
        let op = match raw.kind {
            WRITE => Op::Write { key, offset, len },
            READ => Op::Read { key, offset, len },
            CHECKSUM => Op::Checksum { key, offset, len },
            PERSIST => Op::Persist { key, offset, len },
            OVERSIZE if key.0 == 0 && offset == 0 => Op::Oversize { len },
            CLOSE if key.0 == 0 && offset == 0 && len == 0 => Op::Close,
            ATTACH if key.0 == 0 && offset == 1 && len == 0 => Op::Attach(AttachStep::Ask),
            ATTACH if key.0 == 0 && offset == 2 && len == 0 => Op::Attach(AttachStep::Take),
            ATTACH if key.0 == 0 && offset == 3 && len == 0 => Op::Attach(AttachStep::LocalReads),
            ATTACH if key.0 == 0 && offset == 4 && len == 0 => Op::Attach(AttachStep::LocalWrites),
            PULSE if offset == 0 && len == 0 => Op::Pulse { key },
            REDEEM if len == PROOF_BYTES as u64 => Op::Redeem {
                ticket: ticket_of(key.0, offset),
            },
            OVERSIZE | CLOSE | ATTACH | REDEEM | PULSE => return Err(FrameError::Reserved(raw.kind)),
            kind => return Err(FrameError::Kind(kind)),
        };
        if raw.flags != 0 {
            return Err(FrameError::Reserved(raw.kind));
        }
        Ok(Some(Self {
            tag: raw.tag.get(),
            op,
        }))
    }
}

/// A ticket's id as encoded in a header, in the places of key and offset.
fn halves(TicketId(id): TicketId) -> [u64; 2] {
    let halves: [U64; 2] = zerocopy::transmute!(id);
    halves.map(U64::get)
}

fn ticket_of(key: u64, offset: u64) -> TicketId {
    TicketId(zerocopy::transmute!([U64::new(key), U64::new(offset)]))
}

impl Answer {
    /// Bytes that follow the header.
    pub fn payload_bytes(&self) -> u32 {
        match *self {
            Self::ReadPart { len, .. } | Self::Refused { len, .. } | Self::Stopped { len } => len,
            Self::Placed { .. } | Self::Checksum { .. } | Self::Persistent { .. } | Self::AtWork => 0,
        }
    }

    /// The header's bytes.
    pub fn encode(&self) -> [u8; ANSWER_HEADER_BYTES] {
        let (kind, flags, len, op) = match *self {
            Self::Placed { through } => (PLACED, 0, 0, through),
            Self::ReadPart { op, len, last } => (READ_PART, u8::from(last) * FLAG_LAST, len, op),
            Self::Checksum { op, value } => (CHECKSUMMED, 0, value, op),
            Self::Persistent { op, method } => (PERSISTENT, method_code(method), 0, op),
            Self::Refused { op, len } => (REFUSED, 0, len, op),
            Self::AtWork => (KEEPALIVE, 0, 0, 0),
            Self::Stopped { len } => (STOPPED, 0, len, 0),
        };
        let raw = RawAnswer {
            magic: ANSWER_MAGIC.into(),
            kind,
            flags,
            len: len.into(),
            op: op.into(),
        };
        zerocopy::transmute!(raw)
    }

    /// The header at the start of `bytes`, or `None` until all of it is there.
    ///
    /// # Errors
    /// [`FrameError`]: the connection cannot go on.
    pub fn decode(bytes: &[u8]) -> Result<Option<Self>, FrameError> {
        let Ok((raw, _)) = RawAnswer::ref_from_prefix(bytes) else {
            return Ok(None);
        };
        if raw.magic.get() != ANSWER_MAGIC {
            return Err(FrameError::Magic(raw.magic.get()));
        }
        let (kind, len, op) = (raw.kind, raw.len.get(), raw.op.get());
        let (answer, flags, max_len) = match kind {
            PLACED => (Self::Placed { through: op }, 0, 0),
            READ_PART => {
                let last = raw.flags & FLAG_LAST != 0;
                (
                    Self::ReadPart { op, len, last },
                    FLAG_LAST,
                    MAX_ANSWER_PAYLOAD_BYTES,
                )
            }
            // No payload follows: the length field holds the value.
            CHECKSUMMED => (Self::Checksum { op, value: len }, 0, u32::MAX),
            PERSISTENT => {
                let method = method_of(raw.flags).ok_or(FrameError::Reserved(kind))?;
                (Self::Persistent { op, method }, u8::MAX, 0)
            }
            REFUSED => (Self::Refused { op, len }, 0, super::reason::MAX_REASON_BYTES),
            KEEPALIVE if op == 0 => (Self::AtWork, 0, 0),
            STOPPED if op == 0 => (Self::Stopped { len }, 0, super::reason::MAX_REASON_BYTES),
            KEEPALIVE | STOPPED => return Err(FrameError::Reserved(kind)),
            kind => return Err(FrameError::Kind(kind)),
        };
        if raw.flags & !flags != 0 {
            return Err(FrameError::Reserved(kind));
        }
        if len > max_len {
            return Err(FrameError::Length { kind, len });
        }
        Ok(Some(answer))
    }
}

/// A persist method's number on the wire; 0 means none.
pub(super) fn method_code(method: PersistMethod) -> u8 {
    match method {
        PersistMethod::TargetFlush => 1,
        PersistMethod::CacheWriteBack => 2,
        PersistMethod::RemoteFlush => 3,
        PersistMethod::ReadBack => 4,
        PersistMethod::Declared => 5,
    }
}

pub(super) fn method_of(code: u8) -> Option<PersistMethod> {
    let mut methods = PersistMethod::ALL.into_iter();
    methods.find(|method| method_code(*method) == code)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn op() -> impl Strategy<Value = Op> {
        let range = || (any::<u64>(), any::<u64>(), any::<u64>());
        prop_oneof![
            range().prop_map(|(key, offset, len)| Op::Write {
                key: RemoteKey(key),
                offset,
                len
            }),
            range().prop_map(|(key, offset, len)| Op::Read {
                key: RemoteKey(key),
                offset,
                len
            }),
            range().prop_map(|(key, offset, len)| Op::Checksum {
                key: RemoteKey(key),
                offset,
                len
            }),
            range().prop_map(|(key, offset, len)| Op::Persist {
                key: RemoteKey(key),
                offset,
                len
            }),
            any::<u64>().prop_map(|len| Op::Oversize { len }),
            Just(Op::Attach(AttachStep::Ask)),
            Just(Op::Attach(AttachStep::Take)),
            Just(Op::Attach(AttachStep::LocalReads)),
            Just(Op::Attach(AttachStep::LocalWrites)),
            any::<[u8; 16]>().prop_map(|id| Op::Redeem { ticket: TicketId(id) }),
            any::<u64>().prop_map(|key| Op::Pulse { key: RemoteKey(key) }),
            Just(Op::Close),
        ]
    }

    fn answer() -> impl Strategy<Value = Answer> {
        let reason = 0..=super::super::reason::MAX_REASON_BYTES;
        prop_oneof![
            any::<u64>().prop_map(|through| Answer::Placed { through }),
            (any::<u64>(), 0..=MAX_ANSWER_PAYLOAD_BYTES, any::<bool>())
                .prop_map(|(op, len, last)| Answer::ReadPart { op, len, last }),
            any::<(u64, u32)>().prop_map(|(op, value)| Answer::Checksum { op, value }),
            (any::<u64>(), prop::sample::select(&PersistMethod::ALL[..]))
                .prop_map(|(op, method)| Answer::Persistent { op, method }),
            (any::<u64>(), reason.clone()).prop_map(|(op, len)| Answer::Refused { op, len }),
            Just(Answer::AtWork),
            reason.prop_map(|len| Answer::Stopped { len }),
        ]
    }

    proptest! {
        #[test]
        fn operations_survive_the_wire(tag in any::<u32>(), op in op()) {
            let frame = OpFrame { tag, op };
            let bytes = frame.encode();
            prop_assert_eq!(OpFrame::decode(&bytes), Ok(Some(frame)));
            prop_assert_eq!(OpFrame::decode(&bytes[..31]), Ok(None));
        }

        #[test]
        fn answers_survive_the_wire(answer in answer()) {
            let bytes = answer.encode();
            prop_assert_eq!(Answer::decode(&bytes), Ok(Some(answer)));
            prop_assert_eq!(Answer::decode(&bytes[..15]), Ok(None));
        }

        #[test]
        fn an_end_that_names_an_operation_is_not_the_protocol(op in 1u64..) {
            let mut bytes = Answer::Stopped { len: 32 }.encode();
            bytes[8..].copy_from_slice(&op.to_le_bytes());
            prop_assert_eq!(Answer::decode(&bytes), Err(FrameError::Reserved(STOPPED)));
        }

        #[test]
        fn what_decodes_is_what_encodes(mut bytes in prop::collection::vec(any::<u8>(), 0..48), magic in any::<bool>()) {
            if magic && bytes.len() > 3 {
                bytes[..2].copy_from_slice(b"OL");
                bytes[2] %= 11;
                bytes[3] = 0;
            }
            if let Ok(Some(frame)) = OpFrame::decode(&bytes) {
                prop_assert_eq!(&frame.encode()[..], &bytes[..OP_HEADER_BYTES]);
            }
            if magic && bytes.len() > 3 {
                bytes[..2].copy_from_slice(b"LO");
            }
            let _ = Answer::decode(&bytes);
        }
    }
}
