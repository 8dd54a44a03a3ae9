//! How a manager names itself in `outlive status`.
//!
//! All managers of a site get the same list of control addresses, and usually listen at a wildcard.
//! So each has to find its own entry: the one that resolves to an address of this host.

use std::hash::{BuildHasher, RandomState};
use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use outlive_proto::v1::{ManagerGroup, ManagerProcess};

/// A name server must not delay the start of a manager for longer.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The manager that listens at `control`, among the `listed` ones. Call it once for a process.
pub(crate) fn introduce(control: SocketAddr, listed: &[String]) -> ManagerGroup {
    let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    // Units ignore a standby whose name could mislead a terminal.
    let host_name: String = host_name.chars().filter(char::is_ascii_graphic).collect();
    let address = own_entry(control, listed).unwrap_or_else(|| match control.ip().is_unspecified() {
        true => format!("{host_name}:{}", control.port()),
        false => control.to_string(),
    });
    let active = ManagerProcess {
        instance: RandomState::new().hash_one(control),
        address,
        host_name,
    };
    ManagerGroup {
        active: Some(active),
        listed: listed.to_vec(),
    }
}

/// Resolves the entries concurrently, because the names of absent hosts may take long.
fn own_entry(control: SocketAddr, listed: &[String]) -> Option<String> {
    let (found, first) = mpsc::channel();
    for entry in listed {
        let (entry, found) = (entry.clone(), found.clone());
        // Without a thread, or after the timeout, the manager goes by its listening address.
        let _ = thread::Builder::new().name("resolve".to_owned()).spawn(move || {
            let mut addresses = entry.to_socket_addrs().into_iter().flatten();
            if addresses.any(|address| leads_to(address, control)) {
                let _ = found.send(entry);
            }
        });
    }
    drop(found);
    first.recv_timeout(RESOLVE_TIMEOUT).ok()
}

fn leads_to(address: SocketAddr, control: SocketAddr) -> bool {
    // Only this host's addresses can be bound. Nothing is sent.
    let is_local = || UdpSocket::bind((address.ip(), 0)).is_ok();
    address == control || control.ip().is_unspecified() && address.port() == control.port() && is_local()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_finds_its_own_entry_or_names_its_listener() {
        let listed = ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.2:3"].map(str::to_owned);
        let own = |control: &str| introduce(control.parse().unwrap(), &listed).active.unwrap();
        assert_eq!(own("0.0.0.0:2").address, "127.0.0.1:2");
        assert_eq!(own("127.0.0.2:3").address, "127.0.0.2:3");
        assert_eq!(own("127.0.0.3:3").address, "127.0.0.3:3");
        let unlisted = own("0.0.0.0:4");
        assert_eq!(unlisted.address, format!("{}:4", unlisted.host_name));
        assert_ne!(unlisted.instance, own("0.0.0.0:4").instance);
    }
}
