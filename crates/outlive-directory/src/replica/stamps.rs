//! Notices what somebody else does to the directory.
//!
//! After this host has changed a file, it sets the file's times and notes what the system then says
//! about it: its *stamp*. Any write changes that. The stamp is checked before the file is opened or
//! changed again, and by a sweep over all files. So a takeover need not look at each file.

use std::fs::File;
use std::io;

use rustix::fs::{AtFlags, FileType, Stat, Timestamps, futimens, utimensat};
use rustix::io::Errno;

use super::aside::{Aside, FOREIGN};
use super::create::{look_closer, look_up, refuse_immutable};
use super::{Replica, write_back};
use crate::change::{Change, Entry, FileId, Time, Touch};
use crate::chunks::sum;
use crate::files::{modified, names_in, reaching};
use crate::locks::{lock, read, write};
use crate::tree::{Content, Stamp};

/// The stamp of a file that was found changed. No file has it.
const SPOILED: Stamp = Stamp {
    inode: u64::MAX,
    look: u64::MAX,
};

/// Why a file is given up although its stamp is right.
pub(super) const ALTERED: &str = "changed by a failing disk, or by another process";
pub(super) const UNREADABLE: &str = "not readable, since the disk is failing";
const NOT_WRITTEN: &str = "not written whole, since the disk is failing or its storage is full";

impl Replica {
    /// What was found changed or missing, in words. Only a comparison with the region repairs that.
    pub fn damage(&self) -> Option<&str> {
        self.damage.get().map(String::as_str)
    }

    /// Whether a change is possible, and the file that it changes or replaces is still as this host
    /// left it. Run this [exclusively](Self::exclusively), right before the change.
    pub(crate) fn admit(&self, change: &Change<'_>) -> io::Result<()> {
        self.tree().check(change)?;
        // Only the tree gets these times.
        if Touch::of(change).is_some() {
            return Ok(());
        }
        self.cover()?;
        for file in self.renamed_by(change).into_iter().flatten() {
            self.keep_stamp(file, self.stamp_of(file));
        }
        match (*change, change.file()) {
            (
                Change::Create { at, .. }
                | Change::Link { at, .. }
                | Change::Remove { at, .. }
                | Change::Rename { to: at, .. },
                _,
            ) => self.admit_name(at),
            (_, Some(file)) if self.stamp_of(file).look != 0 => self.unstamp(file),
            _ => Ok(()),
        }
    }

    /// The files and folders that gain or lose a name, which gives them a new time of change.
    fn renamed_by(&self, change: &Change<'_>) -> [Option<FileId>; 4] {
        let tree = self.tree();
        let staying = |at| {
            let file = tree.entry(at).ok()?;
            (tree.node(file).ok()?.names.len() > 1).then_some(file)
        };
        match *change {
            Change::Create { at, .. } => [Some(at.folder), None, None, None],
            Change::Link { at, file, .. } => [Some(at.folder), Some(file), None, None],
            Change::Remove { at, .. } => [Some(at.folder), staying(at), None, None],
            Change::Rename { from, to, .. } => [
                Some(from.folder),
                Some(to.folder),
                tree.entry(from).ok(),
                tree.entry(to).ok(),
            ],
            _ => [None; 4],
        }
    }

    /// Announces a change of a file's contents that is no [`Change`].
    pub(super) fn begin_change(&self, file: FileId) -> io::Result<()> {
        self.cover()?;
        self.unstamp(file)
    }

    /// Verifies a file that this host is about to change. It has no stamp until it is settled.
    fn unstamp(&self, file: FileId) -> io::Result<()> {
        self.verify(file)?;
        write(&self.tree).stamp(file, |stamp| stamp.look = 0);
        write(&self.tree).distrust_times(file);
        self.keep_stamp(file, self.stamp_of(file));
        Ok(())
    }

    /// Makes one change of a file's contents, which is without a stamp only meanwhile.
    pub(super) fn restamping(&self, file: FileId, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.begin_change(file)?;
        let changed = change();
        let (folder, name) = self.place(file)?;
        self.stamp(file, &folder, &name).and(changed)
    }

    /// Gives a restored file its times and its final stamp.
    pub(super) fn complete(&self, file: FileId) -> io::Result<()> {
        self.unstamp(file).and_then(|()| self.settle_one(file))
    }

    /// Sets aside what another process has put where a name is about to be taken or removed.
    fn admit_name(&self, at: Entry<'_>) -> io::Result<()> {
        let mut aside = Aside::new(self);
        let known = self.tree().entry(at);
        let Ok(file) = known else {
            let folder = self.open_named(at.folder)?;
            return match look_up(&folder, at.name)? {
                Some(_) => aside.take(&folder, at.name, &self.inside(at.folder, at.name)),
                None => Ok(()),
            };
        };
        self.verify_at(file, &*self.open_named(at.folder)?, at.name)?;
        if self
            .tree()
            .node(file)?
            .entries()
            .is_ok_and(|entries| entries.is_empty())
        {
            let folder = self.open_named(file)?;
            for name in names_in(&folder)? {
                aside.take(&folder, &name, &self.inside(file, &name))?;
            }
        }
        Ok(())
    }

    /// Fails with `EIO` if a file is not as this host left it.
    pub(crate) fn verify(&self, file: FileId) -> io::Result<()> {
        let _names = read(&self.names);
        if self.tree().place(file).is_err() {
            return Ok(());
        }
        let (folder, name) = self.place(file)?;
        self.verify_at(file, &folder, &name)
    }

    /// The inode of a file that [verifies](Self::verify).
    pub(super) fn verified_inode(&self, file: FileId) -> Option<u64> {
        self.verify(file).ok().map(|()| self.stamp_of(file).inode)
    }

    /// For callers that hold the lock on names.
    pub(super) fn verify_at(&self, file: FileId, folder: &File, name: &[u8]) -> io::Result<()> {
        let known = self.stamp_of(file);
        if known == Stamp::default() {
            return Ok(());
        }
        let found = look_up(folder, name)?;
        let is_same = |found: Stamp| found.inode == known.inode && [0, found.look].contains(&known.look);
        let of_its_kind = found.as_ref().filter(|found| self.has_kind(file, found));
        if of_its_kind.is_some_and(|it| is_same(stamp(it)) && write_back::has_failed(folder, name, it)) {
            self.spoil_for(NOT_WRITTEN, file, folder, name)?;
            return Err(Errno::IO.into());
        }
        if of_its_kind.is_some_and(|it| self.is_unchecked(it)) {
            look_closer(folder, name)?.iter().try_for_each(refuse_immutable)?;
        }
        // Another thread may have begun to change it meanwhile.
        if of_its_kind.map(stamp).is_some_and(is_same) || self.stamp_of(file) != known {
            return Ok(());
        }
        // Its writer may have created it again since it was set aside.
        if known != SPOILED || found.is_some() {
            self.spoil(file, folder, name, found.is_some())?;
        }
        Err(Errno::IO.into())
    }

    /// The inode does not tell: a file system gives a freed one to the next file of any kind.
    fn has_kind(&self, file: FileId, found: &Stat) -> bool {
        let tree = self.tree();
        let kind = tree.node(file).map(|node| match node.content {
            Content::File { .. } => FileType::RegularFile,
            Content::Folder(_) => FileType::Directory,
            Content::Symlink(_) => FileType::Symlink,
            Content::Fifo => FileType::Fifo,
            Content::Socket => FileType::Socket,
        });
        kind.ok()
            .is_none_or(|kind| kind == FileType::from_raw_mode(found.st_mode))
    }

    /// Records that a file was changed or removed, and sets aside what is there.
    pub(super) fn spoil(&self, file: FileId, folder: &File, name: &[u8], is_there: bool) -> io::Result<()> {
        self.note_damage(file, b"", if is_there { "changed" } else { "removed" });
        self.give_up(file, is_there.then_some((folder, name)), FOREIGN)
    }

    /// As [`spoil`](Self::spoil), for a file whose stamp is right. A comparison might not find the
    /// damage again, since it reads from the kernel's cache.
    fn spoil_for(&self, why: &'static str, file: FileId, folder: &File, name: &[u8]) -> io::Result<()> {
        let path = self.dir().join(self.inside(file, b""));
        self.damage
            .get_or_init(|| format!("{} was {why}", path.display()));
        self.give_up(file, Some((folder, name)), why)
    }

    /// Records that a file does not have the contents that it should. Returns the reader's error.
    pub(super) fn spoil_contents(&self, file: FileId, why: &'static str) -> io::Error {
        let _names = read(&self.names);
        let spoiled = self
            .place(file)
            .and_then(|(folder, name)| self.spoil_for(why, file, &folder, &name));
        if let Err(error) = spoiled {
            tracing::warn!(%error, "a file was {why}, and is not set aside");
        }
        Errno::IO.into()
    }

    fn give_up(&self, file: FileId, found_at: Option<(&File, &[u8])>, why: &'static str) -> io::Result<()> {
        if let Some((folder, name)) = found_at.filter(|_| !self.is_only_copy()) {
            self.set_all_names_aside(file, folder, name, why)?;
        }
        write(&self.tree).stamp(file, |stamp| *stamp = SPOILED);
        Ok(())
    }

    pub(super) fn note_damage(&self, file: FileId, name: &[u8], how: &str) {
        let path = self.dir().join(self.inside(file, name));
        self.damage
            .get_or_init(|| format!("{} was {how} by another process", path.display()));
    }

    /// Until the region has the files, none is set aside: nothing could be fetched in its place.
    pub(crate) fn is_only_copy(&self) -> bool {
        self.marker.get().is_none()
    }

    /// Fails if another process has written to a directory that is being saved for the first time.
    /// Its files would be of different moments.
    pub(crate) fn verify_import(&self) -> io::Result<()> {
        if !self.is_only_copy() {
            return Ok(());
        }
        self.sweep_all()?;
        self.damage().map_or(Ok(()), |what| Err(io::Error::other(what)))
    }

    /// Sets aside what is at one name of a file, with its hard links: the next restore would
    /// overwrite it through any that stayed.
    fn set_all_names_aside(
        &self,
        file: FileId,
        folder: &File,
        name: &[u8],
        why: &'static str,
    ) -> io::Result<()> {
        let inode =
            |folder: &File, name: &[u8]| io::Result::Ok(look_up(folder, name)?.map(|stat| stat.st_ino));
        let Some(changed) = inode(folder, name)? else {
            return Ok(());
        };
        let names = self.tree().node(file)?.names.clone();
        let mut aside = Aside::new(self);
        aside.why = why;
        for (at, name) in names.iter() {
            let folder = self.open_named(*at)?;
            if inode(&folder, name)? == Some(changed) {
                aside.take(&folder, name, &self.inside(*at, name))?;
            }
        }
        Ok(())
    }

    pub(super) fn stamp_of(&self, file: FileId) -> Stamp {
        self.tree().node(file).map(|node| node.stamp).unwrap_or_default()
    }

    /// Notes what the system says about a file now.
    pub(super) fn stamp(&self, file: FileId, folder: &File, name: &[u8]) -> io::Result<()> {
        let found = look_up(folder, name)?.as_ref().map(stamp).unwrap_or_default();
        write(&self.tree).stamp(file, |stamp| *stamp = found);
        Ok(())
    }

    /// Sets the times of all files that were changed since the last call, and stamps them.
    pub(crate) fn settle(&self) -> io::Result<()> {
        let changed = write(&self.tree).take_stale_times();
        let mut settled = Ok(());
        for file in changed {
            settled = settled.and(self.settle_one(file));
        }
        // What was changed by another process fails here. That is told as such.
        settled.or_else(|error| {
            if self.damage().is_some() {
                Ok(())
            } else {
                Err(error)
            }
        })
    }

    fn settle_one(&self, file: FileId) -> io::Result<()> {
        let (_contents, _names) = (self.lock_contents(file), read(&self.names));
        let (times, size) = match self.tree().node(file) {
            // Only its names have changed.
            Ok(node) if node.stamp.look != 0 => return Ok(()),
            Ok(node) => {
                let times = Timestamps {
                    last_access: node.accessed.into(),
                    last_modification: node.modified.into(),
                };
                (
                    times,
                    matches!(node.content, Content::File { .. }).then(|| node.size()),
                )
            }
            Err(_) => return Ok(()),
        };
        self.cover()?;
        if file == FileId::ROOT {
            return Ok(futimens(&*self.root, &times)?);
        }
        if self.tree().place(file).is_err() {
            return Ok(());
        }
        let (folder, name) = self.place(file)?;
        let inode = self.stamp_of(file).inode;
        let is_as_left = |found: &Stat| {
            size.is_none_or(|size| size == found.st_size.unsigned_abs())
                && [0, found.st_ino].contains(&inode)
                && self.has_kind(file, found)
        };
        match look_up(&folder, &name)? {
            Some(found) if is_as_left(&found) => {}
            found => return self.spoil(file, &folder, &name, found.is_some()),
        }
        reaching(&folder, || {
            Ok(utimensat(&folder, &*name, &times, AtFlags::SYMLINK_NOFOLLOW)?)
        })?;
        // The stamp must not vouch for an append that came between the two looks.
        match look_up(&folder, &name)? {
            Some(found) if is_as_left(&found) => {
                write(&self.tree).stamp(file, |known| *known = stamp(&found));
                self.keep_stamp(file, stamp(&found));
                Ok(())
            }
            found => self.spoil(file, &folder, &name, found.is_some()),
        }
    }

    /// Has every file checked again when it is next used.
    pub(crate) fn close_files(&self) {
        lock(&self.handles).clear();
    }
}

/// Other processes may read a file, change its mode and link to it. A folder is known by its names.
pub(super) fn stamp(stat: &Stat) -> Stamp {
    match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => Stamp {
            inode: stat.st_ino,
            look: 0,
        },
        _ => stamp_of_version(stat.st_ino, stat.st_size, modified(stat)),
    }
}

/// The stamp of a file that is no folder.
pub(super) fn stamp_of_version(inode: u64, size: i64, modified: Time) -> Stamp {
    let numbers = [size, modified.seconds, modified.nanoseconds.into()].map(i64::to_le_bytes);
    let look = sum(numbers.as_flattened()).max(1);
    Stamp { inode, look }
}
