//! Tracks which bytes of a medium are not yet persistent in place, and why.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::superblock::BLOCK;

/// Above this number, pieces are joined across the gaps between them. This bounds the memory that
/// clients can make a unit use.
const MOST_PIECES: usize = 1 << 16;

/// Why a byte is not yet persistent in place. Bytes without a mark are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// It was placed, and is not in the redo log.
    Placed,
    /// The redo log holds its present value, but only in a note, which a power loss may destroy.
    Noted,
    /// The redo log holds its present value persistently.
    Logged,
}

#[derive(Clone, Copy, Debug)]
struct Piece {
    end: u64,
    mark: Mark,
    epoch: u64,
}

/// Marked pieces, by their start. They do not overlap.
#[derive(Debug, Default)]
pub(crate) struct Pieces {
    pieces: BTreeMap<u64, Piece>,
    /// The present epoch. Each piece records the epoch of its mark, so that a flush can tell which
    /// pieces were marked after it began.
    epoch: u64,
    /// The next join happens above this number of pieces. It grows after each join, since a join
    /// does not help if most pieces are logged.
    joined_at: usize,
}

impl Pieces {
    /// Starts a new epoch, and returns the previous one.
    pub(crate) fn end_epoch(&mut self) -> u64 {
        self.epoch += 1;
        self.epoch - 1
    }

    /// Marks these bytes as placed. If the redo log holds older values of some of them, returns the
    /// range that needs a note now, and marks it as noted. If that range is longer than `most`,
    /// only the parts that the log holds are marked.
    pub(crate) fn place(&mut self, range: Range<u64>, most: u64) -> Option<Range<u64>> {
        let known = |pieces: &Self| {
            let parts = pieces
                .parts(range.clone())
                .filter(|(_, mark)| *mark != Mark::Placed);
            parts.map(|(part, _)| part).collect::<Vec<_>>()
        };
        let known = known(self);
        self.mark(range, Mark::Placed);
        let noted = known.first()?.start..known.last()?.end;
        if noted.end - noted.start <= most {
            self.mark(noted.clone(), Mark::Noted);
        } else {
            known.into_iter().for_each(|part| self.mark(part, Mark::Noted));
        }
        Some(noted)
    }

    /// Sets the mark of all these bytes.
    pub(crate) fn mark(&mut self, range: Range<u64>, mark: Mark) {
        if range.is_empty() {
            return;
        }
        self.split(range.start);
        self.split(range.end);
        let mut end = range.end;
        while let Some((&inside, _)) = self.pieces.range(range.clone()).next() {
            self.pieces.remove(&inside);
        }
        let epoch = self.epoch;
        let joins = |piece: &Piece| piece.mark == mark && piece.epoch == epoch;
        if let Some(next) = self.pieces.get(&end).copied().filter(joins) {
            self.pieces.remove(&end);
            end = next.end;
        }
        match self.pieces.range_mut(..range.start).next_back() {
            Some((_, before)) if before.end == range.start && joins(before) => before.end = end,
            _ => {
                self.pieces.insert(range.start, Piece { end, mark, epoch });
            }
        }
        if self.pieces.len() > self.joined_at.max(MOST_PIECES) {
            self.join_placed();
            self.joined_at = 2 * self.pieces.len();
        }
    }

    /// Sets the mark of all bytes that have one.
    pub(crate) fn mark_all(&mut self, mark: Mark) {
        self.pieces.values_mut().for_each(|piece| piece.mark = mark);
    }

    /// The marked parts of a range, in order.
    pub(crate) fn parts(&self, range: Range<u64>) -> impl Iterator<Item = (Range<u64>, Mark)> {
        let before = self.pieces.range(..range.start).next_back();
        let inside = self.pieces.range(range.start..range.end.max(range.start));
        let parts = before.into_iter().chain(inside);
        parts
            .map(move |(begin, piece)| ((*begin).max(range.start)..piece.end.min(range.end), piece.mark))
            .filter(|(part, _)| !part.is_empty())
    }

    /// Few ranges that cover the parts of `ranges` with one of these marks. A flush of each writes
    /// about `most` bytes at most, including those of other pieces between the parts.
    pub(crate) fn spans(&self, ranges: &[Range<u64>], marks: &[Mark], most: u64) -> Vec<Range<u64>> {
        let parts = ranges.iter().flat_map(|range| self.parts(range.clone()));
        let mut wanted: Vec<_> = parts.filter(|(_, mark)| marks.contains(mark)).collect();
        wanted.sort_unstable_by_key(|(part, _)| part.start);
        let (mut spans, mut bytes) = (Vec::<Range<u64>>::new(), 0);
        for (mut part, _) in wanted {
            if let Some(last) = spans.last_mut() {
                part = part.start.max(last.end)..part.end.max(last.end);
                // The device writes whole blocks.
                let added = self.parts(last.end..part.end);
                let added: u64 = added.map(|(part, _)| part.end - part.start + BLOCK).sum();
                bytes += added.min(part.end - last.end);
                if bytes <= most {
                    last.end = part.end;
                    continue;
                }
            }
            while !part.is_empty() {
                bytes = most.min(part.end - part.start);
                spans.push(part.start..part.start + bytes);
                part.start += bytes;
            }
        }
        spans
    }

    /// Removes these marks from a range, if they were set in `epoch` or earlier.
    pub(crate) fn forget(&mut self, range: Range<u64>, marks: &[Mark], epoch: u64) {
        self.split(range.start);
        self.split(range.end);
        let old = |_: &u64, piece: &mut Piece| marks.contains(&piece.mark) && piece.epoch <= epoch;
        self.pieces.extract_if(range, old).for_each(drop);
    }

    /// Splits the piece that extends over `at`.
    fn split(&mut self, at: u64) {
        if let Some((_, piece)) = self.pieces.range_mut(..at).next_back()
            && piece.end > at
        {
            let behind = *piece;
            piece.end = at;
            self.pieces.insert(at, behind);
        }
    }

    /// Joins neighbouring placed pieces without a logged one between them. Then more bytes than
    /// requested are made persistent, which is harmless.
    fn join_placed(&mut self) {
        let mut joined: BTreeMap<u64, Piece> = BTreeMap::new();
        for (begin, piece) in std::mem::take(&mut self.pieces) {
            match joined.last_entry() {
                Some(mut last) if last.get().mark == Mark::Placed && piece.mark == Mark::Placed => {
                    let last = last.get_mut();
                    (last.end, last.epoch) = (piece.end, last.epoch.max(piece.epoch));
                }
                _ => {
                    joined.insert(begin, piece);
                }
            }
        }
        self.pieces = joined;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn spans_join_small_pieces_split_long_ones_and_leave_out_long_ones_of_others() {
        const MIB: u64 = 1 << 20;
        let mut pieces = Pieces::default();
        for logged in [0..8, 50 * MIB..50 * MIB + 8, 70 * MIB..73 * MIB] {
            pieces.mark(logged, Mark::Logged);
        }
        pieces.mark(100..200, Mark::Placed);
        pieces.mark(60 * MIB..69 * MIB, Mark::Placed);
        let spans = pieces.spans(&[MIB..99 * MIB, 0..51 * MIB], &[Mark::Logged], 2 * MIB);
        assert_eq!(spans, [0..50 * MIB + 8, 70 * MIB..72 * MIB, 72 * MIB..73 * MIB]);
    }

    const LEN: u64 = 64;
    /// Longest range that is noted as one piece.
    const MOST: u64 = 20;

    fn index(at: u64) -> usize {
        usize::try_from(at).unwrap()
    }

    #[derive(Clone, Debug)]
    enum Step {
        Place(Range<u64>),
        Log(Range<u64>),
        EndEpoch,
        Forget(Range<u64>, Mark, u64),
    }

    fn step() -> impl Strategy<Value = Step> {
        let range = || (0..LEN, 0..LEN).prop_map(|(one, other)| one.min(other)..one.max(other));
        let mark = prop_oneof![Just(Mark::Placed), Just(Mark::Noted), Just(Mark::Logged)];
        prop_oneof![
            range().prop_map(Step::Place),
            range().prop_map(Step::Log),
            Just(Step::EndEpoch),
            (range(), mark, 0_u64..6).prop_map(|(range, mark, epoch)| Step::Forget(range, mark, epoch)),
        ]
    }

    proptest! {
        #[test]
        fn behaves_as_a_mark_for_each_byte(steps in prop::collection::vec(step(), 1..40)) {
            let mut pieces = Pieces::default();
            let mut model: Vec<Option<(Mark, u64)>> = vec![None; index(LEN)];
            let mut epoch = 0;
            for step in steps {
                match step {
                    Step::Place(range) => {
                        let (start, end) = (index(range.start), index(range.end));
                        let known = |byte: &Option<(Mark, u64)>| byte.is_some_and(|(mark, _)| mark != Mark::Placed);
                        let first = model[start..end].iter().position(known);
                        let last = model[start..end].iter().rposition(known);
                        let before = model.clone();
                        model[start..end].fill(Some((Mark::Placed, epoch)));
                        let noted = first.zip(last).map(|(first, last)| start + first..start + last + 1);
                        if let Some(noted) = noted.clone() {
                            let is_much = noted.len() as u64 > MOST;
                            for at in noted.filter(|at| !is_much || known(&before[*at])) {
                                model[at] = Some((Mark::Noted, epoch));
                            }
                        }
                        let noted = noted.map(|noted| noted.start as u64..noted.end as u64);
                        prop_assert_eq!(pieces.place(range, MOST), noted);
                    }
                    Step::Log(range) => {
                        model[index(range.start)..index(range.end)].fill(Some((Mark::Logged, epoch)));
                        pieces.mark(range, Mark::Logged);
                    }
                    Step::EndEpoch => {
                        prop_assert_eq!(pieces.end_epoch(), epoch);
                        epoch += 1;
                    }
                    Step::Forget(range, mark, through) => {
                        let old = |byte: &Option<(Mark, u64)>| byte.is_some_and(|(of, at)| of == mark && at <= through);
                        let bytes = &mut model[index(range.start)..index(range.end)];
                        bytes.iter_mut().filter(|byte| old(byte)).for_each(|byte| *byte = None);
                        pieces.forget(range, &[mark], through);
                    }
                }
                for range in [0..LEN, 7..40] {
                    let parts = pieces.parts(range.clone());
                    let found: Vec<_> = parts.flat_map(|(part, mark)| part.map(move |at| (at, mark))).collect();
                    let marked = range.filter_map(|at| model[index(at)].map(|(mark, _)| (at, mark)));
                    prop_assert_eq!(found, marked.collect::<Vec<_>>());
                }
            }
        }
    }

    #[test]
    fn appends_are_one_piece_and_nobody_makes_too_many() {
        let mut pieces = Pieces::default();
        (0..1000).for_each(|at| assert_eq!(pieces.place(at * 8..at * 8 + 8, MOST), None));
        assert_eq!(pieces.pieces.len(), 1);
        let far = 1 << 40;
        pieces.mark(far..far + 8, Mark::Logged);
        (0..2 * MOST_PIECES as u64)
            .for_each(|at| assert_eq!(pieces.place(at * 16 + 9000..at * 16 + 9008, MOST), None));
        assert!(pieces.pieces.len() <= MOST_PIECES);
        assert_eq!(
            pieces.parts(far..u64::MAX).collect::<Vec<_>>(),
            [(far..far + 8, Mark::Logged)]
        );
        let last = (2 * MOST_PIECES as u64 - 1) * 16 + 9000;
        for byte in [0, 9000, last] {
            let parts: Vec<_> = pieces.parts(byte..byte + 8).collect();
            assert_eq!(parts, [(byte..byte + 8, Mark::Placed)]);
        }
    }
}
