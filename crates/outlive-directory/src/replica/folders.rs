//! Finds folders whose mode, owner or attributes were changed while this host did not keep them.
//!
//! A start does not refuse that, as it does for files: service managers and container runtimes set
//! the mode and owner of a data folder each time. It takes the region's, and says so.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;

use rustix::fs::{FileType, fstat};

use super::aside::and_more;
use super::create::{self, look_up};
use super::private::permissions_of;
use super::scan::attributes;
use super::{Replica, permissions};
use crate::change::{FileId, is_followed_attribute};
use crate::error::RunError;
use crate::files::{changed, reaching};
use crate::tree::{Node, Tree};

impl Replica {
    /// Remarks on the folders that were changed after this time, and differ from those in `region`.
    pub(crate) fn remark_on_folders(&self, time_us: u64, region: &Tree) -> Result<(), RunError> {
        let mut differing = Vec::new();
        compare(self.root(), FileId::ROOT, (time_us, region), &mut differing)
            .map_err(|error| RunError::at(self.dir(), error))?;
        if let Some(first) = differing.first() {
            let path = self.dir().join(OsStr::from_bytes(&region.path(*first)));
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

/// `there` is what the directory has in the folder's place.
fn compare(
    there: &File,
    folder: FileId,
    (time_us, region): (u64, &Tree),
    differing: &mut Vec<FileId>,
) -> io::Result<()> {
    let (stat, wanted) = (fstat(there)?, region.node(folder)?);
    let found = match folder {
        FileId::ROOT => permissions_of(there)?,
        _ => permissions(&stat),
    };
    if changed(&stat).may_be_after(time_us)
        && (found != wanted.permissions || !has_attributes_of(wanted, there)?)
    {
        differing.push(folder);
    }
    for (name, inner) in wanted.entries()? {
        if region.node(*inner)?.is_folder()
            && let Some(stat) = look_up(there, name)?
            && FileType::from_raw_mode(stat.st_mode) == FileType::Directory
        {
            let opened = reaching(there, || create::open(there, name, true, permissions(&stat)))?;
            compare(&opened, *inner, (time_us, region), differing)?;
        }
    }
    Ok(())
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
