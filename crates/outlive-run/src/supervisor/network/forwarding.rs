//! Where a host accepts clients for the program.

use std::io;
use std::net::{SocketAddr, TcpListener};

use rustix::process::{Resource, getrlimit};
use socket2::{Domain, Socket, Type};

use crate::error::SupervisorError;
use crate::relay::{Relay, RelayOptions};

/// Connections that wait to be accepted.
const BACKLOG: i32 = 1024;
/// Clients of the relay at a time: as many as Redis takes.
const MOST_CLIENTS: u64 = 10_000;
/// File descriptors that clients leave to the directory's files and to the connections of the site.
const RESERVED_DESCRIPTORS: u64 = 768;

/// Where clients connect, and where the program listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forwarding {
    /// Address at which every host accepts clients.
    pub listen: SocketAddr,
    /// Port of the program on the loopback interface.
    pub program_port: u16,
}

impl Forwarding {
    /// Also listens at an address that this host does not have yet, and says so.
    pub(crate) fn listen(&self, remark: &dyn Fn(String)) -> Result<Relay, SupervisorError> {
        let address = self.listen;
        let listener = TcpListener::bind(address).or_else(|error| match error.kind() {
            io::ErrorKind::AddrNotAvailable => {
                remark(format!(
                    "this host does not have the address {}; clients are accepted once it does",
                    address.ip()
                ));
                listen_ahead(address)
            }
            _ => Err(error),
        });
        let relay = listener.and_then(|listener| Relay::over(listener, &relay_options()));
        relay.map_err(|source| SupervisorError::Listen { address, source })
    }

    /// Where the program listens, while it runs on this host.
    pub(crate) fn program_address(&self) -> String {
        format!("127.0.0.1:{}", self.program_port)
    }
}

fn relay_options() -> RelayOptions {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let spare = limit.saturating_sub(RESERVED_DESCRIPTORS).max(limit / 8);
    RelayOptions {
        max_connections: usize::try_from(MOST_CLIENTS.min(spare / 2)).unwrap_or(1),
        ..RelayOptions::default()
    }
}

fn listen_ahead(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    // This option of IPv4 holds for both versions.
    socket.set_freebind_v4(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
