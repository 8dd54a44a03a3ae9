//! The benchmark's side of the raw TCP baselines.

use std::io::{self, Write};
use std::net::TcpStream;
use std::time::Duration;

use outlive_fabric::tcp::frame::{ANSWER_HEADER_BYTES, OP_HEADER_BYTES};
use outlive_layout::checksum::Checksum;
use outlive_layout::set::SET_HEADER_BYTES;

use super::line::{Line, SUMMED_BYTES};
use super::pages::Pages;
use super::peer::{Contact, Order, PLACE_BYTES, Work};
use crate::Failure;

/// Bytes on the wire for one set in addition to its payload.
pub(super) const AROUND_SET_BYTES: usize = OP_HEADER_BYTES + SET_HEADER_BYTES;
/// Timeout; no measured operation takes this long.
const PATIENCE: Duration = Duration::from_secs(60);
/// Sets sent with one call, and most sets in flight. A primary uses the same values.
const COALESCED_SETS: u64 = 64;
const WINDOW_SETS: u64 = 1536;

/// Request and answer, both of fixed length.
pub(super) struct Exchange {
    line: Line,
    request: Pages,
    answer: Pages,
}

/// Sends a state, and compares its checksum with the peer's.
pub(super) struct SummedStream {
    line: Line,
    state: Pages,
}

/// The least that a verified load does: it asks where a state is, and sums it while it arrives.
pub(super) struct Lookup {
    line: Line,
    state_bytes: usize,
}

/// Sends sets in a pipeline; one acknowledgement may cover several.
pub(super) struct SetWriter {
    line: Line,
    unsent: Vec<u8>,
    written: u64,
    sent: u64,
    acknowledged: u64,
    /// An incomplete acknowledgement: TCP may split them anywhere.
    answer: Vec<u8>,
}

impl Exchange {
    pub(super) fn connect(peer: Contact, request_bytes: usize, answer_bytes: usize) -> Result<Self, Failure> {
        Self::begin(peer, request_bytes, answer_bytes, None)
    }

    /// Connects to a peer that writes each request to a file and answers when it is durable. The
    /// file should be as large as what Outlive writes over, since a small one stays in caches.
    pub(super) fn connect_durably(
        peer: Contact,
        request_bytes: usize,
        answer_bytes: usize,
        file_bytes: u64,
    ) -> Result<Self, Failure> {
        Self::begin(peer, request_bytes, answer_bytes, Some(file_bytes))
    }

    fn begin(
        peer: Contact,
        request_bytes: usize,
        answer_bytes: usize,
        file_bytes: Option<u64>,
    ) -> Result<Self, Failure> {
        let work = Work::Exchange {
            request_bytes,
            answer_bytes,
            file_bytes,
        };
        Ok(Self {
            line: connect(peer, work)?,
            request: Pages::new(1, request_bytes),
            answer: Pages::new(1, answer_bytes),
        })
    }

    /// Sends one request and receives its answer.
    pub(super) fn turn(&mut self) -> Result<(), Failure> {
        self.line
            .send_all(&self.request)
            .and_then(|()| self.line.receive_all(&mut self.answer))
            .map_err(|error| lost(&error))
    }

    /// As [`turn`](Self::turn), and sums the answer.
    pub(super) fn turn_summed(&mut self) -> Result<u32, Failure> {
        self.turn()?;
        Ok(Checksum::unseeded().with(&self.answer).value())
    }

    /// As [`turn`](Self::turn), but receives the answer into newly allocated memory.
    pub(super) fn fetch(&mut self) -> Result<Pages, Failure> {
        let mut answer = Pages::new(0, self.answer.len());
        self.line
            .send_all(&self.request)
            .and_then(|()| self.line.receive_all(&mut answer))
            .map_err(|error| lost(&error))?;
        Ok(answer)
    }
}

impl SummedStream {
    pub(super) fn connect(peer: Contact, request_bytes: usize) -> Result<Self, Failure> {
        Ok(Self {
            line: connect(peer, Work::Summed { request_bytes })?,
            state: Pages::new(1, request_bytes),
        })
    }

    pub(super) fn turn(&mut self) -> Result<(), Failure> {
        let mut turn = || {
            let (mut checksum, mut found) = (Checksum::unseeded(), [0; 4]);
            for piece in self.state.chunks(SUMMED_BYTES) {
                checksum.update(piece);
                self.line.send_all(piece)?;
            }
            self.line.receive_all(&mut found)?;
            match u32::from_le_bytes(found) == checksum.value() {
                true => Ok(()),
                false => Err(io::Error::other("other bytes have arrived than were sent")),
            }
        };
        turn().map_err(|error| lost(&error))
    }
}

impl Lookup {
    pub(super) fn connect(peer: Contact, state_bytes: usize) -> Result<Self, Failure> {
        let line = connect(peer, Work::Lookup { state_bytes })?;
        Ok(Self { line, state_bytes })
    }

    /// Receives the state into newly allocated memory.
    pub(super) fn fetch(&mut self) -> Result<Pages, Failure> {
        let mut fetch = || {
            self.line.send_all(&[0; OP_HEADER_BYTES])?;
            self.line.receive_all(&mut [0; PLACE_BYTES])?;
            self.line.send_all(&[0; OP_HEADER_BYTES])?;
            let mut state = Pages::new(0, self.state_bytes);
            std::hint::black_box(self.line.receive_summed(&mut state)?);
            Ok(state)
        };
        fetch().map_err(|error| lost(&error))
    }
}

impl SetWriter {
    pub(super) fn connect(peer: Contact, memory_bytes: usize) -> Result<Self, Failure> {
        Ok(Self {
            line: connect(peer, Work::Sets { memory_bytes })?,
            unsent: Vec::new(),
            written: 0,
            sent: 0,
            acknowledged: 0,
            answer: Vec::new(),
        })
    }

    /// Adds a set to the send buffer; several sets are sent with one call.
    pub(super) fn write(&mut self, payload: &[u8]) -> Result<(), Failure> {
        let mut header = [0; AROUND_SET_BYTES];
        let length = (SET_HEADER_BYTES + payload.len()) as u64;
        header[..8].copy_from_slice(&length.to_le_bytes());
        self.unsent.extend_from_slice(&header);
        self.unsent.extend_from_slice(payload);
        self.written += 1;
        if self.written - self.sent < COALESCED_SETS {
            return Ok(());
        }
        self.send().map_err(|error| lost(&error))
    }

    /// The least that a commit does: sums a set, and waits until the peer has stored it.
    pub(super) fn commit(&mut self, payload: &[u8]) -> Result<(), Failure> {
        std::hint::black_box(Checksum::unseeded().with(payload));
        self.write(payload)?;
        self.finish()
    }

    /// Waits until all sets are acknowledged.
    pub(super) fn finish(&mut self) -> Result<(), Failure> {
        let finish = |writer: &mut Self| {
            writer.send()?;
            while writer.acknowledged < writer.written {
                writer.take_answers(true)?;
            }
            Ok(())
        };
        finish(self).map_err(|error| lost(&error))
    }

    fn send(&mut self) -> io::Result<()> {
        self.line.send_all(&self.unsent)?;
        self.unsent.clear();
        self.sent = self.written;
        self.take_answers(false)?;
        while self.sent - self.acknowledged > WINDOW_SETS - COALESCED_SETS {
            self.take_answers(true)?;
        }
        Ok(())
    }

    fn take_answers(&mut self, waits: bool) -> io::Result<()> {
        let mut arrived = [0; 64 * ANSWER_HEADER_BYTES];
        let count = if waits {
            self.line.receive(&mut arrived)?
        } else {
            self.line.receive_now(&mut arrived)?.unwrap_or(0)
        };
        self.answer.extend_from_slice(&arrived[..count]);
        let whole = self.answer.len() / ANSWER_HEADER_BYTES * ANSWER_HEADER_BYTES;
        if let Some(last) = self.answer[..whole].last_chunk() {
            self.acknowledged = u64::from_le_bytes(*last);
        }
        self.answer.drain(..whole);
        Ok(())
    }
}

fn connect(peer: Contact, work: Work) -> Result<Line, Failure> {
    let Contact { address, key } = peer;
    let connect = || {
        let mut stream = TcpStream::connect_timeout(&address, PATIENCE)?;
        let mut first = serde_json::to_vec(&Order { key, work })?;
        first.push(b'\n');
        stream.write_all(&first)?;
        Line::new(stream, Some(PATIENCE))
    };
    connect().map_err(|error| {
        Failure::new(format!(
            "cannot connect to the baselines' peer at {address}: {error}"
        ))
    })
}

fn lost(error: &io::Error) -> Failure {
    Failure::new(format!("a baseline's connection: {error}"))
}
