//! The target's side: it tells an initiator where its memory is.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use ring::rand::SystemRandom;

use super::gate::Gate;
use super::offer::Offer;
use crate::verbs::ExposedRange;
use crate::{Exposure, Refusal, Rights};

/// A target's memory, as a process on its host can reach it.
#[derive(Debug)]
pub struct LocalMemory<'a> {
    /// The file that holds the bytes. It stays open for as long as the exposure lives.
    pub file: BorrowedFd<'a>,
    /// The ranges of that file that the connection's keys expose, complete and in order.
    pub ranges: Vec<ExposedRange>,
}

/// What one connection was offered. Dropping it returns when the initiator cannot write any more.
#[derive(Default)]
pub(crate) struct LocalSide {
    gate: Option<(Gate, [u8; 16])>,
    lets_write: bool,
}

impl LocalSide {
    /// Whether the initiator may be able to write.
    pub(crate) fn lets_write(&self) -> bool {
        self.lets_write
    }

    /// The answer to an initiator that wants to read, or also to write.
    ///
    /// # Errors
    /// [`Refusal::NoAdapter`] with the reason. The connection continues unchanged.
    pub(crate) fn answer(&mut self, wanted: Rights, exposure: &dyn Exposure) -> Result<Vec<u8>, Refusal> {
        let no = |why: &str| Refusal::NoAdapter(why.to_owned());
        let memory = exposure.local(wanted);
        let mut memory = memory.ok_or_else(|| no("its medium cannot be shared"))?;
        if !wanted.allows_write() {
            memory.ranges.iter_mut().for_each(|range| range.rights = wanted);
        }
        let (gate, nonce) = match &mut self.gate {
            Some(made) => made,
            none => none.insert(new_gate().map_err(|error| no(&error.to_string()))?),
        };
        let offer = Offer {
            process: std::process::id(),
            medium: memory.file.as_raw_fd().cast_unsigned(),
            gate: gate.file.as_raw_fd().cast_unsigned(),
            nonce: *nonce,
            ranges: memory.ranges,
        };
        let answer = offer.encode();
        self.lets_write |= wanted.allows_write() && answer.is_some();
        answer.ok_or_else(|| no("the region lies in too many pieces"))
    }
}

fn new_gate() -> io::Result<(Gate, [u8; 16])> {
    let random = ring::rand::generate(&SystemRandom::new());
    let nonce = random.map_err(|_| io::Error::other("the system has no randomness"))?;
    let nonce = nonce.expose();
    Ok((Gate::new(&Offer::gate_name(nonce))?, nonce))
}
