//! Verifies everything that a region holds. A writer may be active at the same time.
//!
//! Every fault is checked twice, and the seals are read in between, so that a set that the writer
//! is overwriting does not count as damage. A finding is therefore never caused by the writer. Data
//! that the writer overwrites before it was read counts as absent.

use super::walk::Stop;
use super::{MAX_ATTEMPTS, Reader, head_findings, start_of};
use crate::bounds::NEAR_SCAN_BYTES;
use crate::finding::{Finding, HeaderFault, PayloadFault};
use crate::head::Head;
use crate::journal::JournalPosition;
use crate::seal::SealState;
use crate::{ReadError, Seal, Set, SetHeader, SetKind, Source};

/// Size of the pieces in which snapshots are read. Memory use stays at one piece, however large the
/// snapshot is.
pub const SCRUB_CHUNK_BYTES: usize = 1 << 20;
/// A fault in the head counts only after it was seen this many times in a row, because a writer may
/// be changing the head.
const LOOKS: usize = 3;

/// Result of verifying a region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scrubbed {
    /// Number of sets that verify, including marks.
    pub sets: u64,
    /// Payload bytes of these sets.
    pub bytes: u64,
    /// Faults that were found.
    pub findings: Vec<Finding>,
    /// Generation and sequence of the newest snapshot that verifies.
    pub snapshot: Option<(u64, u64)>,
    /// Generation and sequence of the last set that readers reach. All sets before it verify, back
    /// to a snapshot or the journal's beginning.
    pub last: (u64, u64),
    /// Whether parts of the journal could not be checked, because the writer overwrote them during
    /// every attempt.
    pub outrun: bool,
    /// Sequences of the snapshots that verify.
    snapshots: Vec<u64>,
    /// Where the journal ends, unless that is at damage.
    end: Option<JournalPosition>,
}

impl Scrubbed {
    /// Drops the faults in sets that two snapshots cover: for a region whose earlier states are
    /// never read, such as a catalog.
    pub fn forget_history(&mut self) {
        let is_covered = |after: u64| {
            self.snapshots
                .iter()
                .filter(|snapshot| **snapshot > after)
                .count()
                > 1
        };
        self.findings
            .retain(|finding| !matches!(finding, Finding::Older { after, .. } if is_covered(*after)));
    }
}

enum Slot {
    Whole,
    Damaged(PayloadFault),
    Overwritten,
}

impl Reader {
    /// Reads and verifies everything that is stored: control block copies, seals, snapshots, and
    /// the journal from the oldest set that is certainly not overwritten. Calls `visit` with each
    /// set that verifies, without payload.
    ///
    /// # Errors
    /// [`ReadError::NotACheckpoint`]; errors of the source. Damage is reported in the findings.
    pub fn scrub<S: Source>(
        &mut self,
        source: &mut S,
        visit: &mut dyn FnMut(&Set),
    ) -> Result<Scrubbed, ReadError<S::Error>> {
        let (head, findings) = self.steady_head(source)?;
        let mut scrubbed = Scrubbed {
            findings,
            ..Scrubbed::default()
        };
        for seal in head.snapshots() {
            match self.check_slot(source, seal)? {
                Slot::Whole => {
                    scrubbed.snapshots.push(seal.sequence);
                    scrubbed.snapshot = scrubbed.snapshot.max(Some(seal.order()));
                    scrubbed.pass(&seal.clone().into_set(Vec::new()), visit);
                }
                Slot::Damaged(fault) => scrubbed.findings.push(self.snapshot_finding(seal, fault)),
                Slot::Overwritten => {}
            }
        }
        self.scrub_journal(source, head, &mut scrubbed, visit)?;
        Ok(scrubbed)
    }

    /// The offset at which a [scrub](Self::scrub) has found the journal's end, if whole sets lie
    /// behind that. Only a loss of power or damage leaves such a gap, unless a writer is active.
    ///
    /// # Errors
    /// Those of the source.
    pub fn gap<S: Source>(
        &mut self,
        source: &mut S,
        scrubbed: &Scrubbed,
    ) -> Result<Option<u64>, ReadError<S::Error>> {
        let Some(end) = &scrubbed.end else { return Ok(None) };
        self.journal().forget();
        let window = match self.journal().step(source, end)? {
            Ok(_) => return Ok(None),
            Err(HeaderFault::Payload { .. }) => u64::MAX,
            Err(_) => NEAR_SCAN_BYTES,
        };
        let beyond = self.journal().scan(source, end, window)?;
        Ok((beyond.sets > 0).then(|| self.journal.offset(end.logical)))
    }

    /// Reads the head, and returns the faults that appeared in every read of it.
    fn steady_head<S: Source>(
        &mut self,
        source: &mut S,
    ) -> Result<(Head, Vec<Finding>), ReadError<S::Error>> {
        let mut head = self.head(source)?;
        let mut findings = self.found_in(source, &head)?;
        for _ in 1..LOOKS {
            if findings.is_empty() {
                break;
            }
            head = self.head(source)?;
            let again = self.found_in(source, &head)?;
            findings.retain(|finding| again.contains(finding));
        }
        Ok((head, findings))
    }

    fn found_in<S: Source>(
        &mut self,
        source: &mut S,
        head: &Head,
    ) -> Result<Vec<Finding>, ReadError<S::Error>> {
        let mut findings = head_findings(head);
        findings.extend(self.lost_finding(head));
        findings.extend(self.lost_seal_finding(source, head)?);
        Ok(findings)
    }

    /// Verifies a snapshot's payload, in pieces.
    fn check_slot<S: Source>(&mut self, source: &mut S, seal: &Seal) -> Result<Slot, ReadError<S::Error>> {
        let mut damage = Slot::Overwritten;
        // Two attempts, because the first read may have been damaged in transit.
        for _ in 0..2 {
            match self.sum(source, seal)? {
                Ok(()) => return Ok(Slot::Whole),
                Err(fault) => damage = Slot::Damaged(fault),
            }
            let slot = usize::try_from(seal.slot).expect("at most 64 slots");
            let now = self.head(source)?;
            if !matches!(now.seals.get(slot), Some(SealState::Sealed(now)) if now == seal) {
                return Ok(Slot::Overwritten);
            }
        }
        Ok(damage)
    }

    fn sum<S: Source>(
        &mut self,
        source: &mut S,
        seal: &Seal,
    ) -> Result<Result<(), PayloadFault>, ReadError<S::Error>> {
        let start = self.geometry().slot_offset(seal.slot);
        let mut sum = Seal::payload_checksum(self.region, seal.generation, seal.sequence);
        let mut piece = Vec::new();
        let mut done = 0;
        while done < seal.length {
            let len = (seal.length - done).min(SCRUB_CHUNK_BYTES as u64);
            piece.resize(usize::try_from(len).expect("at most a chunk"), 0);
            match self.map().over(source).read_at(start + done, &mut piece) {
                Ok(()) => sum.update(&piece),
                Err(error) if S::is_unreadable(&error) => return Ok(Err(PayloadFault::Unreadable)),
                Err(error) => {
                    return Err(ReadError::Source {
                        offset: start + done,
                        len,
                        source: error,
                    });
                }
            }
            done += len;
        }
        let whole = sum.value() == seal.payload_crc;
        Ok(if whole {
            Ok(())
        } else {
            Err(PayloadFault::Checksum)
        })
    }

    /// Verifies the journal behind the newest snapshot, then the older sets before it.
    fn scrub_journal<S: Source>(
        &mut self,
        source: &mut S,
        mut head: Head,
        scrubbed: &mut Scrubbed,
        visit: &mut dyn FnMut(&Set),
    ) -> Result<(), ReadError<S::Error>> {
        for _ in 0..MAX_ATTEMPTS {
            let mut place = start_of(head.newest_snapshot());
            let bound = place.logical.saturating_add(self.geometry().ring_len);
            let walked = self.walk(source, &mut place, &mut |header, _| {
                scrubbed.pass_header(header, visit);
                header.logical + header.stride < bound
            });
            scrubbed.last = (place.generation, place.sequence);
            match walked {
                Ok(Stop::End) => {
                    scrubbed.end = Some(place);
                    return self.scrub_older(source, &head, &place, scrubbed, visit);
                }
                Ok(Stop::Full) => return Ok(()),
                Err(ReadError::Corrupt { finding }) => {
                    scrubbed.findings.push(finding);
                    return Ok(());
                }
                Ok(Stop::Overrun(_) | Stop::Diverged { .. }) | Err(ReadError::Busy { .. }) => {
                    head = self.head(source)?;
                }
                Err(error) => return Err(error),
            }
        }
        scrubbed.outrun = true;
        Ok(())
    }

    /// Verifies the sets that the journal still holds from before the newest snapshot.
    fn scrub_older<S: Source>(
        &mut self,
        source: &mut S,
        head: &Head,
        end: &JournalPosition,
        scrubbed: &mut Scrubbed,
        visit: &mut dyn FnMut(&Set),
    ) -> Result<(), ReadError<S::Error>> {
        let newest = start_of(head.newest_snapshot());
        let grown = self.geometry().sequence > 1;
        // In a ring that was never resized, a set remains until the head has advanced by a full
        // lap.
        let mut place = if grown {
            self.oldest_start(source, head)?
        } else {
            let kept = end.logical.saturating_sub(self.geometry().ring_len);
            let mut starts = head.snapshots();
            starts.reverse();
            let starts = std::iter::once(None).chain(starts.into_iter().map(Some));
            let mut starts = starts.map(start_of);
            starts.find(|start| start.logical >= kept).unwrap_or(newest)
        };
        self.journal().forget();
        while place.logical < newest.logical {
            let fault = match self.journal().step(source, &place)? {
                Ok(header) => {
                    scrubbed.pass_header(&header, visit);
                    place.pass(&header);
                    continue;
                }
                Err(fault) => fault,
            };
            if !grown && self.is_damage(source, head, &place, end, &fault)? {
                scrubbed.findings.push(Finding::Older {
                    offset: self.journal.offset(place.logical),
                    logical: place.logical,
                    after: place.sequence,
                    fault,
                });
            }
            break;
        }
        Ok(())
    }

    /// Whether a fault in an older part of the journal is damage, and not the result of an
    /// overwrite.
    fn is_damage<S: Source>(
        &mut self,
        source: &mut S,
        head: &Head,
        place: &JournalPosition,
        end: &JournalPosition,
        fault: &HeaderFault,
    ) -> Result<bool, ReadError<S::Error>> {
        self.journal().forget();
        let same = self.journal().step(source, place)?.as_ref() == Err(fault);
        let later_lap = matches!(fault, HeaderFault::OtherLap { logical, .. } if *logical > place.logical);
        // The journal's end must be checked last: a writer that has overwritten this place has
        // written a set at the end before that.
        self.journal().forget();
        let still = match self.journal().step(source, end)? {
            Err(HeaderFault::OtherLap { logical, .. }) => logical < end.logical,
            Err(HeaderFault::Foreign | HeaderFault::Void { .. }) => true,
            Ok(_) | Err(_) => false,
        };
        let unchanged = self.head(source)?.seals == head.seals;
        Ok(same && still && unchanged && !later_lap)
    }
}

impl Scrubbed {
    fn pass(&mut self, set: &Set, visit: &mut dyn FnMut(&Set)) {
        self.sets += 1;
        self.bytes += set.length;
        visit(set);
    }

    fn pass_header(&mut self, header: &SetHeader, visit: &mut dyn FnMut(&Set)) {
        if header.kind != SetKind::Wrap {
            self.pass(&header.clone().into_set(Vec::new()), visit);
        }
    }
}
