//! Where a relay's connections go, and from which address they come.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::net::{TcpSocket, TcpStream, lookup_host};

use crate::address::own_addresses;

/// What a relay does with clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// They wait until there is another target.
    Nobody,
    /// Their connections are reset, so that they try another host.
    Refuse,
    /// They are forwarded to `HOST:PORT`. The name is resolved for each of them.
    At(String),
}

/// Connects to the first address of `target` that accepts.
pub(super) async fn connect(target: &str, client: &TcpStream) -> io::Result<TcpStream> {
    let mut failure = io::ErrorKind::NotFound.into();
    for address in lookup_host(target).await? {
        match connect_to(address, client).await {
            Ok(server) => return Ok(server),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Programs trust clients from the loopback interface. So a client from elsewhere comes from
/// another address of this host, or not at all.
async fn connect_to(address: SocketAddr, client: &TcpStream) -> io::Result<TcpStream> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if is_local(address.ip()) && !is_local(client.peer_addr()?.ip()) {
        let fits = |own: &IpAddr| !is_local(*own) && own.is_ipv4() == address.is_ipv4();
        let reached = Some(client.local_addr()?.ip().to_canonical()).filter(fits);
        let source = reached.or_else(|| own_addresses().find(fits)).ok_or_else(|| {
            io::Error::other(
                "the client would look local, since this host has no other address of that IP version",
            )
        })?;
        socket.bind((source, 0).into())?;
    }
    socket.connect(address).await
}

pub(crate) fn is_local(address: IpAddr) -> bool {
    address.to_canonical().is_loopback() || address.is_unspecified()
}
