//! The least that a server must do whose state is on another host.
//!
//! It keeps no keys and parses nothing. For all requests that have arrived, it makes one raw TCP
//! exchange with each store, and then sends fixed replies. A store writes and flushes `SET`s. For
//! `GET`s it only answers, as a unit does to show that no other member has taken over.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::redis_server::VALUE_BYTES;

/// Size of a store's file, which is written in a circle.
const FILE_BYTES: u64 = 8 << 20;
/// Most bytes per read. Every pipeline of the benchmarks fits.
const READ_BYTES: usize = 16 << 10;
/// How long a thread polls before it sleeps, because waking it takes longer than an exchange.
const SPIN: Duration = Duration::from_micros(100);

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
        let mut links = Vec::new();
        for _ in 0..stores {
            let mut file = tempfile::tempfile_in(folder)?;
            // A flush then has no blocks to allocate.
            (0..FILE_BYTES / 4096).try_for_each(|_| file.write_all(&[0; 4096]))?;
            file.sync_all()?;
            links.push(without_delay(TcpStream::connect(address)?)?);
            let link = without_delay(listener.accept()?.0)?;
            thread::spawn(move || store(&link, &file));
        }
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

/// Sends `writes` to all stores, and waits for the answer of each.
fn exchange(stores: &[TcpStream], writes: &[u8]) -> io::Result<()> {
    let message = [&writes.len().to_le_bytes(), writes].concat();
    stores
        .iter()
        .try_for_each(|mut store| store.write_all(&message))?;
    stores.iter().try_for_each(|mut store| {
        await_readable(&[store])?;
        store.read_exact(&mut [0])
    })
}

/// Answers exchanges until the relay ends.
fn store(mut link: &TcpStream, file: &File) -> io::Result<()> {
    let (mut input, mut writes, mut offset) = (BufReader::new(link), Vec::new(), 0);
    loop {
        await_readable(&[link])?;
        let mut length = [0; size_of::<usize>()];
        input.read_exact(&mut length)?;
        writes.resize(usize::from_le_bytes(length), 0);
        input.read_exact(&mut writes)?;
        if !writes.is_empty() {
            file.write_all_at(&writes, offset)?;
            file.sync_data()?;
            offset = (offset + writes.len() as u64) % FILE_BYTES;
        }
        link.write_all(&[0])?;
    }
}

/// Waits until a socket can be read, and returns for each whether it can.
fn await_readable(sockets: &[impl AsFd]) -> io::Result<Vec<bool>> {
    let mut polled: Vec<_> = sockets.iter().map(|it| PollFd::new(it, PollFlags::IN)).collect();
    let began = Instant::now();
    loop {
        let timeout = (began.elapsed() < SPIN).then(Timespec::default);
        if rustix::io::retry_on_intr(|| poll(&mut polled, timeout.as_ref()))? > 0 {
            return Ok(polled.iter().map(|it| !it.revents().is_empty()).collect());
        }
        thread::yield_now();
    }
}

fn without_delay(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replicated::Burst;

    #[test]
    fn each_write_of_each_client_is_answered() {
        let relay = Relay::start(&std::env::temp_dir(), 2).expect("it starts");
        let rate = Burst::new(32, false).rate(relay.address, 3, Duration::from_millis(5));
        assert!(rate.expect("the expected replies") > 0.0);
    }
}
