//! A netlink socket. The kernel handles a request during the call that sends it, so no call here
//! waits for a reply that may never come.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use netlink_packet_core::{
    DefaultNla, NLM_F_DUMP, NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader, NetlinkMessage,
    NetlinkPayload, NetlinkSerializable, Nla,
};
use rustix::buffer::spare_capacity;
use rustix::io::retry_on_intr;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{
    AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, bind, recv, send, socket_with,
};

/// The kernel puts no more into one datagram.
const DATAGRAM_BYTES: usize = 32 << 10;

/// It belongs to the network namespace of the thread that opens it.
pub(crate) struct Netlink(OwnedFd);

impl Netlink {
    pub(crate) fn open(protocol: Protocol) -> io::Result<Self> {
        Self::with(Some(protocol))
    }

    /// For interfaces, addresses and routes.
    pub(crate) fn open_route() -> io::Result<Self> {
        Self::with(None)
    }

    fn with(protocol: Option<Protocol>) -> io::Result<Self> {
        Ok(Self(socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            protocol,
        )?))
    }

    /// Receives the notifications of this multicast group from now on.
    pub(crate) fn subscribe(&self, group: i32) -> io::Result<()> {
        Ok(bind(&self.0, &SocketAddrNetlink::new(0, 1 << (group - 1)))?)
    }

    /// Sends requests, each with its flags, in one datagram. Failures arrive as messages.
    pub(crate) fn send<M: NetlinkSerializable>(
        &self,
        requests: impl IntoIterator<Item = (M, u16)>,
    ) -> io::Result<()> {
        let mut bytes = Vec::new();
        for (request, flags) in requests {
            let mut message =
                NetlinkMessage::new(NetlinkHeader::default(), NetlinkPayload::InnerMessage(request));
            message.header.flags = NLM_F_REQUEST | flags;
            message.finalize();
            let start = bytes.len();
            bytes.resize(start + message.buffer_len(), 0);
            message.serialize(&mut bytes[start..]);
        }
        retry_on_intr(|| send(&self.0, &bytes, SendFlags::empty()))?;
        Ok(())
    }

    /// Sends requests, and returns the first failure.
    pub(crate) fn call<M: NetlinkSerializable + NetlinkDeserializable>(
        &self,
        requests: impl IntoIterator<Item = (M, u16)>,
    ) -> io::Result<()> {
        self.send(requests)?;
        self.replies::<M>().map(drop)
    }

    /// Returns all objects that match the request.
    pub(crate) fn dump<M: NetlinkSerializable + NetlinkDeserializable>(
        &self,
        request: M,
    ) -> io::Result<Vec<M>> {
        self.send([(request, NLM_F_DUMP)])?;
        self.replies()
    }

    /// Reads all that has arrived, also after a failure, so that none is left for the next request.
    fn replies<M: NetlinkDeserializable>(&self) -> io::Result<Vec<M>> {
        let (mut replies, mut buffer) = (Vec::new(), Vec::new());
        loop {
            match self.receive(&mut buffer, RecvFlags::DONTWAIT) {
                Ok(messages) => replies.extend(messages),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return replies.into_iter().collect();
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Receives one datagram, and returns the messages and failures in it.
    pub(crate) fn receive<M: NetlinkDeserializable>(
        &self,
        buffer: &mut Vec<u8>,
        flags: RecvFlags,
    ) -> io::Result<Vec<io::Result<M>>> {
        buffer.clear();
        buffer.reserve(DATAGRAM_BYTES);
        retry_on_intr(|| recv(&self.0, spare_capacity(buffer), flags))?;
        let (mut messages, mut rest) = (Vec::new(), &buffer[..]);
        while !rest.is_empty() {
            let message = match NetlinkMessage::deserialize(rest) {
                Ok(message) => message,
                Err(error) => {
                    messages.push(Err(io::Error::other(error)));
                    break;
                }
            };
            rest = rest
                .get((message.header.length as usize).next_multiple_of(4)..)
                .unwrap_or_default();
            match message.payload {
                NetlinkPayload::InnerMessage(inner) => messages.push(Ok(inner)),
                NetlinkPayload::Error(error) if error.code.is_some() => messages.push(Err(error.to_io())),
                NetlinkPayload::Done(done) if done.code < 0 => {
                    messages.push(Err(io::Error::from_raw_os_error(-done.code)));
                }
                _ => {}
            }
        }
        Ok(messages)
    }
}

impl AsFd for Netlink {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// The first bytes of an attribute for which the library has no type, if it is of this kind.
pub(crate) fn value_of<const N: usize>(attribute: &DefaultNla, kind: u16) -> Option<[u8; N]> {
    (attribute.kind() == kind).then(|| {
        let mut value = vec![0; attribute.value_len()];
        attribute.emit_value(&mut value);
        value.first_chunk().copied()
    })?
}
