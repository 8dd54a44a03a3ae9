//! The other side of the raw TCP baselines. It runs in a process of its own, as the unit does.
//!
//! The first line of a connection says what work it is for. The connection does that work until it
//! is closed.

use std::io::{self, BufRead, BufReader, Read};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use outlive_fabric::tcp::frame::{ANSWER_HEADER_BYTES, OP_HEADER_BYTES};
use serde::{Deserialize, Serialize};

use super::in_place::InPlace;
use super::line::Line;
use super::pages::Pages;
use crate::Failure;

/// Limit for the first line of a connection.
const LONGEST_LINE_BYTES: u64 = 1 << 10;
/// Most bytes taken by one receive; the unit uses the same.
const INBOX_BYTES: usize = 256 << 10;
/// The answer that tells where a state is. After a shorter one the kernel would copy the state
/// [slowly](super::pages).
pub(super) const PLACE_BYTES: usize = 256;

/// A peer's address, and a key that proves that the connection comes from this benchmark: any
/// process on this machine could connect.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Contact {
    pub(super) address: SocketAddr,
    pub(super) key: u64,
}

/// The first line of a connection.
#[derive(Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) key: u64,
    pub(super) work: Work,
}

/// The work that a connection is for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Work {
    /// Answers each request of `request_bytes` with `answer_bytes`.
    Exchange {
        request_bytes: usize,
        answer_bytes: usize,
        /// Answer only when the request is durable in a file of this size.
        file_bytes: Option<u64>,
    },
    /// Answers each request of `request_bytes` with its checksum, which is taken while it arrives.
    Summed { request_bytes: usize },
    /// Answers requests in turn briefly, as with the place of a state, and with `state_bytes`.
    Lookup { state_bytes: usize },
    /// Places framed sets one after the other in a memory of `memory_bytes`, and acknowledges all
    /// sets that have arrived with one answer.
    Sets { memory_bytes: usize },
}

/// The server for the baselines' connections.
pub struct Peer {
    listener: TcpListener,
    /// How a baseline reaches it.
    pub contact: Contact,
    /// The folder for the files that requests are written to.
    folder: PathBuf,
}

impl Peer {
    /// Listens at this address, with its files in `folder`.
    pub fn bind(address: SocketAddr, folder: &Path) -> Result<Self, Failure> {
        let bound = TcpListener::bind(address).and_then(|listener| Ok((listener.local_addr()?, listener)));
        let (address, listener) = bound
            .map_err(|error| Failure::new(format!("cannot listen for baselines on {address}: {error}")))?;
        let key =
            getrandom::u64().map_err(|error| Failure::new(format!("no randomness for a key: {error}")))?;
        Ok(Self {
            listener,
            contact: Contact { address, key },
            folder: folder.to_owned(),
        })
    }

    /// Serves each connection on a thread of its own until the process is killed.
    pub fn serve(self) -> Result<(), Failure> {
        let peer = Arc::new(self);
        loop {
            let accepted = peer.listener.accept();
            let (stream, _) = accepted.map_err(|error| Failure::new(format!("cannot accept: {error}")))?;
            let peer = Arc::clone(&peer);
            let started = std::thread::Builder::new().spawn(move || {
                // The benchmark closes the connection when it is done, so an end of file is no
                // error.
                if let Err(error) = peer.serve_one(stream)
                    && error.kind() != io::ErrorKind::UnexpectedEof
                {
                    tracing::error!(%error, "a baseline's connection");
                }
            });
            started.map_err(|error| Failure::new(format!("cannot start threads: {error}")))?;
        }
    }

    fn serve_one(&self, stream: TcpStream) -> io::Result<()> {
        let mut text = String::new();
        // Read byte by byte: the bytes after the line belong to the work.
        BufReader::with_capacity(1, (&stream).take(LONGEST_LINE_BYTES)).read_line(&mut text)?;
        let order: Order = serde_json::from_str(&text)?;
        if order.key != self.contact.key {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let line = Line::new(stream, None)?;
        match order.work {
            Work::Exchange {
                request_bytes,
                answer_bytes,
                file_bytes,
            } => {
                let file = file_bytes
                    .map(|bytes| InPlace::new(&self.folder, bytes))
                    .transpose()?;
                exchange(line, request_bytes, answer_bytes, file)
            }
            Work::Summed { request_bytes } => sum(line, request_bytes),
            Work::Lookup { state_bytes } => look_up(line, state_bytes),
            Work::Sets { memory_bytes } => place_sets(line, memory_bytes),
        }
    }
}

fn exchange(
    mut line: Line,
    request_bytes: usize,
    answer_bytes: usize,
    mut file: Option<InPlace>,
) -> io::Result<()> {
    // Not zeros: untouched memory maps to a single shared page, which reads faster than any real
    // state.
    let (mut request, answer) = (Pages::new(1, request_bytes), Pages::new(1, answer_bytes));
    loop {
        line.receive_all(&mut request)?;
        if let Some(file) = &mut file {
            file.write_durably(&request)?;
        }
        line.send_all(&answer)?;
    }
}

fn sum(mut line: Line, request_bytes: usize) -> io::Result<()> {
    let mut request = Pages::new(1, request_bytes);
    loop {
        let checksum = line.receive_summed(&mut request)?;
        line.send_all(&checksum.value().to_le_bytes())?;
    }
}

fn look_up(mut line: Line, state_bytes: usize) -> io::Result<()> {
    let state = Pages::new(1, state_bytes);
    loop {
        for answer in [&[0; PLACE_BYTES][..], &state] {
            line.receive_all(&mut [0; OP_HEADER_BYTES])?;
            line.send_all(answer)?;
        }
    }
}

/// Receives frames. A frame is an operation header, which begins with the length of what follows
/// it, and then a set: its header and payload.
fn place_sets(mut line: Line, memory_bytes: usize) -> io::Result<()> {
    let mut memory = Pages::new(1, memory_bytes);
    let mut inbox = Pages::new(0, INBOX_BYTES);
    let (mut filled, mut place, mut placed) = (0, 0, 0_u64);
    loop {
        filled += line.receive(&mut inbox[filled..])?;
        let mut taken = 0;
        while let Some(set) = first_set(&inbox[taken..filled]) {
            if place + set.len() > memory.len() {
                place = 0;
            }
            let into = memory
                .get_mut(place..place + set.len())
                .ok_or(io::ErrorKind::InvalidData)?;
            into.copy_from_slice(set);
            place += set.len();
            placed += 1;
            taken += OP_HEADER_BYTES + set.len();
        }
        inbox.copy_within(taken..filled, 0);
        filled -= taken;
        let mut answer = [0; ANSWER_HEADER_BYTES];
        answer[8..].copy_from_slice(&placed.to_le_bytes());
        line.send_all(&answer)?;
    }
}

/// The set in the first frame, or `None` until the frame is complete.
fn first_set(bytes: &[u8]) -> Option<&[u8]> {
    let (length, _) = bytes.split_first_chunk()?;
    let length = usize::try_from(u64::from_le_bytes(*length)).ok()?;
    bytes.get(OP_HEADER_BYTES..)?.get(..length)
}
