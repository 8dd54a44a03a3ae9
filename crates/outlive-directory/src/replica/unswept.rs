//! Finds what other processes wrote shortly before this host was killed.
//!
//! A sweep of a large directory takes seconds, and the tree's stamps end with the process. So the
//! marker keeps the stamps of the files that this host has changed since its last sweep, each in a
//! slot. Any other file with a later time of change is somebody else's. A power cut may lose the
//! slots of the last seconds, so the files of that time count as this host's.

use std::collections::{HashMap, HashSet};
use std::io;
use std::ops::ControlFlow;

use rustix::fs::{Stat, fstat};

use super::Replica;
use super::aside::{Aside, has_file};
use super::create::look_up;
use super::stamps::stamp;
use crate::change::FileId;
use crate::error::RunError;
use crate::files::changed;
use crate::locks::lock;
use crate::marker::{self, AHEAD, State, micros, now_us};
use crate::tree::{Node, Stamp, Tree};

/// A slot is kept this long beyond the sweep that has covered it, since it is written before a
/// change of names.
const SLOT_LINGERS_US: u64 = 1_000_000;

/// The marker's slots. There is at most one for each file of the directory.
#[derive(Default)]
pub(super) struct Slots {
    /// A restore changes every file, and would double its work.
    is_restoring: bool,
    used: HashMap<FileId, Slot>,
    free: Vec<usize>,
}

struct Slot {
    number: usize,
    stamp: Stamp,
    written_us: u64,
}

impl Replica {
    /// Has the marker say that this file is this host's work: with any contents while the stamp has
    /// no look. A folder's never has one, so its slot stays.
    pub(super) fn keep_stamp(&self, file: FileId, stamp: Stamp) {
        let Some(marker) = self.marker.get() else { return };
        let is_kept = |node: &Node| !node.names.is_empty();
        if stamp.inode != 0 && self.tree().node(file).map_or(true, is_kept) {
            let slots = &mut *lock(&self.slots);
            if slots.is_restoring {
                return;
            }
            let had = slots.used.get(&file);
            if stamp.look == 0 && had.is_some_and(|slot| slot.stamp == stamp) {
                return;
            }
            let had = had.map(|slot| slot.number);
            let number = had.or_else(|| slots.free.pop()).unwrap_or(slots.used.len());
            let slot = Slot {
                number,
                stamp,
                written_us: now_us(),
            };
            slots.used.insert(file, slot);
            marker.store_stamp(number, stamp);
        }
    }

    /// For a file that has lost its last name. The next new file may get its inode.
    pub(super) fn drop_stamp(&self, file: FileId) {
        let mut slots = lock(&self.slots);
        if let (Some(slot), Some(marker)) = (slots.used.remove(&file), self.marker.get()) {
            marker.store_stamp(slot.number, Stamp::default());
            slots.free.push(slot.number);
        }
    }

    /// Frees the slots of the files that were settled before a successful sweep began.
    pub(super) fn drop_swept_stamps(&self, began_us: u64) {
        let Slots { used, free, .. } = &mut *lock(&self.slots);
        let swept = used.extract_if(|_, it| it.stamp.look != 0 && it.written_us + SLOT_LINGERS_US < began_us);
        free.extend(swept.map(|(_, slot)| slot.number));
    }

    /// The tree is about to be replaced. Until [`end_restore`](Self::end_restore), the marker says
    /// nothing of single files.
    pub(super) fn begin_restore(&self) -> io::Result<()> {
        self.mark(|state| state.swept_us = 0)?;
        *lock(&self.slots) = Slots {
            is_restoring: true,
            ..Slots::default()
        };
        self.marker.get().map_or(Ok(()), |marker| marker.clear_stamps())
    }

    /// Each file was just checked, and is settled.
    pub(super) fn end_restore(&self) -> io::Result<()> {
        lock(&self.slots).is_restoring = false;
        self.mark(|state| state.swept_us = now_us())
    }

    /// Sets aside what others have changed since the last sweep of the host that has left `state`.
    /// `region` has the files that the directory is about to get.
    pub(crate) fn set_unswept_aside(&self, state: &State, region: Option<&Tree>) -> Result<(), RunError> {
        if state.swept_us == 0 || state.swept_us >= state.until_us {
            return Ok(());
        }
        let kept = marker::stamps(self.root()).map_err(|error| RunError::at(self.dir(), error))?;
        let mut aside = Aside::new(self);
        let unstamped_from_us = state.unstamped_from_us().unwrap_or(u64::MAX);
        let is_exempt = |found: &Stat| {
            !changed(found).may_be_after(state.swept_us) || changed(found).may_be_after(unstamped_from_us)
        };
        // The files in a folder that another process has moved here keep their old times.
        let mut foreign_folders = HashSet::new();
        self.walk_changed(state.swept_us, &mut |folder, name, inside, is_folder| {
            if is_folder {
                let found = fstat(folder)?;
                if inside.parent().is_some() && !is_exempt(&found) && !kept.contains(&stamp(&found)) {
                    foreign_folders.insert(inside.to_owned());
                }
            } else if let Some(found) = look_up(folder, name)?
                && (!is_exempt(&found) || inside.ancestors().any(|it| foreign_folders.contains(it)))
                && !is_own(&found, state, &kept)
                && !region.is_some_and(|region| has_file(region, inside, &found))
            {
                aside.take(folder, name, inside)?;
            }
            Ok(ControlFlow::Continue(()))
        })
    }
}

fn is_own(found: &Stat, state: &State, kept: &HashSet<Stamp>) -> bool {
    let (stamp, changed_us) = (stamp(found), changed(found).latest_us());
    // The kill may have come between the creation of a file and its slot.
    let is_newborn = found.st_size == 0 && changed_us + i128::from(micros(AHEAD)) >= state.until_us.into();
    is_newborn || kept.contains(&stamp) || kept.contains(&Stamp { look: 0, ..stamp })
}
