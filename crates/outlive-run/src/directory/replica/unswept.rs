//! Finds what other processes wrote on a standby shortly before it was killed.
//!
//! A sweep of a large directory takes seconds, and the stamps end with the process. But a standby
//! gives each file that it changes the owner's time of modification. So that time, and the region's
//! version of the file, tell whose a change after the last sweep is.

use std::io;
use std::ops::ControlFlow;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::Stat;

use super::aside::Aside;
use super::create::look_up;
use super::scan::changed;
use super::{Replica, modified};
use crate::RunError;
use crate::directory::change::{Entry, FileId, Time};
use crate::directory::marker::{State, file_clock_us, now_us};
use crate::directory::tree::{Node, Tree};

/// Bounds how far a standby's files are behind its clock, by lag and by the owner's clock.
const BEHIND_NS: i128 = 300_000_000_000;

impl Replica {
    /// Has the marker say that files may lack their times from now on.
    pub(crate) fn begin_changes(&self) -> io::Result<()> {
        self.mark(|state| {
            if state.busy_us == 0 {
                state.busy_us = file_clock_us();
            }
        })
    }

    /// All files have their times. `has_restored`: each was just checked, and most have old times.
    pub(crate) fn end_changes(&self, has_restored: bool) -> io::Result<()> {
        self.mark(|state| {
            state.busy_us = 0;
            if has_restored {
                state.swept_us = now_us();
            }
        })
    }

    /// Sets aside what others have changed since the last sweep of the host that has left `state`.
    /// `region` has the files that the directory is about to get.
    pub(crate) fn set_unswept_aside(&self, state: &State, region: Option<&Tree>) -> Result<(), RunError> {
        let [swept, busy, until] =
            [state.swept_us, state.busy_us, state.until_us].map(|us| i128::from(us) * 1000);
        if state.is_clean || swept == 0 || (1..=swept).contains(&busy) {
            return Ok(());
        }
        let mut aside = Aside::new(self);
        self.walk_changed(state.swept_us, &mut |folder, name, inside, is_folder| {
            if !is_folder && let Some(found) = look_up(folder, name)? {
                let at = ns(changed(&found));
                let is_in_doubt = at > swept && (busy == 0 || at < busy);
                let wanted = region.and_then(|tree| node_at(tree, inside));
                // Setting a file aside changes its other names.
                if at > until + 1000 || is_in_doubt && !is_followed(&found, wanted, swept) {
                    aside.take(folder, name, inside)?;
                }
            }
            Ok(ControlFlow::Continue(()))
        })
    }
}

/// Whether a file can be the result of following the region, which now has `wanted` there.
fn is_followed(found: &Stat, wanted: Option<&Node>, swept_ns: i128) -> bool {
    let time = modified(found);
    if wanted.is_some_and(|it| it.modified == time) {
        return true;
    }
    // A write sets both times to the same moment. Some file systems have only whole seconds.
    let is_written_here = time == changed(found) && time.nanoseconds != 0;
    let is_earlier_version = wanted.is_none_or(|it| ns(time) < ns(it.modified));
    !is_written_here && is_earlier_version && ns(time) > swept_ns - BEHIND_NS
}

fn node_at<'a>(tree: &'a Tree, path: &Path) -> Option<&'a Node> {
    let mut names = path.iter().map(OsStrExt::as_bytes);
    let file = names.try_fold(FileId::ROOT, |folder, name| tree.entry(Entry { folder, name }));
    tree.node(file.ok()?).ok()
}

fn ns(time: Time) -> i128 {
    i128::from(time.seconds) * 1_000_000_000 + i128::from(time.nanoseconds)
}
