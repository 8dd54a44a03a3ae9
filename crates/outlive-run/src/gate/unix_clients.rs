//! Notices that a process outside the service is connected to one of its Unix sockets. No gate can
//! hold the replies to it.
//!
//! The kernel lists a namespace's Unix sockets within microseconds, but does not say which
//! processes have them. That takes a search through the service's open files, whose result is
//! remembered.

use std::collections::{HashMap, HashSet};
use std::io;
use std::time::{Duration, Instant};

use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::unix::nlas::{Nla, UnixDiagName};
use netlink_packet_sock_diag::unix::{ShowFlags, StateFlags, UnixRequest, UnixResponse};
use outlive_directory::processes;

use super::netlink::Netlink;

/// A search that takes longer costs more than the commit that it may save.
const SLOW_SEARCH: Duration = Duration::from_millis(5);
/// After a slow search, none follows for so many times its length. A look that has found no
/// listener of the service holds for as many times its own, which is usually under a millisecond.
const REST_FACTOR: u32 = 30;

/// Who is connected to the service's Unix sockets.
pub(super) enum Clients {
    /// Only its own processes, if any.
    Inside,
    /// A client that is too new, or was too brief, to tell.
    Unknown,
    /// Another process, at the socket with this name.
    Outside(String),
}

/// Sockets are known by their inodes.
#[derive(Default)]
pub(super) struct UnixClients {
    /// The service's sockets, at the last search.
    own: HashSet<u32>,
    /// All listeners before that search.
    listeners: HashSet<u32>,
    /// Clients that were connected before and after a search, and that it did not find.
    outside: HashSet<u32>,
    next_search: Option<Instant>,
    /// Set while the service has no listener.
    next_look: Option<Instant>,
}

impl UnixClients {
    /// `namespaces` list the sockets, and `family` returns the service's processes.
    pub(super) fn look(
        &mut self,
        namespaces: &[&Netlink],
        family: impl Fn() -> Vec<u32>,
    ) -> io::Result<Clients> {
        let now = Instant::now();
        if self.next_look.is_some_and(|at| now < at) {
            return Ok(Clients::Inside);
        }
        let (listeners, took) = processes::timed(|| list(namespaces, StateFlags::LISTEN));
        let mut listeners = listeners?;
        if listeners
            .iter()
            .any(|it| !self.listeners.contains(&it.header.inode))
        {
            self.search(&family);
            self.listeners = listeners.iter().map(|it| it.header.inode).collect();
        }
        listeners.retain(|it| self.own.contains(&it.header.inode));
        self.next_look = listeners.is_empty().then_some(now + took * REST_FACTOR);
        if listeners.is_empty() {
            return Ok(Clients::Inside);
        }

        let mut clients = clients_of(&listeners, namespaces)?;
        clients.retain(|it, _| !self.own.contains(it));
        let is_new = !clients.is_empty() && clients.keys().all(|it| !self.outside.contains(it));
        if is_new && self.next_search.is_none_or(|at| at <= now) {
            self.search(&family);
            clients.retain(|it, _| !self.own.contains(it));
            // The search also misses a client of the service that has just closed its socket.
            self.outside = clients_of(&listeners, namespaces)?.into_keys().collect();
            self.outside.retain(|it| clients.contains_key(it));
        }
        Ok(match clients.iter().find(|(it, _)| self.outside.contains(it)) {
            Some((_, listener)) => Clients::Outside(name_of(listener)),
            None if clients.is_empty() => Clients::Inside,
            None => Clients::Unknown,
        })
    }

    fn search(&mut self, family: impl Fn() -> Vec<u32>) {
        let (own, took) = processes::timed(|| processes::sockets(&family()));
        self.own = own;
        self.next_search = (took > SLOW_SEARCH).then(|| Instant::now() + took * REST_FACTOR);
    }
}

/// The clients' ends of the connections to these listeners, each with its listener.
fn clients_of<'a>(
    listeners: &'a [UnixResponse],
    namespaces: &[&Netlink],
) -> io::Result<HashMap<u32, &'a UnixResponse>> {
    let connections = list(namespaces, StateFlags::ESTABLISHED)?;
    let clients = connections.iter().filter_map(|server| {
        // The server's end has the address of its listener. A client that has closed its end is 0.
        let listener = listeners.iter().find(|it| address(it).eq(address(server)))?;
        Some((server.peer().filter(|peer| *peer != 0)?, listener))
    });
    Ok(clients.collect())
}

/// A socket's name, and its file if it has one.
fn address(socket: &UnixResponse) -> impl Iterator<Item = &Nla> {
    socket
        .nlas
        .iter()
        .filter(|it| matches!(it, Nla::Name(_) | Nla::Vfs(_)))
}

fn name_of(listener: &UnixResponse) -> String {
    match listener.name() {
        Some(UnixDiagName::Pathname(path)) => path.display().to_string(),
        Some(UnixDiagName::Abstract(name)) => format!("@{}", name.escape_ascii()),
        None => String::new(),
    }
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
        for message in namespace.dump(request.clone())? {
            if let SockDiagMessage::UnixResponse(socket) = message {
                sockets.push(*socket);
            }
        }
    }
    Ok(sockets)
}
