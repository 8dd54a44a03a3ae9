//! Finds folders whose mode, owner or attributes were changed while this host did not keep them.
//!
//! A start does not refuse that, as it does for files: service managers and container runtimes set
//! the mode and owner of a data folder each time. It takes the region's, and says so.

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
use crate::change::{Entry, FileId, is_followed_attribute};
use crate::error::RunError;
use crate::files::changed;
use crate::tree::{Node, Tree};

impl Replica {
    /// Remarks on the folders that were changed after this time, and differ from those in `region`.
    pub(crate) fn remark_on_folders(&self, time_us: u64, region: &Tree) -> Result<(), RunError> {
        let differing =
            differing(self.root(), time_us, region).map_err(|error| RunError::at(self.dir(), error))?;
        if let Some(first) = differing.first() {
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

fn differing(root: &File, time_us: u64, region: &Tree) -> io::Result<Vec<FileId>> {
    let differs = |there: &File, found, wanted: &Node| {
        let is_changed = changed(&fstat(there)?).may_be_after(time_us);
        io::Result::Ok(is_changed && (found != wanted.permissions || !has_attributes_of(wanted, there)?))
    };
    let (top, mut differing) = (region.node(FileId::ROOT)?, Vec::new());
    if differs(root, permissions_of(root)?, top)? {
        differing.push(FileId::ROOT);
    }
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
            if differs(&there, permissions(&stat), wanted)? {
                differing.push(inner);
            }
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
