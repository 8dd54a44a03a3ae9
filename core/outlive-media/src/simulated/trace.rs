//! A record of all changes to a medium, which can be replayed up to any point.

use std::ops::Range;
use std::sync::Arc;

use super::cells::{Cells, Part};
use super::cut::Cut;

/// The events since the medium was created, or since its trace was restarted.
#[derive(Clone, Debug)]
pub struct Trace {
    pub(super) before: Cells,
    pub(super) events: Vec<Event>,
}

/// A change of placed or persistent bytes.
#[derive(Clone, Debug)]
pub(super) enum Event {
    Store {
        at: u64,
        bytes: Arc<[u8]>,
    },
    Zero {
        at: u64,
        len: u64,
    },
    Persist {
        covers: usize,
        part: Part,
        words: Range<u64>,
    },
}

/// Summary of an event, to choose points for a power loss and for messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Happened {
    /// Bytes were placed.
    Store {
        /// First byte.
        at: u64,
        /// Length in bytes.
        len: u64,
    },
    /// A flush ended, completely or half done.
    Persist,
}

impl Trace {
    /// Stores and persists, in order.
    pub fn events(&self) -> impl ExactSizeIterator<Item = Happened> {
        self.events.iter().map(|event| match event {
            Event::Store { at, bytes } => Happened::Store {
                at: *at,
                len: bytes.len() as u64,
            },
            Event::Zero { at, len } => Happened::Store { at: *at, len: *len },
            Event::Persist { .. } => Happened::Persist,
        })
    }

    /// Calls `visit` with a power loss before the first event, and after each event, until `visit`
    /// returns an error. A power loss in the middle of a store needs no visit of its own: it leaves
    /// some of the store's words, as a power loss right after the store also may.
    ///
    /// # Errors
    /// The first error of `visit`.
    pub fn each_cut<E>(&self, mut visit: impl FnMut(&Cut<'_>) -> Result<(), E>) -> Result<(), E> {
        let mut cells = self.before.clone();
        cells.events = 0;
        visit(&Cut::new(&cells))?;
        for event in &self.events {
            event.happen(&mut cells);
            visit(&Cut::new(&cells))?;
        }
        Ok(())
    }
}

impl Event {
    pub(super) fn happen(&self, cells: &mut Cells) {
        match self {
            Self::Store { at, bytes } => cells.store(*at, bytes),
            Self::Zero { at, len } => cells.zero(*at, *len),
            Self::Persist { covers, part, words } => cells.persist(*covers, *part, words.clone()),
        }
    }
}
