//! Decides which times a span can restore. It knows no socket and no clock.
//!
//! A gap in a journal's sequences may be a snapshot, which replaces the state. So the sets behind a
//! gap apply to an earlier base only if
//! - the region had no newer snapshot when they were read; or
//! - a pair or a directory wrote an update right before the gap. These replace their state only at
//!   a takeover. Their other snapshots merely sum the journal up.

use crate::family::{self, Member};
use crate::format::{Content, Mark, Part, Span};
use crate::source::Run;

/// What is known of a region after a read.
pub(super) struct Seen<'a> {
    pub(super) runs: &'a [Run],
    pub(super) last: Mark,
    pub(super) newest: Mark,
    /// When the read began.
    pub(super) at_ms: u64,
    pub(super) is_at_end: bool,
}

impl Content {
    pub(super) fn sums_up(self) -> bool {
        matches!(self, Self::Pair | Self::Directory)
    }
}

impl Part {
    /// Extends the part over the sets of its chain that apply to its base.
    pub(super) fn advance(&mut self, content: Content, seen: &Seen<'_>) {
        for run in seen.runs {
            let joins = run.first <= self.reach.sequence + 1 || content.sums_up() && self.reach.is_own_update;
            if joins && run.last.sequence > self.reach.sequence {
                self.reach = run.last;
            }
        }
        let is_current = self.is_current(content, seen.newest);
        if is_current && seen.last.sequence > self.reach.sequence {
            self.reach = seen.last;
        }
        // A base that follows an update of its owner is as good as that update.
        if seen.last.sequence < self.reach.sequence && seen.last.generation == self.reach.generation {
            self.reach.is_own_update |= seen.last.is_own_update;
        }
        // An owner's clock that is far ahead must not make the future look backed up.
        let known_ms = match is_current && seen.is_at_end {
            true => seen.at_ms,
            false => self.reach.time_ms().min(seen.at_ms),
        };
        self.until_ms = self.until_ms.max(known_ms);
    }

    /// Whether base and journal lead to the state of a region with this newest snapshot.
    pub(super) fn is_current(&self, content: Content, newest: Mark) -> bool {
        let is_passed = newest.sequence <= self.reach.sequence;
        let is_next = self.reach.is_own_update && newest.generation == self.reach.generation;
        newest == self.base() || content.sums_up() && (is_passed || is_next)
    }
}

impl Span {
    /// Takes the time that all parts have reached.
    pub(super) fn extend(&mut self) {
        let reached = self.parts.iter().map(|part| part.until_ms).min();
        self.until_ms = self.until_ms.max(self.from_ms).max(reached.unwrap_or(0));
    }

    /// When the newest step of a checkpoint with several regions became complete.
    fn completed_ms(&self) -> Option<u64> {
        let members = self.parts.iter().map(|part| Member {
            suffix: &part.suffix,
            snapshots: part
                .snapshots
                .iter()
                .map(|it| (it.mark.sequence, &*it.label))
                .collect(),
        });
        let members: Vec<_> = members.collect();
        let completing = family::completing(&members).filter(|_| members.len() > 1)?;
        let time_ms = |(at, sequence): (usize, u64)| {
            let mut marks = self.parts[at].snapshots.iter().map(|it| it.mark);
            marks.find(|mark| mark.sequence == sequence).map(Mark::time_ms)
        };
        completing.into_iter().filter_map(time_ms).max()
    }

    /// Ends this span and begins `next` after it, without a gap if no set lies between them.
    pub(super) fn hand_over(&mut self, next: &mut Self) {
        let leads_on = |old: &Part| {
            next.parts
                .iter()
                .filter(|new| new.suffix == old.suffix)
                .all(|new| {
                    let is_same_history =
                        (old.chain.region, old.chain.since_ms) == (new.chain.region, new.chain.since_ms);
                    is_same_history && old.reach.sequence + 1 >= new.base().sequence
                })
        };
        if self.parts.iter().all(leads_on) {
            let saved_ms = next.parts.iter().map(|part| part.base().time_ms()).max();
            // A rank that is ahead has saved again after the next step was complete.
            let completed_ms = next.completed_ms().filter(|ms| Some(*ms) > self.completed_ms());
            let saved_ms = completed_ms.or(saved_ms);
            // A directory's span begins only with the last set that its snapshot needs.
            let has_needed = |(old, new): (&Part, &Part)| {
                old.chain == new.chain && (1..=old.reach.sequence).contains(&new.needed)
            };
            let replaced_ms = match self.parts.iter().zip(&next.parts).any(has_needed) {
                true => next.from_ms,
                false => saved_ms.unwrap_or(0).min(next.from_ms),
            };
            self.until_ms = self.until_ms.max(replaced_ms.saturating_sub(1));
        }
        next.from_ms = next.from_ms.max(self.until_ms + 1);
        next.extend();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{Id, Snapshot};

    fn mark(sequence: u64, is_own_update: bool) -> Mark {
        Mark {
            generation: 1,
            sequence,
            time_ns: sequence * 1_000_000,
            is_own_update,
            continues: 0,
        }
    }

    /// Reach and time after the sets 1 to 3 and 5 to 9, read at 100 ms.
    fn reached(content: Content, is_third_an_update: bool, newest: Mark) -> (u64, u64) {
        let (mut part, last) = (Part::default(), mark(9, true));
        let runs = &[
            Run {
                first: 1,
                last: mark(3, is_third_an_update),
            },
            Run { first: 5, last },
        ];
        part.advance(
            content,
            &Seen {
                runs,
                last,
                newest,
                at_ms: 100,
                is_at_end: true,
            },
        );
        (part.reach.sequence, part.until_ms)
    }

    #[test]
    fn sets_behind_a_snapshot_apply_only_if_it_sums_the_journal_up() {
        assert_eq!(reached(Content::Sets, true, mark(4, false)), (3, 3));
        assert_eq!(reached(Content::Pair, true, mark(4, false)), (9, 100));
        assert_eq!(reached(Content::Directory, false, mark(4, false)), (3, 3));
    }

    #[test]
    fn two_snapshots_in_a_row_are_no_gap_in_a_directory() {
        let mut part = Part {
            reach: mark(4, false),
            ..Part::default()
        };
        for (first, last, newest) in [(1, 3, 4), (6, 9, 5)] {
            let (last, newest) = (mark(last, true), mark(newest, false));
            part.advance(
                Content::Directory,
                &Seen {
                    runs: &[Run { first, last }],
                    last,
                    newest,
                    at_ms: 100,
                    is_at_end: true,
                },
            );
        }
        assert_eq!(part.reach.sequence, 9);
    }

    #[test]
    fn a_set_that_was_written_during_the_last_read_is_no_gap() {
        for (needed, until_ms) in [(9, 19), (10, 5)] {
            let part = Part {
                reach: mark(9, true),
                needed,
                ..Part::default()
            };
            let mut old = Span {
                from_ms: 1,
                until_ms: 5,
                content: Content::Directory,
                parts: vec![part],
            };
            let mut next = Span {
                from_ms: 20,
                ..old.clone()
            };
            old.hand_over(&mut next);
            assert_eq!((old.until_ms, next.from_ms), (until_ms, 20));
        }
    }

    #[test]
    fn a_step_ends_when_the_next_is_complete_though_a_rank_is_further_ahead() {
        // Rank 0 saves step N at 10 N ms, and rank 1 five later.
        let part = |rank: u64, newest: u64| {
            let snapshot = |step: u64| Snapshot {
                mark: Mark {
                    time_ns: (10 * step + 5 * rank) * 1_000_000,
                    ..mark(step, false)
                },
                label: format!("step {step}, rank {rank} of 2, save {step}-a"),
                is_pinned: false,
                bytes: 0,
                image: Id::NONE,
            };
            Part {
                suffix: if rank == 0 { "" } else { "+rank1" }.to_owned(),
                snapshots: (1..=newest).map(snapshot).collect(),
                reach: mark(newest, false),
                ..Part::default()
            }
        };
        let span = |(first, second): (u64, u64)| {
            let from_ms = (10 * first).max(10 * second + 5);
            let parts = vec![part(0, first), part(1, second)];
            Span {
                from_ms,
                until_ms: from_ms,
                content: Content::Sets,
                parts,
            }
        };
        for (old, next, until_ms) in [((2, 1), (3, 2), 24), ((1, 1), (2, 2), 24), ((1, 1), (2, 1), 19)] {
            let mut old = span(old);
            old.hand_over(&mut span(next));
            assert_eq!(old.until_ms, until_ms);
        }
    }

    #[test]
    fn an_abandoned_snapshot_is_no_gap() {
        assert_eq!(reached(Content::Sets, false, Mark::default()), (9, 100));
    }
}
