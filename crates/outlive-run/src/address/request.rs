//! Adds and removes an address through netlink (rtnetlink(7)).
#![allow(clippy::host_endian_bytes, reason = "the kernel chooses the order")]

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;

use netlink_packet_core::{
    DefaultNla, Emitable, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE, NetlinkDeserializable, NetlinkHeader,
    NetlinkSerializable,
};
use nix::libc::{
    AF_INET, AF_INET6, IFA_CACHEINFO, IFA_F_NODAD, IFA_F_NOPREFIXROUTE, IFA_FLAGS, IFA_LOCAL, RTM_DELADDR,
    RTM_NEWADDR,
};

use super::Address;
use super::interface::Interface;
use crate::netlink::Netlink;

/// `struct ifaddrmsg` with its attributes.
#[derive(Default)]
struct Request {
    kind: u16,
    bytes: Vec<u8>,
}

/// Gives the interface an address for so many seconds. Unless it `renews` that, it must be new.
pub(super) fn add(address: Address, interface: &Interface, seconds: u64, renews: bool) -> io::Result<()> {
    let valid = u32::try_from(seconds).unwrap_or(u32::MAX);
    // The host's own connections must not come from it. With IPv4 it is a secondary address for
    // that.
    let preferred = if address.ip.is_ipv4() { valid } else { 0 };
    let lifetimes = [preferred, valid, 0, 0].map(u32::to_ne_bytes).concat();
    let flags = (IFA_F_NODAD | IFA_F_NOPREFIXROUTE).to_ne_bytes().to_vec();
    let request = Request::new(
        RTM_NEWADDR,
        address,
        interface,
        [(IFA_CACHEINFO, lifetimes), (IFA_FLAGS, flags)],
    );
    request.call(NLM_F_CREATE | if renews { NLM_F_REPLACE } else { NLM_F_EXCL })
}

pub(super) fn remove(address: Address, interface: &Interface) -> io::Result<()> {
    Request::new(RTM_DELADDR, address, interface, []).call(0)
}

impl Request {
    fn new<const N: usize>(
        kind: u16,
        address: Address,
        interface: &Interface,
        more: [(u16, Vec<u8>); N],
    ) -> Self {
        let (family, octets) = match address.ip {
            IpAddr::V4(ip) => (AF_INET, ip.octets().to_vec()),
            IpAddr::V6(ip) => (AF_INET6, ip.octets().to_vec()),
        };
        let attributes = [(IFA_LOCAL, octets)].into_iter().chain(more);
        let attributes = Vec::from_iter(attributes.map(|(kind, value)| DefaultNla::new(kind, value)));
        let mut bytes = [
            [u8::try_from(family).unwrap_or(0), address.prefix, 0, 0],
            interface.index().to_ne_bytes(),
        ]
        .concat();
        let start = bytes.len();
        bytes.resize(start + attributes.as_slice().buffer_len(), 0);
        attributes.as_slice().emit(&mut bytes[start..]);
        Self { kind, bytes }
    }

    fn call(self, flags: u16) -> io::Result<()> {
        Netlink::open_route()?.call([(self, flags)])
    }
}

impl NetlinkSerializable for Request {
    fn message_type(&self) -> u16 {
        self.kind
    }

    fn buffer_len(&self) -> usize {
        self.bytes.len()
    }

    fn serialize(&self, buffer: &mut [u8]) {
        buffer.copy_from_slice(&self.bytes);
    }
}

/// The kernel answers these requests only with a failure.
impl NetlinkDeserializable for Request {
    type Error = Infallible;

    fn deserialize(_: &NetlinkHeader, _: &[u8]) -> Result<Self, Infallible> {
        Ok(Self::default())
    }
}
