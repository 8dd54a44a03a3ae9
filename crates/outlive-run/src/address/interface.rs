//! This host's interfaces and their addresses.

use std::net::IpAddr;

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::libc::ARPHRD_ETHER;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{LinkAddr, SockaddrStorage};

use super::AddressError;

/// An Ethernet interface that is up.
#[derive(Clone)]
pub(super) struct Interface {
    pub(super) link: LinkAddr,
    pub(super) hardware: [u8; 6],
}

impl Interface {
    /// The one that has another address in the same network.
    pub(super) fn of(ip: IpAddr) -> Result<Self, AddressError> {
        let all = Vec::from_iter(getifaddrs().map_err(|errno| AddressError::Refused(ip, errno.into()))?);
        let mask_beside = |it: &InterfaceAddress| {
            let (own, mask) = (ip_in(&it.address?)?, ip_in(&it.netmask?)?);
            let is_up = it
                .flags
                .contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING);
            (is_up && own != ip && shares_network(own, ip, mask)).then_some(mask)
        };
        let link_of = |neighbour: &InterfaceAddress| {
            // An address may have a label such as `eth0:1`.
            let name = neighbour.interface_name.split(':').next()?;
            let mut named = all.iter().filter(|it| it.interface_name == name);
            let link = named.find_map(|it| it.address?.as_link_addr().copied())?;
            let hardware = link.addr().filter(|_| link.hatype() == ARPHRD_ETHER)?;
            Some(Self { link, hardware })
        };
        match all.iter().find_map(|it| Some((mask_beside(it)?, link_of(it)?))) {
            Some((mask, _)) if is_reserved(ip, mask) => Err(AddressError::Reserved(ip)),
            Some((_, interface)) => Ok(interface),
            None => Err(AddressError::NoInterface(ip)),
        }
    }

    pub(super) fn index(&self) -> u32 {
        u32::try_from(self.link.ifindex()).unwrap_or(0)
    }
}

pub(crate) fn own_addresses() -> impl Iterator<Item = IpAddr> {
    getifaddrs()
        .into_iter()
        .flatten()
        .filter_map(|it| ip_in(&it.address?))
}

fn ip_in(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| v4.ip().into());
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| v6.ip().into()))
}

/// Whether it is the address of an IPv4 network itself, or that for its broadcasts.
fn is_reserved(ip: IpAddr, mask: IpAddr) -> bool {
    matches!((ip, mask), (IpAddr::V4(ip), IpAddr::V4(mask)) if ip == ip & mask || ip == ip | !mask)
}

fn shares_network(own: IpAddr, other: IpAddr, mask: IpAddr) -> bool {
    match (own, other, mask) {
        (IpAddr::V4(own), IpAddr::V4(other), IpAddr::V4(mask)) => own & mask == other & mask,
        (IpAddr::V6(own), IpAddr::V6(other), IpAddr::V6(mask)) => own & mask == other & mask,
        _ => false,
    }
}
