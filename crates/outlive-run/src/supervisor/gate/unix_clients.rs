//! Notices that a process outside the service is connected to one of its Unix sockets. No gate can
//! hold the replies to it.
//!
//! The kernel lists a namespace's Unix sockets within microseconds, but does not say which processes
//! have them. That takes a search through the service's open files, whose result is remembered.

use std::collections::HashSet;
use std::io;
use std::time::Instant;

use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::unix::nlas::{Nla, UnixDiagName};
use netlink_packet_sock_diag::unix::{ShowFlags, StateFlags, UnixRequest, UnixResponse};
use outlive_directory::processes;

use super::netlink::Netlink;

/// After a search, new connections count as foreign for so many times its length. A look that has
/// found no listener of the service holds for as many times its own, usually under a millisecond.
const REST_FACTOR: u32 = 30;

#[derive(Default)]
pub(super) struct UnixClients {
    /// The inodes of the service's sockets, at the last search.
    own: HashSet<u32>,
    /// The inodes of all listeners and their connections, at the last search.
    known: HashSet<u32>,
    next_search: Option<Instant>,
    /// Set while the service has no listener.
    next_look: Option<Instant>,
}

impl UnixClients {
    /// The name of a socket to which another process is connected now. `namespaces` list the
    /// sockets, and `family` returns the service's processes.
    pub(super) fn find<'a>(
        &mut self,
        namespaces: impl Iterator<Item = &'a Netlink>,
        family: impl Fn() -> Vec<u32>,
    ) -> io::Result<Option<String>> {
        let now = Instant::now();
        if self.next_look.is_some_and(|at| now < at) {
            return Ok(None);
        }
        let namespaces = Vec::from_iter(namespaces);
        let (listeners, took) = processes::timed(|| list(&namespaces, StateFlags::LISTEN));
        let listeners = listeners?;
        if listeners.iter().any(|it| !self.known.contains(&it.header.inode)) {
            self.search(&listeners, &[], &family);
        }
        let own = Vec::from_iter(
            listeners
                .iter()
                .filter(|it| self.own.contains(&it.header.inode))
                .map(address),
        );
        self.next_look = own.is_empty().then_some(now + took * REST_FACTOR);
        if own.is_empty() {
            return Ok(None);
        }
        // The server's end of a connection has the address of its listener.
        let mut connections = list(&namespaces, StateFlags::ESTABLISHED)?;
        connections.retain(|it| it.peer().is_some_and(|peer| peer != 0) && own.contains(&address(it)));
        let is_new = |it: &UnixResponse| !self.known.contains(&it.header.inode);
        if connections.iter().any(is_new) && self.next_search.is_none_or(|at| at <= now) {
            self.search(&listeners, &connections, &family);
        }
        let foreign = connections
            .iter()
            .find(|it| it.peer().is_some_and(|peer| !self.own.contains(&peer)));
        Ok(foreign.and_then(UnixResponse::name).map(|name| match name {
            UnixDiagName::Pathname(path) => path.display().to_string(),
            UnixDiagName::Abstract(name) => format!("@{}", name.escape_ascii()),
        }))
    }

    fn search(
        &mut self,
        listeners: &[UnixResponse],
        connections: &[UnixResponse],
        family: impl Fn() -> Vec<u32>,
    ) {
        let (own, took) = processes::timed(|| processes::sockets(&family()));
        self.own = own;
        self.known = listeners
            .iter()
            .chain(connections)
            .map(|it| it.header.inode)
            .collect();
        self.next_search = Some(Instant::now() + took * REST_FACTOR);
    }
}

/// A socket's name, and its file if it has one.
fn address(socket: &UnixResponse) -> Vec<&Nla> {
    let attributes = socket.nlas.iter();
    attributes
        .filter(|it| matches!(it, Nla::Name(_) | Nla::Vfs(_)))
        .collect()
}

fn list(namespaces: &[&Netlink], state_flags: StateFlags) -> io::Result<Vec<UnixResponse>> {
    let request = SockDiagMessage::UnixRequest(UnixRequest {
        state_flags,
        inode: 0,
        show_flags: ShowFlags::NAME | ShowFlags::VFS | ShowFlags::PEER,
        cookie: [0xff; 8],
    });
    let mut sockets = Vec::new();
    for namespace in namespaces {
        sockets.extend(
            namespace
                .dump(request.clone())?
                .into_iter()
                .filter_map(|message| match message {
                    SockDiagMessage::UnixResponse(socket) => Some(*socket),
                    _ => None,
                }),
        );
    }
    Ok(sockets)
}
