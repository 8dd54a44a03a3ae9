//! Finds, lists and loads whole snapshots.

use super::{ReadOptions, Reader, Reading, head_findings};
use crate::finding::{Finding, PayloadFault};
use crate::head::Head;
use crate::source::{BEFORE_LOOKING_AGAIN, LOOKS_AT_UNREADABLE, zeroed};
use crate::{Annex, ReadError, Seal, Source};

/// What a reader does with the payloads of snapshots.
#[derive(Clone, Copy, Debug)]
pub(super) enum Payloads {
    Read,
    /// Verified where they are, if the source can do that.
    Summed,
    /// Left to the caller, which verifies what it reads of them.
    Skipped,
}

impl Reader {
    /// The stored snapshots, newest first. Reads only the region's head.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub fn snapshots<S: Source>(&self, source: &mut S) -> Result<Vec<(Seal, Annex)>, ReadError<S::Error>> {
        Ok(self.snapshots_and_pins(source)?.0)
    }

    /// As [`snapshots`](Self::snapshots), and the sequences of those that are pinned.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    #[expect(clippy::type_complexity, reason = "taken apart immediately")]
    pub fn snapshots_and_pins<S: Source>(
        &self,
        source: &mut S,
    ) -> Result<(Vec<(Seal, Annex)>, Vec<u64>), ReadError<S::Error>> {
        Head::read_snapshots(source, self.region, self.data_len)
    }

    /// The sequences that were pinned when this reader last read the [head](Self::head), as a
    /// [recovery](Self::recover) does. The next writer must [know](crate::Writer::note_pin) them.
    pub fn pinned(&self) -> &[u64] {
        &self.pinned
    }

    /// Like [`read`](Self::read), but the snapshot's payload is neither read nor verified; see
    /// [`read_ranges`](Self::read_ranges).
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    pub fn read_outline<S: Source>(
        &mut self,
        source: &mut S,
        options: &ReadOptions,
    ) -> Result<Reading, ReadError<S::Error>> {
        let usual = std::mem::replace(&mut self.payloads, Payloads::Skipped);
        let reading = self.read(source, options);
        self.payloads = usual;
        reading.map(|mut reading| {
            // A recovery from this cursor must verify the snapshot itself.
            reading.cursor.snapshot = None;
            reading
        })
    }

    /// The newest snapshot that verifies, with its payload. `Ok(None)` means that the region
    /// changed meanwhile: try again. If loss is accepted, older snapshots are tried too, and the
    /// findings name the skipped ones.
    #[expect(clippy::type_complexity, reason = "private, and taken apart immediately")]
    pub(crate) fn newest_snapshot<S: Source>(
        &mut self,
        source: &mut S,
        accept_loss: bool,
    ) -> Result<Option<(Option<Seal>, Vec<u8>, Vec<Finding>)>, ReadError<S::Error>> {
        let head = self.head_looked_at(source)?;
        let mut findings = head_findings(&head);
        if let Some(finding) = self.lost_finding(&head) {
            // Floor record and seals may be from different moments: read again before reporting a
            // loss.
            let again = self.head(source)?;
            if again.seals != head.seals {
                return Ok(None);
            }
            if !accept_loss {
                return Err(ReadError::Corrupt { finding });
            }
            findings.push(finding);
        }
        if let Some(finding) = self.lost_seal_finding(source, &head)? {
            if !accept_loss {
                return Err(ReadError::Corrupt { finding });
            }
            findings.push(finding);
        }
        for seal in head.snapshots() {
            let fault = match self.load(source, seal)? {
                Ok(payload) => return Ok(Some((Some(seal.clone()), payload, findings))),
                Err(fault) => fault,
            };
            if self.head(source)?.seals != head.seals {
                return Ok(None);
            }
            let finding = self.snapshot_finding(seal, fault);
            if !accept_loss {
                return Err(ReadError::Corrupt { finding });
            }
            findings.push(finding);
        }
        Ok(Some((None, Vec::new(), findings)))
    }

    /// Verifies a snapshot's payload, and reads it unless the caller can do without.
    pub(crate) fn load<S: Source>(
        &mut self,
        source: &mut S,
        seal: &Seal,
    ) -> Result<Result<Vec<u8>, PayloadFault>, ReadError<S::Error>> {
        let source = &mut self.map().over(source);
        let offset = self.geometry().slot_offset(seal.slot);
        let length = usize::try_from(seal.length).expect("a valid seal's length lies within its slot");
        let mut payload = Vec::new();
        let mut looks = 0;
        let read = loop {
            let mut checksum = Seal::payload_checksum(self.region, seal.generation, seal.sequence);
            let mut read = match self.payloads {
                Payloads::Skipped => return Ok(Ok(payload)),
                Payloads::Summed => source.sum(offset, seal.length, &mut checksum),
                Payloads::Read => Ok(false),
            };
            if let Ok(false) = read {
                if payload.is_empty() {
                    payload = zeroed(length)?;
                }
                read = source
                    .read_summed(offset, &mut payload, &mut checksum)
                    .map(|()| true);
            }
            looks += 1;
            if looks == LOOKS_AT_UNREADABLE || !read.as_ref().is_err_and(S::is_unreadable) {
                break read.map(|_| checksum.value());
            }
            source.pause(BEFORE_LOOKING_AGAIN);
        };
        match read {
            Ok(checksum) if checksum == seal.payload_crc => Ok(Ok(payload)),
            Ok(_) => Ok(Err(PayloadFault::Checksum)),
            Err(error) if S::is_unreadable(&error) => Ok(Err(PayloadFault::Unreadable)),
            Err(error) => Err(ReadError::Source {
                offset,
                len: seal.length,
                source: error,
            }),
        }
    }

    pub(super) fn snapshot_finding(&self, seal: &Seal, fault: PayloadFault) -> Finding {
        Finding::SnapshotCorrupt {
            slot: seal.slot,
            offset: self.map().offset(self.geometry().slot_offset(seal.slot)),
            generation: seal.generation,
            sequence: seal.sequence,
            fault,
        }
    }
}
