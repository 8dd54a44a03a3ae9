//! Resyncs a mirror from the lead, piece by piece, while the owner keeps writing to both: no I/O.
//!
//! The unit that is resynced gets every new write from the beginning. The checksums of a piece are
//! asked of both units at the same point in the stream of operations, so they differ only if the
//! bytes do. Then the piece is copied. Writes that are posted between its read and its write are
//! applied to the copy, too.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;

use outlive_layout::view::mirrored_ranges;

/// Large enough that the cost of an operation does not matter, small enough that commits wait only
/// briefly behind one.
const PIECE_BYTES: u64 = 256 << 10;
/// Pieces in flight. They hide the round trip.
const PIECES: usize = 4;
/// The same while the owner has operations of its own in flight, which wait behind them.
const SHARED_PIECES: usize = 1;
/// A piece that differs again after so many copies shows that the unit does not keep what is
/// written.
const ATTEMPTS: u32 = 4;

/// See the module.
#[derive(Debug)]
pub(super) struct Resync {
    /// The member that is resynced.
    pub(super) target: usize,
    left: VecDeque<Range<u64>>,
    total: u64,
    pieces: Vec<Piece>,
    last_piece: u64,
    most: u64,
    flush: Flush,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flush {
    Due,
    Posted,
    Done,
}

#[derive(Debug)]
struct Piece {
    id: u64,
    range: Range<u64>,
    copies: u32,
    /// The answers of the lead and of the target.
    sums: [Option<Sum>; 2],
    /// Writes to the piece since it was read, as offset in the piece and bytes. `None` while it is
    /// not being copied.
    patches: Option<Vec<(usize, Vec<u8>)>>,
}

/// The checksum of a piece. `None`: the device cannot read it.
type Sum = Option<u32>;

/// What to post next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Ask lead and target for the checksum of a piece, with no operation of the owner in between.
    Compare(u64, Range<u64>),
    /// Read a piece from the lead.
    Read(u64, Range<u64>),
    /// Write a piece to the target, and compare it again.
    Write(u64, Range<u64>, Vec<u8>),
    /// Make all of the target persistent.
    Persist,
    /// The target does not keep what is written to it.
    GiveUp,
}

impl Resync {
    /// For a region of `len` bytes, with operations of at most `most` bytes.
    pub(super) fn new(target: usize, len: u64, most: u32) -> Self {
        let ranges = mirrored_ranges(len);
        Self {
            target,
            total: ranges.iter().map(|range| range.end - range.start).sum(),
            left: ranges.into(),
            pieces: Vec::new(),
            last_piece: 0,
            most: PIECE_BYTES.min(most.into()),
            flush: Flush::Due,
        }
    }

    /// The next step that needs no answer to an earlier one. `is_shared`: the owner has operations
    /// in flight.
    pub(super) fn next(&mut self, is_shared: bool) -> Option<Step> {
        let most = if is_shared { SHARED_PIECES } else { PIECES };
        if self.pieces.len() < most
            && let Some(range) = self.take()
        {
            self.last_piece += 1;
            self.pieces.push(Piece {
                id: self.last_piece,
                range: range.clone(),
                copies: 0,
                sums: [None; 2],
                patches: None,
            });
            return Some(Step::Compare(self.last_piece, range));
        }
        let is_equal = self.pieces.is_empty() && self.left.is_empty();
        if is_equal && self.flush == Flush::Due {
            self.flush = Flush::Posted;
            return Some(Step::Persist);
        }
        None
    }

    fn take(&mut self) -> Option<Range<u64>> {
        let first = self.left.front_mut()?;
        let end = first.end.min(first.start + self.most);
        let piece = first.start..end;
        first.start = end;
        if first.is_empty() {
            self.left.pop_front();
        }
        Some(piece)
    }

    /// Lead or target has answered with the checksum of a piece.
    pub(super) fn summed(&mut self, id: u64, is_target: bool, sum: Sum) -> Option<Step> {
        let at = self.pieces.iter().position(|piece| piece.id == id)?;
        let piece = &mut self.pieces[at];
        piece.sums[usize::from(is_target)] = Some(sum);
        let [Some(lead), Some(target)] = piece.sums else {
            return None;
        };
        if lead.is_some() && lead == target {
            self.pieces.swap_remove(at);
            return None;
        }
        if piece.copies == ATTEMPTS {
            return Some(Step::GiveUp);
        }
        piece.copies += 1;
        piece.sums = [None; 2];
        piece.patches = Some(Vec::new());
        Some(Step::Read(id, piece.range.clone()))
    }

    /// The owner posts a write to both units.
    pub(super) fn note_write(&mut self, offset: u64, parts: &[IoSlice<'_>]) {
        for piece in &mut self.pieces {
            let Some(patches) = &mut piece.patches else {
                continue;
            };
            let mut at = offset;
            for part in parts {
                let end = at + part.len() as u64;
                let (from, to) = (at.max(piece.range.start), end.min(piece.range.end));
                if from < to {
                    let bytes = &part[index(from - at)..index(to - at)];
                    patches.push((index(from - piece.range.start), bytes.to_vec()));
                }
                at = end;
            }
        }
    }

    /// The lead has answered with the bytes of a piece. The write must be posted immediately.
    pub(super) fn read(&mut self, id: u64, mut bytes: Vec<u8>) -> Option<Step> {
        let piece = self.pieces.iter_mut().find(|piece| piece.id == id)?;
        for (at, patch) in piece.patches.take()? {
            bytes.get_mut(at..at + patch.len())?.copy_from_slice(&patch);
        }
        Some(Step::Write(id, piece.range.clone(), bytes))
    }

    /// Another mirror is the lead now: pieces in flight are compared again.
    pub(super) fn restart_pieces(&mut self) {
        for piece in self.pieces.drain(..) {
            self.left.push_front(piece.range);
        }
    }

    /// The target has made everything persistent.
    pub(super) fn persisted(&mut self) {
        self.flush = Flush::Done;
    }

    /// Whether the target has all that the lead has.
    pub(super) fn is_whole(&self) -> bool {
        self.flush == Flush::Done
    }

    /// How much was found equal, in percent.
    pub(super) fn percent(&self) -> u32 {
        let left = self
            .left
            .iter()
            .chain(self.pieces.iter().map(|piece| &piece.range));
        let left: u64 = left.map(|range| range.end - range.start).sum();
        let percent = (self.total - left).saturating_mul(100) / self.total.max(1);
        u32::try_from(percent).unwrap_or(100)
    }
}

fn index(bytes: u64) -> usize {
    usize::try_from(bytes).expect("within a piece")
}

#[cfg(test)]
mod tests {
    use outlive_layout::checksum::Checksum;

    use super::*;

    const LEN: usize = 1 << 20;

    fn sum(bytes: &[u8], range: &Range<u64>) -> u32 {
        Checksum::unseeded()
            .with(&bytes[index(range.start)..index(range.end)])
            .value()
    }

    /// Two units whose operations are carried out in order, each at its own pace.
    struct Units {
        lead: Vec<u8>,
        target: Vec<u8>,
        /// Answers that the owner has not seen yet.
        answers: VecDeque<Step>,
        sums: VecDeque<(u64, bool, u32)>,
    }

    impl Units {
        fn post(&mut self, step: Step) {
            match step {
                Step::Compare(id, range) => {
                    self.sums.push_back((id, false, sum(&self.lead, &range)));
                    self.sums.push_back((id, true, sum(&self.target, &range)));
                }
                // The bytes are those of the moment when the read is carried out.
                Step::Read(id, range) => {
                    let bytes = self.lead[index(range.start)..index(range.end)].to_vec();
                    self.answers.push_back(Step::Write(id, range, bytes));
                }
                Step::Write(id, range, bytes) => {
                    self.target[index(range.start)..index(range.end)].copy_from_slice(&bytes);
                    self.post(Step::Compare(id, range));
                }
                Step::Persist => {}
                Step::GiveUp => panic!("both units keep everything"),
            }
        }
    }

    #[test]
    fn a_mirror_gets_equal_while_the_owner_writes_everywhere() {
        let mut random = fastrand::Rng::with_seed(7);
        let mut units = Units {
            lead: (0..LEN).map(|_| random.u8(..)).collect(),
            target: vec![0; LEN],
            answers: VecDeque::new(),
            sums: VecDeque::new(),
        };
        let mut resync = Resync::new(1, LEN as u64, 64 << 10);
        let mut writes = 0;
        while !resync.is_whole() {
            if random.u8(..) < 200 {
                let offset = random.usize(..LEN - 9000);
                let parts = [random.usize(..100), random.usize(..8000)].map(|len| vec![random.u8(..); len]);
                let whole = parts.concat();
                for unit in [&mut units.lead, &mut units.target] {
                    unit[offset..offset + whole.len()].copy_from_slice(&whole);
                }
                resync.note_write(offset as u64, &[IoSlice::new(&parts[0]), IoSlice::new(&parts[1])]);
                writes += 1;
            }
            let next = match random.u8(..3) {
                0 => resync.next(false),
                1 => units
                    .sums
                    .pop_front()
                    .and_then(|(id, is_target, sum)| resync.summed(id, is_target, Some(sum))),
                _ => match units.answers.pop_front() {
                    Some(Step::Write(id, _, bytes)) => resync.read(id, bytes),
                    _ => None,
                },
            };
            if next == Some(Step::Persist) {
                resync.persisted();
            }
            next.into_iter().for_each(|step| units.post(step));
        }
        assert!(writes > 50 && resync.percent() == 100);
        for range in mirrored_ranges(LEN as u64) {
            assert_eq!(sum(&units.lead, &range), sum(&units.target, &range), "{range:?}");
        }
    }

    #[test]
    fn a_piece_that_the_target_cannot_read_is_rewritten() {
        let mut resync = Resync::new(1, 1 << 20, 1 << 20);
        let Some(Step::Compare(id, range)) = resync.next(true) else {
            panic!("it begins with a comparison");
        };
        assert_eq!(resync.summed(id, true, None), None);
        assert_eq!(resync.summed(id, false, Some(1)), Some(Step::Read(id, range)));
    }

    #[test]
    fn a_unit_that_does_not_keep_what_is_written_is_given_up() {
        let mut resync = Resync::new(1, 1 << 20, 1 << 20);
        let mut step = resync.next(true);
        for _ in 0..100 {
            step = match step {
                Some(Step::Compare(id, _) | Step::Write(id, _, _)) => {
                    resync.summed(id, false, Some(1));
                    resync.summed(id, true, Some(2))
                }
                Some(Step::Read(id, range)) => resync.read(id, vec![0; index(range.end - range.start)]),
                Some(Step::GiveUp) => return,
                step => panic!("{step:?}"),
            };
        }
        panic!("it never ends");
    }
}
