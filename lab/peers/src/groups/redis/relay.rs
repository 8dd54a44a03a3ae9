//! The least that a server must do whose state is on another host.
//!
//! It keeps no keys and parses nothing. For all requests that have arrived, it makes one raw TCP
//! exchange with each store, and then sends fixed replies. A store writes and flushes `SET`s. For
//! `GET`s it only answers, as a unit does to show that no other member has taken over.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::thread;

use crate::raw_store::{self, await_readable, exchange, without_delay};
use crate::redis_server::VALUE_BYTES;

/// Most bytes per read. Every pipeline of the benchmarks fits.
const READ_BYTES: usize = 16 << 10;

/// A running relay. Its threads end when it is dropped.
pub(super) struct Relay {
    pub(super) address: SocketAddr,
    _running: UnixStream,
}

impl Relay {
    /// Starts a relay with so many stores, whose files are in `folder`.
    pub(super) fn start(folder: &Path, stores: usize) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let links = (0..stores).map(|_| raw_store::start(folder));
        let links = links.collect::<io::Result<Vec<_>>>()?;
        let (running, ended) = UnixStream::pair()?;
        // An error closes the connections, which the benchmark reports.
        thread::spawn(move || serve(&listener, &links, &ended));
        Ok(Self {
            address,
            _running: running,
        })
    }
}

fn serve(listener: &TcpListener, stores: &[TcpStream], ended: &UnixStream) -> io::Result<()> {
    let value = format!("${VALUE_BYTES}\r\n{}\r\n", "x".repeat(VALUE_BYTES));
    let (mut clients, mut buffer) = (Vec::<TcpStream>::new(), vec![0; READ_BYTES]);
    loop {
        let mut watched = vec![ended.as_fd(), listener.as_fd()];
        watched.extend(clients.iter().map(AsFd::as_fd));
        let ready = await_readable(&watched)?;
        if ready[0] {
            return Ok(());
        }
        let (mut writes, mut owed) = (Vec::new(), Vec::new());
        for at in (0..clients.len()).rev().filter(|at| ready[at + 2]) {
            let mut client = clients.swap_remove(at);
            let Ok(length @ 1..) = client.read(&mut buffer) else {
                continue;
            };
            let requests = &buffer[..length];
            let reply = match requests.get(8..11) {
                Some(b"GET") => &value,
                Some(b"SET") => {
                    writes.extend_from_slice(requests);
                    "+OK\r\n"
                }
                _ => "-ERR unknown command\r\n",
            };
            // No key or value of the benchmarks has a star.
            owed.push((
                client,
                reply.repeat(requests.split(|byte| *byte == b'*').count() - 1),
            ));
        }
        exchange(stores, &writes)?;
        for (mut client, replies) in owed {
            if client.write_all(replies.as_bytes()).is_ok() {
                clients.push(client);
            }
        }
        if ready[1] {
            clients.push(without_delay(listener.accept()?.0)?);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::replicated::Burst;

    #[test]
    fn each_write_of_each_client_is_answered() {
        let relay = Relay::start(&std::env::temp_dir(), 2).expect("it starts");
        let rate = Burst::new(32, false).rate(relay.address, 3, Duration::from_millis(5));
        assert!(rate.expect("the expected replies") > 0.0);
    }
}
