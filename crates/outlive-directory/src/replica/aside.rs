//! Moves files out of the directory that somebody else has put there or changed, so that making the
//! directory equal to the region destroys nothing.
//!
//! They go to `DIR.aside/TIME/`, or to `DIR/.outlive-aside/TIME/` where that is another file system
//! or cannot be written. They are renamed, so a process that still writes one loses nothing.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, FileType, Mode, OFlags, RenameFlags, Stat, mkdirat, openat, renameat_with, unlinkat,
};
use rustix::io::Errno;

use super::create::look_up;
use super::descent::Descent;
use super::{Replica, mounts, permissions};
use crate::change::{Entry, FileId};
use crate::error::{RunError, naming};
use crate::files::{changed, modified, names_in, reaching};
use crate::marker::now_us;
use crate::reserved::{ASIDE, is_reserved_name};
use crate::tree::{Content, Node, Tree};

/// The usual reason.
pub(crate) const FOREIGN: &str = "written by another process than the program";

/// The files that are set aside on one occasion. A person is told when this is dropped.
pub(super) struct Aside<'a> {
    replica: &'a Replica,
    /// Made for the first file.
    folder: Option<(File, PathBuf)>,
    /// The folder that has got the last file.
    last: Option<File>,
    first: PathBuf,
    count: u64,
    pub(super) why: &'static str,
}

/// Is told a folder, a name in it, the path below the directory, and whether that is a folder.
pub(super) type Visit<'a> = dyn FnMut(&File, &[u8], &Path, bool) -> io::Result<ControlFlow<()>> + 'a;

impl<'a> Aside<'a> {
    pub(super) fn new(replica: &'a Replica) -> Self {
        Self {
            replica,
            folder: None,
            last: None,
            first: PathBuf::new(),
            count: 0,
            why: FOREIGN,
        }
    }

    /// Moves a name in a folder, which has the path `inside` below the directory.
    pub(super) fn take(&mut self, folder: &File, name: &[u8], inside: &Path) -> io::Result<()> {
        if let Err(error) = self.rename(folder, name, inside) {
            self.remove_empty(inside);
            // Its writer has renamed or removed it. Under another name it is found again.
            if error.kind() == io::ErrorKind::NotFound && matches!(look_up(folder, name), Ok(None)) {
                return Ok(());
            }
            self.replica.fail_check();
            return Err(naming(inside, error));
        }
        if self.count == 0 {
            inside.clone_into(&mut self.first);
        }
        self.count += 1;
        Ok(())
    }

    fn rename(&mut self, folder: &File, name: &[u8], inside: &Path) -> io::Result<()> {
        self.replica.cover()?;
        let (to, _) = match &self.folder {
            Some(folder) => folder,
            None => &*self.folder.insert(self.replica.new_aside()?),
        };
        let to = make_folders(to, inside.parent().unwrap_or(inside))?;
        reaching(folder, || {
            Ok(renameat_with(folder, name, &to, name, RenameFlags::NOREPLACE)?)
        })?;
        self.last = Some(to);
        Ok(())
    }

    /// Removes the folders that were made for `inside` in vain. Each attempt makes new ones.
    fn remove_empty(&mut self, inside: &Path) {
        let Some((to, path)) = self.folder.take_if(|_| self.count == 0) else {
            return;
        };
        let own = Path::new("..").join(path.file_name().unwrap_or_default());
        for parent in inside.ancestors().skip(1) {
            let _ = unlinkat(&to, own.join(parent), AtFlags::REMOVEDIR);
        }
    }
}

impl Drop for Aside<'_> {
    fn drop(&mut self) {
        let Some((_, path)) = self.folder.as_ref().filter(|_| self.count > 0) else {
            return;
        };
        // A power cut must not put the files back, behind a marker that takes them for this host's.
        // A journal commits the earlier moves with the last one.
        if self.last.as_ref().is_some_and(|last| last.sync_all().is_err()) {
            self.replica.fail_check();
        }
        let others = and_more(self.count - 1);
        self.replica.remark(format!(
            "set aside in {}: {}{others}, {}",
            path.display(),
            self.first.display(),
            self.why
        ));
    }
}

/// Follows the one example that a message names.
pub(super) fn and_more(others: u64) -> String {
    match others {
        0 => String::new(),
        more => format!(" and {more} more"),
    }
}

impl Replica {
    /// The folder with what was set aside, for as long as nobody has removed it.
    pub(crate) fn aside(&self) -> Option<PathBuf> {
        let is_there =
            |folder: &File, name: &OsStr| look_up(folder, name.as_bytes()).is_ok_and(|found| found.is_some());
        let beside = self
            .beside()
            .ok()
            .filter(|(parent, name, _)| is_there(parent, name));
        let inside = is_there(self.root(), ASIDE.as_ref()).then(|| self.dir().join(ASIDE));
        // Somebody may have renamed the directory since.
        let is_usable = |path: &PathBuf| path.metadata().is_ok_and(|it| it.dev() == self.device());
        let named = || Some(self.seen_at().with_added_extension("aside")).filter(is_usable);
        inside.or(beside.map(|(.., path)| path)).or_else(named)
    }

    /// A path to a name in the directory that does not lead through a mount over it. It
    /// holds while this replica is open.
    pub(crate) fn below_mount(&self, name: &str) -> PathBuf {
        let (process, root) = (std::process::id(), self.root().as_raw_fd());
        format!("/proc/{process}/fd/{root}/{name}").into()
    }

    /// The directory's parent, and name and path of the folder there. No file can be renamed into a
    /// mount.
    fn beside(&self) -> io::Result<(File, OsString, PathBuf)> {
        let dir = std::fs::read_link(format!("/proc/self/fd/{}", self.root().as_raw_fd()))?;
        let seen_at = self.instructions.directory().unwrap_or(&dir);
        let mut name = seen_at.file_name().ok_or(Errno::XDEV)?.to_owned();
        name.push(".aside");
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let parent = File::from(openat(self.root(), "..", flags, Mode::empty())?);
        if look_up(&parent, name.as_bytes())?.is_some() && mounts::is_mounted(&parent, name.as_bytes())? {
            return Err(Errno::XDEV.into());
        }
        let path = dir.with_file_name(&name);
        Ok((parent, name, path))
    }

    fn new_aside(&self) -> io::Result<(File, PathBuf)> {
        let beside = self.beside().and_then(|(parent, name, path)| {
            let is_other = rustix::fs::fstat(&parent)?.st_dev != rustix::fs::fstat(self.root())?.st_dev;
            if is_other || mounts::is_mounted(self.root(), b".")? {
                return Err(Errno::XDEV.into());
            }
            Ok((make_folder(&parent, &name)?, path))
        });
        let (all, path) = beside.or_else(|_| {
            let inside = reaching(self.root(), || make_folder(self.root(), ASIDE.as_ref()))?;
            io::Result::Ok((inside, self.dir().join(ASIDE)))
        })?;
        let now = now_us();
        let name = format!("{}.{:06}", now / 1_000_000, now % 1_000_000);
        Ok((make_folder(&all, name.as_ref())?, path.join(name)))
    }

    /// Something that was changed after this time, in microseconds since 1970.
    pub(crate) fn changed_since(&self, time_us: u64) -> Result<Option<PathBuf>, RunError> {
        let mut example = None;
        self.walk_changed(time_us, &mut |_, _, inside, is_folder| {
            // A file says more than its folder.
            if example.is_none() || !is_folder {
                example = Some(self.dir().join(inside));
            }
            Ok(if is_folder {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        })?;
        Ok(example)
    }

    /// Sets aside every file that was changed after this time, or may have been moved here since
    /// with its folder, unless `region` has that one.
    pub(crate) fn set_aside_since(
        &self,
        time_us: u64,
        region: Option<&Tree>,
        why: &'static str,
    ) -> Result<(), RunError> {
        let is_untouched = |found: Stat, inside: &Path| {
            !changed(&found).may_be_after(time_us) && region.is_some_and(|it| has_file(it, inside, &found))
        };
        let mut aside = Aside::new(self);
        aside.why = why;
        let mut folders = Vec::new();
        self.walk_changed(time_us, &mut |folder, name, inside, is_folder| {
            match is_folder {
                true => folders.push((inside.to_owned(), permissions(&rustix::fs::fstat(folder)?))),
                false if look_up(folder, name)?.is_some_and(|found| is_untouched(found, inside)) => {}
                false => aside.take(folder, name, inside)?,
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let Some((to, path)) = &aside.folder else {
            if let Some((first, _)) = folders.first().filter(|_| time_us > 0) {
                self.remark(format!(
                    "names in {} have changed since this host kept it: what was deleted there comes back from the region",
                    self.dir().join(first).display()
                ));
            }
            return Ok(());
        };
        // PostgreSQL does not start without its empty folders, and their owner. Inner ones come
        // first, because a folder of another user is not entered.
        let made = folders.iter().rev().try_for_each(|(inside, had)| {
            // Only root can give it away.
            drop(fchown(make_folders(to, inside)?, Some(had.uid), Some(had.gid)));
            Ok(())
        });
        made.map_err(|error| RunError::at(path, error))
    }

    pub(super) fn walk_changed(&self, time_us: u64, visit: &mut Visit<'_>) -> Result<(), RunError> {
        walk(self.root(), time_us, visit).map_err(|error| RunError::at(self.dir(), error))
    }
}

/// Whether the region has this version of a file at this path, so that nothing is lost with it.
pub(super) fn has_file(region: &Tree, inside: &Path, found: &Stat) -> bool {
    let mut names = inside.iter().map(OsStrExt::as_bytes);
    let file = names.try_fold(FileId::ROOT, |folder, name| region.entry(Entry { folder, name }));
    file.and_then(|file| region.node(file))
        .is_ok_and(|wanted| is_version_of(wanted, found))
}

/// Whether a file has the time and the size that it has in the region.
pub(super) fn is_version_of(wanted: &Node, found: &Stat) -> bool {
    let is_file = matches!(wanted.content, Content::File { .. });
    wanted.modified == modified(found) && (!is_file || wanted.size() == found.st_size.unsigned_abs())
}

/// Visits what was changed after a time, in the directory and its folders.
fn walk(root: &File, time_us: u64, visit: &mut Visit<'_>) -> io::Result<()> {
    // A folder whose names are the same has lost nothing. Start scripts often set its owner.
    let has_other_names =
        |stat: &Stat, time_us| changed(stat).may_be_after(time_us) && modified(stat).may_be_after(time_us);
    let is_changed = has_other_names(&rustix::fs::fstat(root)?, time_us);
    if is_changed && visit(root, b"", Path::new(""), true)?.is_break() {
        return Ok(());
    }
    let mut names = names_in(root)?;
    names.retain(|name| !is_reserved_name(name));
    let mut descent = Descent::new(root, PathBuf::new(), names, (time_us, is_changed))?;
    while let Some(name) = descent.next_name()? {
        let Some(stat) = look_up(descent.folder(), &name)? else {
            continue;
        };
        let (time_us, is_folder_changed) = *descent.state();
        let is_later = changed(&stat).may_be_after(time_us);
        let flow = match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => {
                let inner = descent.open(&name, &stat)?;
                // A folder that was moved here has changed, though the files in it have not.
                let time_us = if is_folder_changed && is_later { 0 } else { time_us };
                let is_changed = has_other_names(&rustix::fs::fstat(&inner)?, time_us);
                let names = names_in(&inner)?;
                descent.enter(&name, inner, names, (time_us, is_changed))?;
                if !is_changed {
                    continue;
                }
                visit(descent.folder(), b"", descent.path(), true)?
            }
            FileType::RegularFile | FileType::Symlink if is_later => {
                visit(descent.folder(), &name, &descent.path_of(&name), false)?
            }
            _ => continue,
        };
        if flow.is_break() {
            break;
        }
    }
    Ok(())
}

fn make_folders(below: &File, path: &Path) -> io::Result<File> {
    path.iter()
        .try_fold(below.try_clone()?, |parent, name| make_folder(&parent, name))
}

/// Opens a folder that only this user can enter, and makes it first if it is not there. Anybody may
/// have put something else in its place beside the directory.
fn make_folder(parent: &File, name: &OsStr) -> io::Result<File> {
    match mkdirat(parent, name, Mode::RWXU) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(error) => return Err(error.into()),
    }
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let folder = openat(parent, name, flags, Mode::empty())?;
    match rustix::fs::fstat(&folder)?.st_uid == rustix::process::geteuid().as_raw() {
        true => Ok(folder.into()),
        false => Err(Errno::PERM.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::chown;

    use super::*;
    use crate::testing::Site;

    #[test]
    fn a_move_that_fails_leaves_no_folder_and_a_file_that_has_gone_is_no_failure() {
        let site = Site::new();
        let replica = Replica::open(&site.folder("dir"), 4096).unwrap();
        for (name, fails) in [(".", true), ("missing", false)] {
            let taken = Aside::new(&replica).take(replica.root(), name.as_bytes(), Path::new("a/b/c"));
            assert_eq!(taken.is_err(), fails);
            assert_eq!(fs::read_dir(replica.aside().unwrap()).unwrap().count(), 0);
        }
    }

    #[test]
    fn a_deletion_is_remarked_on_and_a_folder_keeps_its_owner() {
        let site = Site::new();
        let (dir, inner) = (site.folder("dir"), site.folder("dir/inner"));
        // Only root can.
        drop(chown(&inner, Some(7), None));
        for name in ["kept", "deleted"] {
            fs::write(inner.join(name), name).unwrap();
        }
        let (replica, left_us) = (Replica::open(&dir, 4096).unwrap(), site.tick());
        fs::remove_file(inner.join("deleted")).unwrap();
        replica.set_aside_since(left_us, None, FOREIGN).unwrap();
        assert!(replica.take_remarks()[0].contains("inner have changed"));
        replica.set_aside_since(0, None, FOREIGN).unwrap();
        let occasion = fs::read_dir(replica.aside().unwrap())
            .unwrap()
            .flatten()
            .next()
            .unwrap();
        let owner = |folder: PathBuf| folder.metadata().unwrap().uid();
        assert_eq!(owner(occasion.path().join("inner")), owner(inner));
    }
}
