//! Recognises the connections of this process and its descendants: the program, its checks and its
//! hooks. The address does not tell them from other clients on the same host.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use outlive_directory::processes;
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use super::target::is_local;
use crate::address::own_addresses;

/// Clones share the last search, which answers for all clients that had connected before it. A
/// search takes milliseconds, and thousands of clients may arrive together.
#[derive(Clone, Debug, Default)]
pub(super) struct Family(Arc<Mutex<Option<Search>>>);

#[derive(Debug)]
struct Search {
    began: Instant,
    /// The local address of each connection, and its peer's.
    connections: HashSet<(SocketAddr, SocketAddr)>,
}

impl Family {
    /// Whether one of these processes has the other end of this connection.
    pub(super) async fn has(&self, client: &TcpStream) -> bool {
        let (Ok(from), Ok(to)) = (client.peer_addr(), client.local_addr()) else {
            return false;
        };
        let [from, to] = [from, to].map(|it| SocketAddr::new(it.ip().to_canonical(), it.port()));
        if !is_local(from.ip()) && own_addresses().all(|own| own != from.ip()) {
            return false;
        }
        let connected = Instant::now();
        // The search keeps the lock, also if its client leaves.
        let mut last = Arc::clone(&self.0).lock_owned().await;
        let look = move || {
            last.take_if(|search| search.began <= connected);
            last.get_or_insert_with(search).connections.contains(&(from, to))
        };
        tokio::task::spawn_blocking(look).await.unwrap_or(false)
    }
}

fn search() -> Search {
    let began = Instant::now();
    let connections = processes::connections(&processes::family(std::process::id()));
    Search {
        began,
        connections: connections.into_iter().collect(),
    }
}
