//! The ids of events, which skip ahead after a restore.
//!
//! The history that a restore has dropped gave out further ids, which readers may still hold. No
//! later event gets one of them, so such a reader is refused. Events from before the restore keep
//! their ids, because receivers tell a repeat by those.
//!
//! The ledger counts events by their *places*, which have no gaps. Since the last restore, an
//! event's id is its place.

use serde::{Deserialize, Serialize};

/// The events that came before a restore, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ids(Vec<Span>);

/// The events between two restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    /// The place of the last one.
    last: u64,
    /// How far their ids are below their places.
    shift: u64,
}

impl Ids {
    pub(super) fn at(&self, place: u64) -> u64 {
        place.saturating_sub(self.span_of(place).map_or(0, |span| span.shift))
    }

    /// The place of the last event with this id or a lower one.
    pub(super) fn place_up_to(&self, id: u64) -> u64 {
        let mut place = id;
        for span in self.0.iter().rev() {
            if place > span.last {
                break;
            }
            place = span.last.min(id.saturating_add(span.shift));
        }
        place
    }

    /// How many events from this place on have consecutive ids at most.
    pub(super) fn consecutive_from(&self, place: u64) -> u64 {
        self.span_of(place).map_or(u64::MAX, |span| span.last - place + 1)
    }

    /// The places of all events up to `last` rise by `step`, and their ids stay.
    pub(super) fn skip(&mut self, last: u64, step: u64) {
        if self.span_of(last).is_none() {
            self.0.push(Span { last, shift: 0 });
        }
        for span in &mut self.0 {
            (span.last, span.shift) = (span.last.saturating_add(step), span.shift.saturating_add(step));
        }
    }

    /// Forgets the ids before this place.
    pub(super) fn forget_before(&mut self, place: u64) {
        self.0.retain(|span| span.last >= place);
    }

    fn span_of(&self, place: u64) -> Option<&Span> {
        self.0.iter().find(|span| place <= span.last)
    }
}
