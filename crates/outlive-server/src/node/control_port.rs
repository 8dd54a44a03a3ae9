//! The control port of a manager that changes its role.
//!
//! It is bound once. A later attempt could fail, because another process has taken the port or the
//! threads of the last role still hold it. That would end the process, and the host's unit with it.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;

use rustix::net::Shutdown;
use tokio::net::{TcpListener, TcpSocket};

use super::control::{BACKLOG, socket_at};
use crate::{Listener, ServerError};

/// The port stays bound until the last clone and the last listener are dropped.
#[derive(Clone)]
pub(crate) struct ControlPort {
    socket: Arc<TcpSocket>,
    address: SocketAddr,
}

#[cfg_attr(
    not(any(test, feature = "daemon")),
    expect(dead_code, reason = "only a daemon changes its role")
)]
impl ControlPort {
    pub(crate) fn bind(address: SocketAddr) -> Result<Self, ServerError> {
        let socket = socket_at(address).map_err(ServerError::listen(Listener::Control, address))?;
        Ok(Self {
            socket: Arc::new(socket),
            address,
        })
    }

    /// A listener for one role, in the present tokio runtime. After it is dropped, new connections
    /// wait for the next one.
    pub(crate) fn listen(&self) -> Result<TcpListener, ServerError> {
        let listen = || -> io::Result<_> {
            // Connections of an earlier role may still have the address.
            self.socket.set_reuseaddr(true)?;
            rustix::net::listen(&self.socket, BACKLOG.into())?;
            TcpListener::from_std(self.socket.as_fd().try_clone_to_owned()?.into())
        };
        listen().map_err(ServerError::listen(Listener::Control, self.address))
    }

    /// Refuses connections until the next [`listen`](Self::listen), and lets no other socket share
    /// the address.
    pub(crate) fn refuse(&self) {
        // Every socket has this option, and the shutdown fails only if it does not listen.
        let _ = self.socket.set_reuseaddr(false);
        let _ = rustix::net::shutdown(&self.socket, Shutdown::Read);
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn the_port_is_never_free_between_roles_and_a_lingering_role_is_no_obstacle() {
        let vacant = socket_at(([127, 0, 0, 1], 0).into()).unwrap();
        let address = vacant.local_addr().unwrap();
        let port = ControlPort::bind(address).unwrap();
        drop(vacant);
        for _ in 0..3 {
            let (lingering, next) = (port.listen().unwrap(), port.listen().unwrap());
            let client = TcpStream::connect(address).await.unwrap();
            assert_eq!(next.accept().await.unwrap().1, client.local_addr().unwrap());
            drop((lingering, next));
            assert!(TcpListener::bind(address).await.is_err());
            port.refuse();
            assert!(TcpListener::bind(address).await.is_err());
            assert!(TcpStream::connect(address).await.is_err());
        }
    }
}
