//! Parses listening addresses as people type them.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use crate::failure::Failure;

/// Parses `127.0.0.1:7780`, `[::1]:7780` or `localhost:7780`. If a host has several addresses, the
/// first IPv4 address is used, since the defaults are IPv4, too. Without one, the first address is
/// used.
pub(crate) fn listening_address(text: &str) -> Result<SocketAddr, String> {
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    if let Ok(IpAddr::V6(ip)) = text.parse() {
        return Err(format!("an IPv6 address needs brackets and a port: [{ip}]:7780"));
    }
    if let Ok(port) = text.strip_prefix(':').unwrap_or(text).parse::<u16>() {
        return Err(format!(
            "write HOST:PORT, for example 127.0.0.1:{port} to listen for this machine only"
        ));
    }
    let form = "write HOST:PORT, for example 127.0.0.1:7780 or localhost:7780";
    let (host, port) = text.rsplit_once(':').ok_or(form)?;
    let port: u16 = port
        .parse()
        .map_err(|_| format!("{port:?} is not a port; {form}"))?;
    let found = (host, port).to_socket_addrs();
    let found: Vec<SocketAddr> = found
        .map_err(|error| format!("no address of the host {host:?} is known here ({error})"))?
        .collect();
    let of_ipv4 = found.iter().find(|address| address.is_ipv4());
    let address = of_ipv4.or(found.first()).copied();
    address.ok_or_else(|| format!("the host {host:?} has no address"))
}

/// Checks that clients can connect to the address: `HOST:PORT`, with an IPv6 address in brackets.
pub(crate) fn check_contact(option: &str, text: &str) -> Result<(), Failure> {
    let is_one = text.rsplit_once(':').is_some_and(|(host, port)| {
        let is_host =
            !host.is_empty() && (!host.contains(':') || host.starts_with('[') && host.ends_with(']'));
        is_host && port.parse::<u16>().is_ok()
    });
    if is_one {
        return Ok(());
    }
    let message =
        format!("{option} {text} is no HOST:PORT: write for example 10.0.0.1:7780 or [fd00::1]:7780");
    Err(Failure::usage(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_names_of_hosts_are_understood() {
        for (text, address) in [
            ("127.0.0.1:7780", "127.0.0.1:7780"),
            ("localhost:7780", "127.0.0.1:7780"),
            ("[::1]:0", "[::1]:0"),
            ("[::]:7780", "[::]:7780"),
        ] {
            assert_eq!(listening_address(text), Ok(address.parse().unwrap()), "{text}");
        }
    }

    #[test]
    fn what_is_no_address_says_what_to_write() {
        for (text, said) in [
            ("localhost", "HOST:PORT"),
            ("6379", "HOST:PORT, for example 127.0.0.1:6379"),
            ("::1", "[::1]:7780"),
            ("localhost:http", "not a port"),
            ("localhost:65536", "not a port"),
            (":6379", "HOST:PORT, for example 127.0.0.1:6379"),
            ("", "HOST:PORT"),
        ] {
            let error = listening_address(text).unwrap_err();
            assert!(error.contains(said), "{text}: {error}");
        }
    }
    #[test]
    fn contacts_have_a_host_and_a_port() {
        for text in ["unit.example:7780", "10.0.0.1:1", "[fd00::1]:7780"] {
            assert_eq!(check_contact("--unit", text), Ok(()), "{text}");
        }
        for text in ["unit", "fd00::1", ":7780", "unit:", "unit:70000", ""] {
            assert!(check_contact("--unit", text).is_err(), "{text}");
        }
    }
}
