//! Answers to reads, and to requests for the checksum of a range.

use std::io;

use crc32c::crc32c_append;

use super::{DIRECT_BYTES, PART_BYTES, SUMMED_BYTES, Server, Step, broken, lost, op_limit, read_part};
use crate::tcp::frame::{ANSWER_HEADER_BYTES, Answer, MAX_ANSWER_PAYLOAD_BYTES};
use crate::{CloseReason, Refusal, RemoteKey};

impl Server<'_> {
    /// Answers a read in parts, after the answers to all earlier operations.
    pub(super) fn read(&mut self, op: u64, key: RemoteKey, offset: u64, len: u64) -> Step<()> {
        if let Err(refusal) = self.begin_reading(key, offset, len)? {
            return self.push_refusal(op, &refusal);
        }
        let mut at = 0;
        loop {
            if len - at >= DIRECT_BYTES
                && let Some(sent) = self.send_direct(op, (key, offset + at), len - at)?
            {
                at += sent;
                if at == len {
                    return Ok(());
                }
                continue;
            }
            let part = (len - at).min(PART_BYTES as u64);
            let count = usize::try_from(part).expect("bounded by PART_BYTES");
            self.make_room(ANSWER_HEADER_BYTES + count)?;
            self.check_stop()?;
            let last = at + part == len;
            self.outbox.push(&read_part(op, part, last).encode());
            let into = self.outbox.append(count);
            if let Err(refusal) = self.memory.read(key, offset.wrapping_add(at), into) {
                self.outbox.take_back(ANSWER_HEADER_BYTES + count);
                return self.push_refusal(op, &of_whole(refusal, offset, len));
            }
            at += part;
            if last {
                return Ok(());
            }
        }
    }

    /// Sends a part of a read directly from memory. `None` if it has to go through the outbox.
    fn send_direct(&mut self, op: u64, (key, offset): (RemoteKey, u64), left: u64) -> Step<Option<u64>> {
        if self.memory.line.direct().is_none() {
            return Ok(None);
        }
        self.send_all()?;
        let part = left.min(MAX_ANSWER_PAYLOAD_BYTES.into());
        let header = read_part(op, part, part == left).encode();
        let whole = header.len() as u64 + part;
        let mut sent = 0;
        while sent < whole {
            self.check_stop()?;
            let Some(socket) = self.memory.line.direct() else {
                return Ok(None);
            };
            let done = sent.saturating_sub(header.len() as u64);
            let before = usize::try_from(sent).map_or(header.len(), |sent| sent.min(header.len()));
            match self
                .memory
                .exposure
                .send(key, offset + done, part - done, &header[before..], socket)
            {
                Ok(Some(Ok(count))) => {
                    sent += count as u64;
                    self.inside_part = (1..whole).contains(&sent);
                }
                Ok(Some(Err(error))) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(Some(Err(error))) if error.kind() == io::ErrorKind::WouldBlock => self.await_taken()?,
                Ok(Some(Err(error))) => return Err(lost(error)),
                // Nothing of the part is sent yet, so it can go through the outbox. That path also
                // reports the reason of a failure.
                Ok(None) | Err(_) if sent == 0 => return Ok(None),
                Ok(None) => return Err(broken(&"memory that could be sent from cannot be any more")),
                Err(refusal) => return Err(CloseReason::Stopped(refusal)),
            }
        }
        Ok(Some(part))
    }

    /// Answers with the checksum of the bytes that a read would return.
    pub(super) fn checksum(&mut self, op: u64, key: RemoteKey, offset: u64, len: u64) -> Step<()> {
        if let Err(refusal) = self.begin_reading(key, offset, len)? {
            return self.push_refusal(op, &refusal);
        }
        if let Some(value) = self.memory.exposure.sum(key, offset, len) {
            return self.push_header(Answer::Checksum { op, value });
        }
        let (mut value, mut at) = (0, 0);
        loop {
            let part = (len - at).min(SUMMED_BYTES as u64);
            let count = usize::try_from(part).expect("bounded by SUMMED_BYTES");
            self.make_room(count)?;
            self.check_stop()?;
            let into = self.outbox.append(count);
            let read = self.memory.read(key, offset.wrapping_add(at), into);
            value = crc32c_append(value, into);
            self.outbox.take_back(count);
            if let Err(refusal) = read {
                return self.push_refusal(op, &of_whole(refusal, offset, len));
            }
            at += part;
            if at == len {
                return self.push_header(Answer::Checksum { op, value });
            }
        }
    }

    /// Answers whether the writer of the key's region is alive.
    pub(super) fn pulse(&mut self, op: u64, key: RemoteKey) -> Step<()> {
        self.queue_answers()?;
        match self.memory.exposure.pulse(key) {
            Err(refusal) => self.push_refusal(op, &refusal),
            Ok(pulse) => {
                let bytes = pulse.encode();
                self.push_header(read_part(op, bytes.len() as u64, true))?;
                self.make_room(bytes.len())?;
                self.outbox.push(&bytes);
                Ok(())
            }
        }
    }

    /// Answers all earlier operations. Also checks a read of several parts completely, so that it
    /// is refused before its first part is sent, not after.
    fn begin_reading(&mut self, key: RemoteKey, offset: u64, len: u64) -> Step<Result<(), Refusal>> {
        self.queue_answers()?;
        if len > u64::from(self.limits.max_op_bytes) {
            return Ok(Err(op_limit(self.limits)));
        }
        if len <= PART_BYTES as u64 {
            return Ok(Ok(()));
        }
        // The probe has no bytes: on a cold disk, they would break the kernel's reading ahead. If
        // the end overflows, the highest address is probed, where no memory can be.
        let probed = self.memory.read(key, offset.saturating_add(len), &mut []);
        Ok(probed.map_err(|refusal| of_whole(refusal, offset, len)))
    }
}

/// Turns the refusal of a part into one of the whole range.
fn of_whole(refusal: Refusal, offset: u64, len: u64) -> Refusal {
    match refusal {
        Refusal::OutOfRange { limit, .. } => Refusal::OutOfRange { offset, len, limit },
        other => other,
    }
}
