//! Finds folders whose mode, owner or attributes were changed while this host did not keep them.
//!
//! Service managers and container runtimes set the mode and owner of a data folder each time. So a
//! start takes the region's, and says so. It refuses only to open a folder that somebody has closed
//! on the host that ran the program.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use rustix::fs::{FileType, fstat};

use super::aside::and_more;
use super::create::look_up;
use super::descent::{Descent, names_of};
use super::private::permissions_of;
use super::scan::attributes;
use super::{Replica, permissions};
use crate::change::{Entry, FileId, Permissions, is_followed_attribute};
use crate::error::RunError;
use crate::files::changed;
use crate::tree::{Node, Tree};

impl Replica {
    /// Remarks on the folders that were changed after this time, and differ from those in `region`.
    /// Unless it `may_open` them, it refuses one that admits fewer users than the region's.
    pub(crate) fn judge_folders(&self, time_us: u64, region: &Tree, may_open: bool) -> Result<(), RunError> {
        let differing =
            differing(self.root(), time_us, region).map_err(|error| RunError::at(self.dir(), error))?;
        if let Some((closed, _)) = differing.iter().find(|(_, is_closed)| *is_closed && !may_open) {
            let dir = self.dir().to_owned();
            let example = dir.join(region.inside(*closed, b"")).components().collect();
            return Err(RunError::Changed { dir, example });
        }
        if let Some((first, _)) = differing.first() {
            let path = self.dir().join(region.inside(*first, b""));
            self.remark(format!(
                "another process has changed the mode, owner or attributes of {}{}, which get the region's again: \
                 change folders while the program runs, or start with --adopt",
                path.components().as_path().display(),
                and_more(differing.len() as u64 - 1)
            ));
        }
        Ok(())
    }
}

/// Each folder comes with whether its group or others lack a right that the region gives them.
fn differing(root: &File, time_us: u64, region: &Tree) -> io::Result<Vec<(FileId, bool)>> {
    let mut differing = Vec::new();
    let mut compare = |file, there: &File, found: Permissions, wanted: &Node| {
        let is_changed = changed(&fstat(there)?).may_be_after(time_us);
        if is_changed && (found != wanted.permissions || !has_attributes_of(wanted, there)?) {
            differing.push((file, wanted.permissions.mode & !found.mode & 0o077 != 0));
        }
        io::Result::Ok(())
    };
    let top = region.node(FileId::ROOT)?;
    compare(FileId::ROOT, root, permissions_of(root)?, top)?;
    let mut descent = Descent::new(root, PathBuf::new(), names_of(top)?, FileId::ROOT)?;
    while let Some(name) = descent.next_name()? {
        let (folder, name) = (*descent.state(), &*name);
        let inner = region.entry(Entry { folder, name })?;
        let wanted = region.node(inner)?;
        if wanted.is_folder()
            && let Some(stat) = look_up(descent.folder(), name)?
            && FileType::from_raw_mode(stat.st_mode) == FileType::Directory
        {
            let there = descent.open(name, &stat)?;
            compare(inner, &there, permissions(&stat), wanted)?;
            descent.enter(name, there, names_of(wanted)?, inner)?;
        }
    }
    Ok(differing)
}

fn has_attributes_of(wanted: &Node, there: &File) -> io::Result<bool> {
    let found = attributes(there)?;
    let count = wanted
        .attributes
        .keys()
        .filter(|name| is_followed_attribute(name));
    let is_wanted = |(name, value): &(Vec<u8>, Vec<u8>)| {
        let wanted = wanted.attributes.get(&**name);
        wanted.is_some_and(|wanted| **wanted == **value)
    };
    Ok(found.len() == count.count() && found.iter().all(is_wanted))
}
