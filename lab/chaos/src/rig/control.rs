//! Calls to the keeper: one order on each connection, which it answers with the counters.

use std::io::{self, BufReader, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{DiskCounters, Speed, path};

pub(super) const SOCKET: &str = "keeper.socket";
const ANSWERS_WITHIN: Duration = Duration::from_secs(10);

/// Hosts are given by their index, from 0.
#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    Count,
    Links {
        ends: Vec<usize>,
        delay: Option<Duration>,
        loss_permille: Option<u32>,
    },
    Cut {
        host: usize,
        is_cut: bool,
    },
    Disk {
        host: usize,
        speed: Speed,
    },
}

/// What the links and the disks have carried. Host 1 has the index 0.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Counters {
    /// `sent[from][to]` is the bytes of IP packets, with their headers, and including lost ones.
    pub sent: Vec<Vec<u64>>,
    /// The disk of each server.
    pub disks: Vec<DiskCounters>,
}

impl Counters {
    /// The bytes that the servers have sent to each other, which leaves out the client.
    pub fn between_servers(&self) -> u64 {
        let servers = self.sent.len() - 1;
        self.sent[..servers].iter().flat_map(|row| &row[..servers]).sum()
    }
}

impl Order {
    /// Returns once the order is in effect.
    pub(super) fn send(&self) -> io::Result<Counters> {
        let keeper = UnixStream::connect(path(SOCKET))?;
        write(&keeper, self)?;
        read(&keeper)
    }
}

pub(super) fn write(mut stream: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.write_all(&serde_json::to_vec(message)?)?;
    stream.shutdown(Shutdown::Write)
}

pub(super) fn read<T: DeserializeOwned>(stream: &UnixStream) -> io::Result<T> {
    stream.set_read_timeout(Some(ANSWERS_WITHIN))?;
    Ok(serde_json::from_reader(BufReader::new(stream))?)
}
