//! Asks the network who has an address, and tells it that this host has: by ARP for IPv4
//! (RFC 5227), and by neighbour discovery for IPv6 (RFC 4861).

use std::io::{self, ErrorKind, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6};
use std::num::NonZero;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use socket2::{Domain, Protocol, Socket, Type};

use super::interface::Interface;

/// A probe is sent so often, and its answer is awaited for so long each time.
const PROBES: (u32, Duration) = (3, Duration::from_millis(15));
const BROADCAST: [u8; 6] = [0xff; 6];
const ETHERTYPE_ARP: u16 = 0x0806;
/// A request of ARP for IPv4 on Ethernet begins with these bytes.
const ARP_REQUEST: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, 1];
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// The flag by which an advertisement replaces what a neighbour knows.
const OVERRIDES: u8 = 0x20;
/// The options with the hardware address of the sender, and of the target.
const SOURCE_OPTION: u8 = 1;
const TARGET_OPTION: u8 = 2;

/// The hardware address of a machine that answers for this address. It has only zeros if that
/// machine does not say.
pub(super) fn probe(ip: IpAddr, interface: &Interface) -> io::Result<Option<[u8; 6]>> {
    let (socket, mut packet) = (open(ip, interface)?, [0; 128]);
    for _ in 0..PROBES.0 {
        match ip {
            IpAddr::V4(ip) => send_arp(&socket, interface, Ipv4Addr::UNSPECIFIED, ip)?,
            IpAddr::V6(ip) => {
                let group =
                    Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0) | (ip & Ipv6Addr::from(0xff_ffff));
                send_discovery(&socket, interface, group, [SOLICITATION, 0, SOURCE_OPTION], ip)?;
            }
        }
        let until = Instant::now() + PROBES.1;
        // A timeout of zero would be none.
        while let Some(left) = until
            .checked_duration_since(Instant::now())
            .filter(|it| it.as_micros() > 0)
        {
            socket.set_read_timeout(Some(left))?;
            match (&socket).read(&mut packet) {
                Ok(length) if let Some(holder) = holder_in(&packet[..length], ip) => return Ok(Some(holder)),
                Err(error) if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    return Err(error);
                }
                _ => {}
            }
        }
    }
    Ok(None)
}

/// Has the neighbours send this address's packets to this host.
pub(super) fn announce(ip: IpAddr, interface: &Interface) -> io::Result<()> {
    let (socket, all_nodes) = (open(ip, interface)?, Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1));
    match ip {
        IpAddr::V4(ip) => send_arp(&socket, interface, ip, ip),
        IpAddr::V6(ip) => send_discovery(
            &socket,
            interface,
            all_nodes,
            [ADVERTISEMENT, OVERRIDES, TARGET_OPTION],
            ip,
        ),
    }
}

fn open(ip: IpAddr, interface: &Interface) -> io::Result<Socket> {
    if ip.is_ipv4() {
        let arp = Protocol::from(i32::from(ETHERTYPE_ARP.to_be()));
        let socket = Socket::new(Domain::PACKET, Type::RAW, Some(arp))?;
        nix::sys::socket::bind(socket.as_raw_fd(), &interface.link)?;
        return Ok(socket);
    }
    let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
    socket.bind_device_by_index_v6(NonZero::new(interface.index()))?;
    // Neighbours accept only packets that no router can have passed on.
    socket.set_multicast_hops_v6(u8::MAX.into())?;
    socket.set_multicast_loop_v6(false)?;
    Ok(socket)
}

fn send_arp(socket: &Socket, interface: &Interface, sender: Ipv4Addr, target: Ipv4Addr) -> io::Result<()> {
    let own = &interface.hardware[..];
    let header = [&BROADCAST[..], own, &ETHERTYPE_ARP.to_be_bytes()].concat();
    let frame = [
        &header[..],
        &ARP_REQUEST,
        own,
        &sender.octets(),
        &[0; 6],
        &target.octets(),
    ]
    .concat();
    socket.send(&frame).map(drop)
}

/// The kernel adds the checksum.
fn send_discovery(
    socket: &Socket,
    interface: &Interface,
    group: Ipv6Addr,
    [kind, flags, option]: [u8; 3],
    target: Ipv6Addr,
) -> io::Result<()> {
    let message = [
        &[kind, 0, 0, 0, flags, 0, 0, 0][..],
        &target.octets(),
        &[option, 1],
        &interface.hardware,
    ]
    .concat();
    socket
        .send_to(
            &message,
            &SocketAddrV6::new(group, 0, 0, interface.index()).into(),
        )
        .map(drop)
}

/// The hardware address of a packet's sender, if that claims this address.
fn holder_in(packet: &[u8], ip: IpAddr) -> Option<[u8; 6]> {
    let (is_claim, hardware) = match ip {
        IpAddr::V4(ip) => (packet.get(28..32)? == ip.octets(), packet.get(22..28)),
        IpAddr::V6(ip) => (
            packet.get(8..24)? == ip.octets() && packet[0] == ADVERTISEMENT,
            packet.get(26..32),
        ),
    };
    is_claim.then(|| hardware.and_then(|it| it.try_into().ok()).unwrap_or_default())
}
