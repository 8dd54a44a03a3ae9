//! Carries out a plan piece by piece, while the owner keeps writing to both mirrors: no I/O.
//!
//! The checksums of a piece are asked of both units at the same point in the stream of operations,
//! so they differ only if the bytes do. Then the piece is read, verified, written and checked.
//! Writes that are posted between its read and its write are applied to the copy, too.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;

use outlive_layout::Ranges;
use outlive_layout::checksum::Checksum;

use super::part::{Content, Part};
use super::{PIECE_BYTES, Plan, index};

/// Bytes that are asked of the lead at a time. They hide the round trip.
const ASKED_BYTES: u64 = 8 * PIECE_BYTES;
/// The same while the owner has operations of its own in flight, which wait behind them.
const SHARED_BYTES: u64 = 3 * PIECE_BYTES;
/// Most bytes on their way to the target. Half of them arrive while it flushes the other half.
const MAX_WINDOW_BYTES: u64 = 8 << 20;
/// A shorter piece counts as this long, which bounds the number of operations.
const LEAST_WEIGHT: u64 = 64 << 10;
/// After so many pieces in a row have differed, only one in so many is compared before it is
/// copied. Reading a blank disk would take as long as writing it.
const COMPARE_EVERY: u64 = 32;
/// The progress is recorded on the target after this many bytes.
const RECORD_EVERY_BYTES: u64 = 4 << 20;

/// See the module. A piece passes the three queues in the order of the plan.
pub(in crate::mirror) struct Copying {
    /// The parts that are not completely verified.
    parts: VecDeque<Part>,
    /// Where the next piece begins: the index of a part, and the bytes of it before that piece.
    next: (usize, u64),
    /// Pieces that are being compared or read.
    asked: VecDeque<Piece>,
    /// Pieces that were read. The first `verified` of them may be written.
    held: VecDeque<Piece>,
    verified: usize,
    /// Pieces that were written, with the checksum that the target must show.
    copied: VecDeque<(Range<u64>, u32)>,
    /// What is not known to be equal yet.
    gaps: Ranges,
    /// What the owner has written since planning began.
    overwritten: Ranges,
    piece_bytes: u64,
    window_bytes: u64,
    pieces: u64,
    differing_in_a_row: u64,
    bytes: Counts,
    flush: Flush,
}

#[derive(Default)]
struct Counts {
    total: u64,
    done: u64,
    recorded: Option<u64>,
    unflushed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flush {
    Due,
    Posted,
    Done,
}

struct Piece {
    id: u64,
    /// Its offsets in the region's data, and its place in its part.
    range: Range<u64>,
    addresses: Range<u64>,
    stage: Stage,
    needs_bytes: bool,
    is_equal: bool,
    bytes: Vec<u8>,
    /// Writes to the piece since it was read, as offset in the piece and bytes.
    patches: Vec<(usize, Vec<u8>)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// With the answers of the lead and of the target.
    Comparing([Option<Sum>; 2]),
    /// Both have this checksum, and the bytes are not needed.
    Equal(u32),
    ToRead,
    Reading,
    Read,
}

/// The checksum of a piece. `None`: the device cannot read it.
type Sum = Option<u32>;

/// What else the connections carry.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::mirror) struct Load {
    /// The owner has operations in flight.
    pub(in crate::mirror) is_shared: bool,
    /// Many of the owner's operations wait at the target.
    pub(in crate::mirror) target_lags: bool,
}

/// What to post next, before any operation of the owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::mirror) enum Step {
    /// Write these gaps into the target's record. This is always the first step.
    Record(Ranges),
    /// Ask lead and target for the checksum of a piece.
    Compare(u64, Range<u64>),
    /// Read a piece from the lead.
    Read(u64, Range<u64>),
    /// Write a piece to the target, and ask for its checksum.
    Write(Range<u64>, Vec<u8>),
    /// Make all of the target persistent.
    Persist { is_last: bool },
    /// A part does not verify on the lead. Nothing of the damage was copied.
    Damaged,
}

impl Copying {
    /// With what the owner has `written` during the planning, and operations of at most `most`
    /// bytes.
    pub(in crate::mirror) fn new(mut plan: Plan, written: Ranges, most: u32) -> Self {
        plan.parts.extend(written.iter().map(Part::plain));
        plan.parts.retain(|part| !part.range.is_empty());
        Self {
            gaps: plan
                .parts
                .iter()
                .flat_map(|part| part.map.ranges(part.range.clone()))
                .collect(),
            bytes: Counts {
                total: plan.bytes(),
                ..Counts::default()
            },
            parts: plan.parts.into(),
            next: (0, 0),
            asked: VecDeque::new(),
            held: VecDeque::new(),
            verified: 0,
            copied: VecDeque::new(),
            overwritten: written,
            piece_bytes: PIECE_BYTES.min(most.into()),
            window_bytes: PIECE_BYTES,
            pieces: 0,
            differing_in_a_row: 0,
            flush: Flush::Due,
        }
    }

    /// The next step that needs no further answer.
    pub(in crate::mirror) fn next(&mut self, load: Load) -> Option<Step> {
        if self
            .bytes
            .recorded
            .is_none_or(|recorded| self.bytes.done >= recorded + RECORD_EVERY_BYTES)
        {
            self.bytes.recorded = Some(self.bytes.done);
            return Some(Step::Record(self.gaps.clone()));
        }
        if !self.verify() {
            return Some(Step::Damaged);
        }
        self.persist().or_else(|| self.write()).or_else(|| self.ask(load))
    }

    /// Passes the pieces that have arrived to their parts. Returns false at damage.
    fn verify(&mut self) -> bool {
        let has_arrived = |piece: &mut Piece| matches!(piece.stage, Stage::Equal(_) | Stage::Read);
        while let Some(piece) = self.asked.pop_front_if(has_arrived) {
            let content = match piece.stage {
                Stage::Equal(sum) => Content::Sum(sum),
                _ => Content::Bytes(&piece.bytes),
            };
            let Some(end) = self.parts[0].verify(&piece.addresses, content, &self.overwritten) else {
                return false;
            };
            if piece.addresses.end == self.parts[0].range.end {
                self.parts.pop_front();
                self.next.0 -= 1;
            }
            match piece.is_equal {
                true => self.finish(piece.range),
                false => self.held.push_back(piece),
            }
            let unverified = self.held.iter().skip(self.verified);
            self.verified += unverified.take_while(|piece| piece.addresses.end <= end).count();
        }
        true
    }

    fn persist(&mut self) -> Option<Step> {
        let is_last = self.bytes.done == self.bytes.total && self.flush == Flush::Due;
        if is_last {
            self.flush = Flush::Posted;
        } else if self.bytes.unflushed < self.window_bytes / 2 {
            return None;
        }
        self.bytes.unflushed = 0;
        Some(Step::Persist { is_last })
    }

    fn write(&mut self) -> Option<Step> {
        if self.verified == 0 || weight(self.copied.iter().map(|(range, _)| range)) >= self.window_bytes {
            return None;
        }
        let Piece {
            range,
            mut bytes,
            patches,
            ..
        } = self.held.pop_front()?;
        for (at, patch) in patches {
            bytes[at..][..patch.len()].copy_from_slice(&patch);
        }
        self.verified -= 1;
        self.bytes.unflushed += bytes.len() as u64;
        self.copied
            .push_back((range.clone(), Checksum::unseeded().with(&bytes).value()));
        Some(Step::Write(range, bytes))
    }

    fn ask(&mut self, load: Load) -> Option<Step> {
        if let Some(piece) = self.asked.iter_mut().find(|piece| piece.stage == Stage::ToRead) {
            piece.stage = Stage::Reading;
            return Some(Step::Read(piece.id, piece.range.clone()));
        }
        // A comparison also waits behind the copies at the target, and the pieces after it with it.
        let at_lead = |piece: &&Piece| matches!(piece.stage, Stage::Comparing([None, _]) | Stage::Reading);
        let at_lead = weight(self.asked.iter().filter(at_lead).map(|piece| &piece.range));
        let waiting = self.asked.iter().chain(self.held.iter().take(self.verified));
        let most = if load.is_shared { SHARED_BYTES } else { ASKED_BYTES };
        if at_lead >= most || weight(waiting.map(|piece| &piece.range)) >= most + 2 * self.window_bytes {
            return None;
        }
        let part = self.parts.get(self.next.0)?;
        let address = part.range.start + self.next.1;
        let (start, adjacent) = part.map.locate(address, part.range.end - address);
        // A device can rewrite an unreadable block only as a whole, so pieces end between blocks.
        let range = start..(start + adjacent).min((start + 1).next_multiple_of(self.piece_bytes));
        let addresses = address..address + (range.end - start);
        self.next = match addresses.end == part.range.end {
            true => (self.next.0 + 1, 0),
            false => (self.next.0, addresses.end - part.range.start),
        };
        self.pieces += 1;
        let id = self.pieces;
        let (stage, step) = match self.differing_in_a_row < COMPARE_EVERY || id.is_multiple_of(COMPARE_EVERY)
        {
            true => (Stage::Comparing([None; 2]), Step::Compare(id, range.clone())),
            false => (Stage::Reading, Step::Read(id, range.clone())),
        };
        self.asked.push_back(Piece {
            id,
            needs_bytes: part.needs_bytes_of(&addresses),
            addresses,
            range,
            stage,
            is_equal: false,
            bytes: Vec::new(),
            patches: Vec::new(),
        });
        Some(step)
    }

    /// Lead or target has answered with the checksum of a piece that is compared.
    pub(in crate::mirror) fn summed(&mut self, id: u64, is_target: bool, sum: Sum) {
        let Some(piece) = self.asked.iter_mut().find(|piece| piece.id == id) else {
            return;
        };
        if let Stage::Comparing(sums) = &mut piece.stage {
            sums[usize::from(is_target)] = Some(sum);
        }
        if let Stage::Comparing([Some(lead), Some(target)]) = piece.stage {
            let equal = lead.filter(|_| lead == target);
            piece.is_equal = equal.is_some();
            piece.stage = equal
                .filter(|_| !piece.needs_bytes)
                .map_or(Stage::ToRead, Stage::Equal);
            self.differing_in_a_row = if piece.is_equal {
                0
            } else {
                self.differing_in_a_row + 1
            };
        }
    }

    /// The lead has answered with the bytes of a piece.
    pub(in crate::mirror) fn read(&mut self, id: u64, bytes: Vec<u8>) {
        if let Some(piece) = self.asked.iter_mut().find(|piece| piece.id == id) {
            (piece.stage, piece.bytes) = (Stage::Read, bytes);
        }
    }

    /// The target has answered with the checksum of the next piece that was written. Returns
    /// whether it has kept the piece.
    pub(in crate::mirror) fn checked(&mut self, sum: u32, load: Load) -> bool {
        let Some((range, _)) = self.copied.pop_front_if(|(_, written)| *written == sum) else {
            return false;
        };
        // The owner's operations wait behind the window, and a target that lags too far is dropped.
        self.window_bytes = match load.target_lags {
            true => (self.window_bytes - PIECE_BYTES / 2).max(PIECE_BYTES),
            false => (self.window_bytes + PIECE_BYTES / 2).min(MAX_WINDOW_BYTES),
        };
        self.finish(range);
        true
    }

    fn finish(&mut self, piece: Range<u64>) {
        self.bytes.done += piece.end - piece.start;
        self.gaps.remove(piece);
    }

    /// The owner posts a write of these bytes to both units.
    pub(in crate::mirror) fn note_write(&mut self, written: Range<u64>, parts: &[IoSlice<'_>]) {
        let is_hit = |piece: &&mut Piece| {
            piece.range.start < written.end
                && written.start < piece.range.end
                && matches!(piece.stage, Stage::Reading | Stage::Read)
        };
        for piece in self.asked.iter_mut().chain(&mut self.held).filter(is_hit) {
            let mut at = written.start;
            for part in parts {
                let end = at + part.len() as u64;
                let (from, to) = (at.max(piece.range.start), end.min(piece.range.end));
                if from < to {
                    let bytes = &part[index(from - at)..index(to - at)];
                    piece
                        .patches
                        .push((index(from - piece.range.start), bytes.to_vec()));
                }
                at = end;
            }
        }
        self.overwritten.insert_write(written);
    }

    /// The target has made everything persistent.
    pub(in crate::mirror) fn persisted(&mut self) {
        self.flush = Flush::Done;
    }

    /// Whether the target has all that is in use on the lead.
    pub(in crate::mirror) fn is_whole(&self) -> bool {
        self.flush == Flush::Done
    }

    /// How much of the plan is done, in percent.
    pub(in crate::mirror) fn percent(&self) -> u32 {
        u32::try_from(self.bytes.done.saturating_mul(100) / self.bytes.total.max(1)).unwrap_or(100)
    }
}

fn weight<'a>(pieces: impl Iterator<Item = &'a Range<u64>>) -> u64 {
    pieces
        .map(|piece| (piece.end - piece.start).max(LEAST_WEIGHT))
        .sum()
}

#[cfg(test)]
mod tests;
