//! A host's addresses: those that the others know it by, and those at which it listens.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

use outlive_proto::v1::Host;
use serde::{Deserialize, Serialize};

use crate::SiteError;
use crate::daemon::hosts::{can_be_certified, host};

/// The control port of a name without one. Data and admin take the next two.
const CONTROL_PORT: u16 = 7780;
/// Debian's `/etc/hosts` gives a machine's own name this address.
const OWN_NAME: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// What the operator has said about a host's addresses. A host remembers it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Given {
    /// `HOST` or `HOST:PORT`, by which the others reach its control listener.
    pub name: Option<String>,
    /// The listening address for control.
    pub control: Option<SocketAddr>,
    /// The listening address for data.
    pub data: Option<SocketAddr>,
    /// The listening address for managers.
    pub admin: Option<SocketAddr>,
    /// `host:port` of the control listener for clients.
    pub advertise_control: Option<String>,
    /// `host:port` of the data listener for clients.
    pub advertise_data: Option<String>,
}

/// A host's addresses.
#[derive(Debug, PartialEq)]
pub(super) struct Addresses {
    /// Its entry in the site's list.
    pub(super) host: Host,
    pub(super) advertise_data: String,
    pub(super) control: SocketAddr,
    pub(super) data: SocketAddr,
    pub(super) admin: SocketAddr,
}

impl Addresses {
    /// Whether `address` leads to this host's unit, also by another name than its own.
    pub(super) fn is_own_unit(&self, address: &str) -> bool {
        let is_own = |found: SocketAddr| match self.admin.ip().is_unspecified() {
            // Only an address of this machine can be bound.
            true => found.port() == self.admin.port() && UdpSocket::bind((found.ip(), 0)).is_ok(),
            false => found == self.admin,
        };
        address == self.host.unit || address.to_socket_addrs().is_ok_and(|mut found| found.any(is_own))
    }
}

impl Given {
    /// These, and those of an earlier start that they do not replace.
    pub(super) fn or(self, mut before: Self) -> Self {
        if let (Some(old), Some(new)) = (before.named_ip(), self.named_ip()) {
            before.replace_ip(old, new);
        }
        Self {
            name: self.name.or(before.name),
            control: self.control.or(before.control),
            data: self.data.or(before.data),
            admin: self.admin.or(before.admin),
            advertise_control: self.advertise_control.or(before.advertise_control),
            advertise_data: self.advertise_data.or(before.advertise_data),
        }
    }

    /// Whether its name is an IP address that this machine does not have.
    pub(super) fn has_lost_its_address(&self) -> bool {
        self.named_ip()
            .is_some_and(|ip| UdpSocket::bind((ip, 0)).is_err())
    }

    /// Its name with another host, and the same port.
    pub(super) fn name_at(&self, host: String) -> String {
        match self.name.as_deref().map(split) {
            Some(Ok((_, Some(port)))) => join(&host, port),
            _ => host,
        }
    }

    fn named_ip(&self) -> Option<IpAddr> {
        split(self.name.as_deref()?).ok()?.0.parse().ok()
    }

    /// Remembered addresses move with the host, and keep their ports.
    fn replace_ip(&mut self, old: IpAddr, new: IpAddr) {
        let listening = [&mut self.control, &mut self.data, &mut self.admin];
        for address in listening.into_iter().flatten().filter(|it| it.ip() == old) {
            address.set_ip(new);
        }
        for text in [&mut self.advertise_control, &mut self.advertise_data]
            .into_iter()
            .flatten()
        {
            if let Some(address) = text.parse().ok().filter(|it: &SocketAddr| it.ip() == old) {
                *text = SocketAddr::new(new, address.port()).to_string();
            }
        }
    }

    /// All addresses, for a host that listens at `ip` unless it is told otherwise.
    pub(super) fn addresses(&self, ip: IpAddr) -> Result<Addresses, SiteError> {
        let (name, named_port) = split(self.name.as_deref().unwrap_or_default())?;
        let first = named_port
            .or(self.control.map(|it| it.port()))
            .unwrap_or(CONTROL_PORT);
        let listening = |given: Option<SocketAddr>, offset: u16| {
            let own = self.control.map_or(ip, |it| it.ip());
            // Port 0 is refused below.
            let address = given.unwrap_or(SocketAddr::new(own, first.checked_add(offset).unwrap_or(0)));
            if address.port() == 0 {
                return Err(SiteError::Address(format!(
                    "a host needs three fixed ports, and {address} has none"
                )));
            }
            if address.ip().is_loopback() && !ip.is_loopback() {
                return Err(SiteError::Address(format!(
                    "other hosts cannot reach {name} if it listens at the loopback address {address}"
                )));
            }
            Ok(address)
        };
        let (control, data) = (listening(self.control, 0)?, listening(self.data, 1)?);
        let admin = listening(self.admin, 2)?;
        let at = |port: u16| join(&name, port);
        Ok(Addresses {
            host: Host {
                unit: at(admin.port()),
                manager: self.advertise_control.clone().unwrap_or_else(|| at(first)),
                ..Host::default()
            },
            advertise_data: self.advertise_data.clone().unwrap_or_else(|| at(data.port())),
            control,
            data,
            admin,
        })
    }
}

/// Resolves a host's own name. Returns where it listens by default, and a warning if the others may
/// not reach it by that name.
pub(super) fn resolve(given: &str) -> Result<(IpAddr, Option<String>), SiteError> {
    let (name, _) = split(given)?;
    let found = (name.as_str(), 0).to_socket_addrs();
    let found = found.map(|found| found.map(|it| it.ip()).min_by_key(IpAddr::is_ipv6));
    let found = found.and_then(|ip| ip.ok_or_else(|| std::io::ErrorKind::NotFound.into()));
    let ip =
        found.map_err(|error| SiteError::Address(format!("no address of {name} is known here ({error})")))?;
    Ok(listening_ip(
        &name,
        ip,
        &rustix::system::uname().nodename().to_string_lossy(),
    ))
}

/// A host listens at every address, so that clients which know it by loopback go on working. Only a
/// trial on one machine keeps to the loopback address that stands for the host.
fn listening_ip(name: &str, ip: IpAddr, machine: &str) -> (IpAddr, Option<String>) {
    let any = match ip {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    if !ip.is_loopback() {
        return (any, None);
    }
    if name.parse::<IpAddr>().is_ok() {
        return (ip, None);
    }
    let label = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
    let resolves = format!("{name} resolves to the loopback address {ip} here (see /etc/hosts)");
    match name != "localhost" && (ip == OWN_NAME || label(name) == label(machine)) {
        true => {
            let need = "other hosts and clients must resolve it to a real address of this host";
            (any, Some(format!("{resolves}: {need}")))
        }
        false => (
            ip,
            Some(format!("{resolves}: only this machine can reach the host")),
        ),
    }
}

/// This host's address on the route to one of `managers`.
pub(super) fn own_address(managers: &[String]) -> Result<String, SiteError> {
    let route = |manager: SocketAddr| {
        let (any, _) = listening_ip("", manager.ip(), "");
        let socket = UdpSocket::bind((any, 0)).ok()?;
        // Nothing is sent.
        socket.connect(manager).ok()?;
        Some(socket.local_addr().ok()?.ip()).filter(|own| !own.is_loopback())
    };
    let found = managers
        .iter()
        .flat_map(|it| it.to_socket_addrs().into_iter().flatten());
    let own = found.filter(|it| !it.ip().is_loopback()).find_map(route);
    own.map(|own| own.to_string()).ok_or_else(|| {
        SiteError::Address(format!(
            "this host's own address cannot be found, because {} is unknown here, has no route, or is a loopback address",
            managers.join(", ")
        ))
    })
}

/// The control address of the host `HOST` or `HOST:PORT`.
///
/// # Errors
/// [`SiteError::Address`] if it is neither.
pub fn control_address(given: &str) -> Result<String, SiteError> {
    let (name, port) = split(given)?;
    Ok(join(&name, port.unwrap_or(CONTROL_PORT)))
}

/// Where the unit of the host `HOST` or `HOST:PORT` may listen. The port is its control port, or
/// else the unit's own.
pub(super) fn unit_addresses(given: &str) -> Result<Vec<String>, SiteError> {
    let (name, port) = split(given)?;
    let usual = port.unwrap_or(CONTROL_PORT).checked_add(2);
    Ok(usual
        .into_iter()
        .chain(port)
        .map(|port| join(&name, port))
        .collect())
}

fn join(name: &str, port: u16) -> String {
    match name.contains(':') {
        true => format!("[{name}]:{port}"),
        false => format!("{name}:{port}"),
    }
}

/// The host and the port of `HOST`, `HOST:PORT`, an IPv6 address, or one in brackets with a port.
fn split(given: &str) -> Result<(String, Option<u16>), SiteError> {
    let wrong = || SiteError::Address(format!("{given:?} is neither HOST nor HOST:PORT"));
    let bare = given.trim_start_matches('[').trim_end_matches(']');
    let (name, port) = match given.rsplit_once(':') {
        Some((_, port)) if bare.parse::<Ipv6Addr>().is_err() => {
            (host(given), Some(port.parse().map_err(|_| wrong())?))
        }
        _ => (bare, None),
    };
    match name.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => {
            Err(SiteError::Address(format!("other hosts cannot connect to {ip}")))
        }
        Ok(ip) => Ok((ip.to_string(), port)),
        Err(_) if can_be_certified(name) => Ok((name.to_ascii_lowercase(), port)),
        Err(_) => Err(wrong()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

    fn named(name: &str) -> Given {
        Given {
            name: Some(name.to_owned()),
            ..Given::default()
        }
    }

    #[test]
    fn a_host_recognises_its_unit_under_another_name() {
        let given = Given {
            name: Some("a".to_owned()),
            ..Given::default()
        };
        for ip in [Ipv4Addr::UNSPECIFIED, Ipv4Addr::LOCALHOST] {
            let own = given.addresses(ip.into()).unwrap();
            let listed = ["a:7782", "127.0.0.1:7782", "127.0.0.1:7792"];
            assert_eq!(listed.map(|unit| own.is_own_unit(unit)), [true, true, false]);
        }
    }

    #[test]
    fn a_name_gives_three_ports() {
        for (name, manager, unit) in [
            ("A.example", "a.example:7780", "a.example:7782"),
            ("10.0.0.1:9000", "10.0.0.1:9000", "10.0.0.1:9002"),
            ("fd00::1", "[fd00::1]:7780", "[fd00::1]:7782"),
            ("[fd00::1]", "[fd00::1]:7780", "[fd00::1]:7782"),
            ("[fd00:0::1]:1", "[fd00::1]:1", "[fd00::1]:3"),
        ] {
            let host = named(name).addresses(ANY).unwrap().host;
            assert_eq!((&*host.manager, &*host.unit), (manager, unit));
        }
        for name in ["", "a:", "a:0", "a:65534", "a b", "0.0.0.0", "::", "https://a"] {
            assert!(named(name).addresses(ANY).is_err(), "{name}");
        }
    }

    #[test]
    fn listening_addresses_are_remembered_and_must_be_reachable() {
        let mut first = named("a");
        first.control = "10.0.0.1:9000".parse().ok();
        let again = Given::default().or(first.clone()).addresses(ANY).unwrap();
        assert_eq!(
            (&*again.advertise_data, &*again.admin.to_string()),
            ("a:9001", "10.0.0.1:9002")
        );
        first.data = "127.0.0.1:7781".parse().ok();
        assert!(first.addresses(ANY).unwrap_err().to_string().contains("loopback"));
    }

    #[test]
    fn remembered_addresses_move_with_the_name() {
        let mut before = named("10.0.0.1");
        (before.control, before.data) = ("10.0.0.1:9000".parse().ok(), "10.9.9.9:1".parse().ok());
        before.advertise_control = Some("10.0.0.1:443".to_owned());
        let moved = named("10.1.0.1").or(before).addresses(ANY).unwrap();
        let found = [
            moved.control.to_string(),
            moved.data.to_string(),
            moved.host.manager,
        ];
        assert_eq!(found, ["10.1.0.1:9000", "10.9.9.9:1", "10.1.0.1:443"]);
    }

    #[test]
    fn a_name_that_resolves_to_loopback_is_pointed_out() {
        for (name, ip, listens, said) in [
            ("a.example", "10.0.0.1", "0.0.0.0", None),
            ("127.0.0.2", "127.0.0.2", "127.0.0.2", None),
            ("b.example", "127.0.1.1", "0.0.0.0", Some("must resolve")),
            ("a.example", "127.0.0.1", "0.0.0.0", Some("must resolve")),
            ("b.example", "127.0.0.2", "127.0.0.2", Some("only this machine")),
            ("localhost", "127.0.0.1", "127.0.0.1", Some("only this machine")),
        ] {
            let (found, warning) = listening_ip(name, ip.parse().unwrap(), "a");
            assert_eq!(
                (&*found.to_string(), warning.is_some()),
                (listens, said.is_some())
            );
            assert!(warning.unwrap_or_default().contains(said.unwrap_or_default()));
        }
    }
}
