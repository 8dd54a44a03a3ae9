//! Space that is reserved for a region before the catalog names it.

use std::sync::{Arc, RwLockWriteGuard};

use outlive_layout::catalog::{Extent, MAX_EXTENTS, NoSpace, footprint};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use super::{Catalog, Inner, RegionRecord, exists};
use crate::limits;

/// Reserved space and, for a new region, its reserved name. The reservation lasts until
/// [`give_back`](Self::give_back) or [`used`](Self::used), or until the manager attaches again. If
/// the unit did not answer, it may still be working on the space; attaching waits for that.
#[derive(Debug)]
#[must_use]
pub(crate) struct Reservation {
    catalog: Arc<Catalog>,
    generation: u64,
    name: Option<String>,
    /// The new space.
    pub(crate) added: Vec<Extent>,
    /// All extents of the region, including the new space.
    pub(crate) all: Vec<Extent>,
}

impl Reservation {
    /// Reserves the name and the space for a new region of `size` bytes, under the attachment of
    /// `generation`.
    ///
    /// # Errors
    /// `REGION_EXISTS`, `NO_SPACE`, `LIMIT`; `UNIT_UNREACHABLE` when the manager has attached
    /// again.
    pub(crate) fn of_new(
        catalog: &Arc<Catalog>,
        generation: u64,
        name: &str,
        size: u64,
    ) -> Result<Self, ControlError> {
        let mut inner = catalog.write_under(generation)?;
        if inner.state.region_named(name).is_some() || inner.creating.contains(name) {
            return Err(exists(name));
        }
        let regions = inner.state.regions().len() + inner.creating.len();
        if regions >= limits::REGIONS {
            let message = format!("there are {regions} regions, which is the limit: delete some");
            return Err(ControlError::new(ErrorCode::Limit, message));
        }
        let bytes = footprint(size).ok_or_else(|| {
            ControlError::new(ErrorCode::Invalid, format!("a region cannot have {size} bytes"))
        })?;
        let added = inner
            .allocator
            .allocate(bytes, MAX_EXTENTS)
            .map_err(|error| no_space(&error))?;
        inner.creating.insert(name.to_owned());
        drop(inner);
        let all = added.clone();
        Ok(Self {
            catalog: Arc::clone(catalog),
            generation,
            name: Some(name.to_owned()),
            added,
            all,
        })
    }

    /// Reserves `bytes` more for a region, directly behind its last extent if that space is free.
    /// Otherwise the region gets up to `most_added` new extents.
    ///
    /// # Errors
    /// `NO_SPACE`; `UNIT_UNREACHABLE` when the manager has attached again.
    pub(crate) fn of_more(
        catalog: &Arc<Catalog>,
        generation: u64,
        record: &RegionRecord,
        bytes: u64,
        most_added: usize,
    ) -> Result<Self, ControlError> {
        let mut inner = catalog.write_under(generation)?;
        let mut all = record.extents.clone();
        let grown = all
            .last()
            .copied()
            .and_then(|last| Some((last, inner.allocator.extend(last, bytes)?)));
        let added = match grown {
            Some((last, grown)) => {
                all.pop();
                all.push(grown);
                vec![Extent {
                    start: last.start + last.len,
                    len: grown.len - last.len,
                }]
            }
            None => {
                let room = MAX_EXTENTS.saturating_sub(all.len()).min(most_added);
                let added = inner
                    .allocator
                    .allocate(bytes, room)
                    .map_err(|error| no_space(&error))?;
                all.extend(&added);
                added
            }
        };
        drop(inner);
        Ok(Self {
            catalog: Arc::clone(catalog),
            generation,
            name: None,
            added,
            all,
        })
    }

    /// Frees the space. The catalog must not name it, and the unit must not be working on it.
    pub(crate) fn give_back(self) {
        let mut inner = self.catalog.write();
        if inner.generation == self.generation {
            inner.release(&self.added);
            self.catalog.freed.notify_one();
            self.name.map(|name| inner.creating.remove(&name));
        }
    }

    /// Ends the reservation: the catalog names the space now.
    pub(crate) fn used(self) {
        let mut inner = self.catalog.write();
        if inner.generation == self.generation {
            self.name.map(|name| inner.creating.remove(&name));
        }
    }

    /// Ends the reservation according to the outcome of its change.
    pub(crate) fn end(self, outcome: &Result<(), ControlError>) {
        match outcome {
            Ok(()) => self.used(),
            // The outcome is unknown: the reservation lasts until the manager attaches again.
            Err(error) if matches!(error.code, ErrorCode::UnitUnreachable | ErrorCode::Superseded) => {}
            Err(error) => {
                // A change that met a full disk may still show when the catalog is read again.
                if let Ok(mut inner) = self.catalog.write_under(self.generation) {
                    inner.untrimmed.is_paused |= error.code == ErrorCode::DiskFull;
                }
                self.give_back();
            }
        }
    }
}

impl Catalog {
    /// Bytes that no region covers and no reservation holds.
    pub(crate) fn unreserved_bytes(&self) -> u64 {
        self.read().allocator.free_bytes()
    }

    /// The unreserved bytes at the end of the medium, which a growth would continue.
    pub(crate) fn unreserved_tail_bytes(&self) -> u64 {
        let inner = self.read();
        let next = |free: &Extent| inner.allocator.free_from(free.start + free.len);
        let last = std::iter::successors(inner.allocator.free_from(0), next).last();
        last.filter(|last| last.end() == inner.state.allocatable().end())
            .map_or(0, |last| last.len)
    }

    /// The space that regions cover, with neighbouring extents joined.
    pub(crate) fn held_space(&self) -> Vec<Extent> {
        let inner = self.read();
        let Extent { mut start, len } = inner.state.allocatable();
        let end = Extent {
            start: start + len,
            len: 0,
        };
        let mut held = Vec::new();
        for free in inner.state.free_ranges().into_iter().chain([end]) {
            if free.start > start {
                held.push(Extent {
                    start,
                    len: free.start - start,
                });
            }
            start = free.start + free.len;
        }
        held
    }

    /// Takes the next piece of unreserved space that the unit should give back to its file system.
    pub(crate) fn next_untrimmed(&self, generation: u64) -> Option<Extent> {
        let inner = &mut *self.write_under(generation).ok()?;
        inner.untrimmed.take(&inner.allocator)
    }

    /// Waits until there may be [such a piece](Self::next_untrimmed) again.
    pub(crate) async fn space_freed(&self) {
        self.freed.notified().await;
    }

    /// The unit has told the attachment of `generation` that it has this much space for regions.
    pub(crate) fn grow(&self, generation: u64, allocatable_len: u64) {
        let mut inner = self.write();
        if inner.generation == generation
            && let Some(added) = inner.state.grow(allocatable_len)
        {
            inner.release(&[added]);
            self.freed.notify_one();
        }
    }

    /// The state, for a reservation. Fails if the manager has attached again since `generation`:
    /// the reservation could then be neither used nor given back.
    fn write_under(&self, generation: u64) -> Result<RwLockWriteGuard<'_, Inner>, ControlError> {
        let inner = self.write();
        if inner.generation == generation {
            return Ok(inner);
        }
        Err(ControlError::new(
            ErrorCode::UnitUnreachable,
            "the manager attached again: try again",
        ))
    }
}

fn no_space(error: &NoSpace) -> ControlError {
    let message = match error {
        NoSpace {
            asked,
            free,
            reachable,
            ..
        } if asked > free => {
            format!(
                "no space: {asked} bytes are needed and {free} are free ({reachable} usable by one region)"
            )
        }
        NoSpace {
            asked,
            free,
            pieces,
            reachable,
        } => format!(
            "the free space is too fragmented: {asked} bytes are needed, {free} are free, and the {pieces} largest ranges \
             hold {reachable}"
        ),
    };
    ControlError::new(ErrorCode::NoSpace, message)
}

#[cfg(test)]
mod tests {
    use outlive_layout::catalog::{Catalog as State, Record};

    use super::*;

    const MIB: u64 = 1 << 20;

    /// An empty catalog whose free space may be trimmed.
    fn sparse() -> Arc<Catalog> {
        let catalog = Arc::new(Catalog::default());
        catalog.replace(
            1,
            State::new(Extent {
                start: 0,
                len: 200 * MIB,
            }),
            1 << 16,
        );
        catalog
    }

    fn trimmed_mib(catalog: &Catalog) -> Vec<(u64, u64)> {
        let pieces = std::iter::from_fn(|| catalog.next_untrimmed(1));
        pieces.map(|piece| (piece.start / MIB, piece.len / MIB)).collect()
    }

    #[test]
    fn only_unreserved_space_is_trimmed_in_pieces_and_once() {
        let catalog = sparse();
        let reserve = |name, mib: u64| Reservation::of_new(&catalog, 1, name, mib * MIB - 4096).unwrap();
        let first = reserve("first", 10);
        assert_eq!(catalog.next_untrimmed(2), None, "another attachment");
        assert_eq!(trimmed_mib(&catalog), [(10, 128), (138, 62)]);
        first.give_back();
        let _second = reserve("second", 4);
        assert_eq!(trimmed_mib(&catalog), [(4, 6)]);
    }

    #[test]
    fn nothing_is_trimmed_while_a_change_that_met_a_full_disk_may_have_been_made() {
        let catalog = sparse();
        let full = ControlError::new(ErrorCode::DiskFull, "full");
        Reservation::of_new(&catalog, 1, "r", MIB)
            .unwrap()
            .end(&Err(full));
        assert_eq!(trimmed_mib(&catalog), []);
        catalog
            .apply(1, &Record::ManagerGeneration { generation: 1 }.into())
            .unwrap();
        assert_ne!(trimmed_mib(&catalog), []);
    }

    #[test]
    fn nothing_is_set_aside_for_a_call_of_an_older_attachment() {
        let catalog = Arc::new(Catalog::default());
        let space = Extent {
            start: 0,
            len: 1 << 20,
        };
        catalog.replace(1, State::new(space), 1 << 16);
        catalog.replace(2, State::new(space), 1 << 16);
        let late = Reservation::of_new(&catalog, 1, "r", 4096).unwrap_err();
        assert_eq!(late.code, ErrorCode::UnitUnreachable);
        // The refused call reserved nothing: the name and all of the space are free.
        let all = (1 << 20) - 4096;
        Reservation::of_new(&catalog, 2, "r", all).unwrap().give_back();
    }
}
