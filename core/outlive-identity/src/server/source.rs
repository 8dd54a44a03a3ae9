//! What counts as one source of connections.

use std::net::{IpAddr, Ipv6Addr};

/// An IPv4 address, or an IPv6 /64 network: a host there can connect from any of its addresses.
/// The data listener and the audit log count the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct SourceHost(IpAddr);

impl SourceHost {
    pub(super) fn of(address: IpAddr) -> Self {
        // A listener on `[::]` sees all IPv4 clients as addresses of one /64 network.
        Self(match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into(),
            address @ IpAddr::V4(_) => address,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_network_is_one_source_and_each_ipv4_address_is_one() {
        let of = |address: &str| SourceHost::of(address.parse().unwrap());
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff:0:0:2"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_eq!(of("::ffff:192.0.2.1"), of("192.0.2.1"));
        assert_ne!(of("::ffff:192.0.2.1"), of("::ffff:192.0.2.2"));
    }
}
