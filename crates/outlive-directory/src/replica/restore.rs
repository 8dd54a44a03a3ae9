//! Makes a directory equal to an [`Outcome`]. What is there already is compared, and only what
//! differs is written and fetched: a host that comes back has most of it.

use std::collections::{HashMap, HashSet, VecDeque};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use outlive::writing::RawRegion;
use rustix::fs::{AtFlags, FileType, Stat, linkat, readlinkat, statat};
use rustix::io::Errno;

use super::Replica;
use super::create::{self, look_up};
use super::discard::{Discard, Expendable};
use super::fetch::{Fetch, Restored};
use super::scan::attributes;
use super::stamps::stamp;
use super::survey::Surveyed;
use crate::change::{FileId, Kind, Permissions};
use crate::chunks::Table;
use crate::error::{RunError, naming};
use crate::files::{OPEN, with_access};
use crate::locks::{lock, write};
use crate::outcome::{Outcome, Sources};
use crate::reserved::is_reserved_name;
use crate::tree::{Content, Name};

/// Where a file with several names was found or made.
struct Placed {
    folder: FileId,
    name: Name,
    inode: u64,
}

/// What is known of the directory while it is restored.
struct Found<'a> {
    files: HashMap<FileId, Placed>,
    /// The inodes of all files that are right.
    inodes: HashSet<u64>,
    discard: Discard<'a>,
}

impl Replica {
    /// Makes the directory equal to `outcome`, whose chunks are in `region`. [Take an
    /// inventory](Self::take_inventory) before. `had` is what an earlier call has left.
    pub(crate) fn restore(
        &self,
        outcome: Outcome<'_>,
        mut surveyed: Surveyed,
        region: &mut RawRegion,
        had: &Table,
        expendable: Expendable,
    ) -> Result<Restored, RunError> {
        let mut unchanged = self.unchanged(had);
        surveyed.add_to(&mut unchanged, &expendable);
        self.begin_restore()
            .map_err(|error| RunError::at(self.dir(), error))?;
        lock(&self.handles).clear();
        *write(&self.tree) = outcome.tree;
        self.assume(
            surveyed
                .assumed
                .iter()
                .map(|(file, (_, verdict))| (verdict.belief, *file)),
        );
        let restored = with_access(self.root(), || {
            Ok(self.restore_names(expendable).and_then(|folders| {
                let is_finished = |file| {
                    let assumed = surveyed.assumed.get(&file);
                    assumed
                        .is_some_and(|(stamp, verdict)| verdict.is_finished && *stamp == self.stamp_of(file))
                };
                let restored =
                    self.restore_files(outcome.sources, Fetch::new(self, region, unchanged), &is_finished);
                // The next attempt has no stamps, and would take what is there for this host's.
                Ok((folders, restored.inspect_err(|_| self.abandon())?))
            }))
        });
        let (folders, restored) = restored.map_err(|error| RunError::at(self.dir(), error))??;
        self.finish_restore(folders, restored)
    }

    /// Gives folders their permissions, and everything its times.
    fn finish_restore(
        &self,
        folders: Vec<(FileId, Permissions)>,
        restored: Restored,
    ) -> Result<Restored, RunError> {
        // Inner folders first, since they may be out of reach afterwards.
        let permitted = folders.into_iter().rev().try_for_each(|(folder, permissions)| {
            self.cover()
                .and_then(|()| self.set_permissions(folder, permissions))
                .map_err(|error| self.failed(folder, b"", error))
        });
        let finished = permitted.and_then(|()| {
            let settled = self.settle().and_then(|()| self.end_restore());
            settled.map_err(|error| RunError::at(self.dir(), error))
        });
        if finished.is_err() || !restored.is_whole {
            self.abandon();
        }
        finished.map(|()| restored)
    }

    fn restore_files(
        &self,
        sources: Sources<'_>,
        mut fetch: Fetch<'_>,
        is_finished: &dyn Fn(FileId) -> bool,
    ) -> Result<Restored, RunError> {
        let chunk_bytes = self.tree().chunk_bytes();
        let chunks = |file| sources.table.files.get(&file).map_or(&[][..], |chunks| &**chunks);
        let mut files: Vec<_> = {
            let tree = self.tree();
            let files = tree.files().filter_map(|(file, node)| match node.content {
                Content::File { size, .. } => Some((file, Some(size))),
                Content::Folder(_) | Content::Symlink(_) => Some((file, None)),
                _ => None,
            });
            files.collect()
        };
        files.retain(|(file, _)| !is_finished(*file));
        // In the order of the region, in which the files of a folder follow each other.
        files.sort_by_cached_key(|(file, _)| (chunks(*file).first().map(|chunk| chunk.place), *file));
        for (file, size) in files {
            self.check_stop()
                .and_then(|()| self.cover())
                .and_then(|()| self.restore_attributes(file))
                .map_err(|error| self.failed(file, b"", error))?;
            match size {
                Some(size) => fetch.file(file, size, &sources.recipe(file, chunk_bytes))?,
                None if self.stamp_of(file).look == 0 => {}
                // A symbolic link lacks only its times.
                None => self
                    .complete(file)
                    .map_err(|error| self.failed(file, b"", error))?,
            }
        }
        fetch.finish(sources.table)
    }

    /// Creates and deletes files until the names are right. Returns the folders with the
    /// permissions that they get at the end, outer ones first. Until then their owner can reach
    /// everything.
    fn restore_names(&self, expendable: Expendable) -> Result<Vec<(FileId, Permissions)>, RunError> {
        let mut found = Found {
            files: HashMap::new(),
            inodes: HashSet::new(),
            discard: Discard::new(self, expendable),
        };
        let restored = self.restore_folders(&mut found);
        restored.inspect_err(|_| found.discard.abandon())
    }

    fn restore_folders(&self, found: &mut Found<'_>) -> Result<Vec<(FileId, Permissions)>, RunError> {
        let mut folders = Vec::new();
        let mut waiting = VecDeque::from([FileId::ROOT]);
        while let Some(folder) = waiting.pop_front() {
            let entries: Vec<(Name, FileId)> = {
                let tree = self.tree();
                let Ok(node) = tree.node(folder) else { continue };
                folders.push((folder, node.permissions));
                let entries = node.entries().into_iter().flatten();
                entries.map(|(name, file)| (Arc::clone(name), *file)).collect()
            };
            let handle = self
                .open_named(folder)
                .map_err(|error| self.failed(folder, b"", error))?;
            let is_wanted = |name: &[u8]| {
                (folder == FileId::ROOT && is_reserved_name(name))
                    || entries
                        .binary_search_by(|(wanted, _)| (**wanted).cmp(name))
                        .is_ok()
            };
            let restored = with_access(&handle, || {
                found
                    .discard
                    .contents(&handle, || self.inside(folder, b""), &is_wanted)?;
                for (name, file) in &entries {
                    self.check_stop()?;
                    self.cover()?;
                    let is_folder = self.restore_entry(&handle, folder, name, *file, found);
                    if is_folder.map_err(|error| naming(OsStr::from_bytes(name).as_ref(), error))? {
                        waiting.push_back(*file);
                    }
                }
                Ok(())
            });
            restored.map_err(|error| self.failed(folder, b"", error))?;
        }
        Ok(folders)
    }

    /// Makes a name point to the right kind of file. Returns whether that is a folder.
    fn restore_entry(
        &self,
        folder: &File,
        at: FileId,
        name: &Name,
        file: FileId,
        found: &mut Found<'_>,
    ) -> io::Result<bool> {
        let there = look_up(folder, name)?;
        if let Some(placed) = found.files.get(&file) {
            if there.is_some_and(|stat| stat.st_ino == placed.inode) {
                return Ok(false);
            }
            if there.is_some() {
                found
                    .discard
                    .names(folder, self.inside(at, b""), vec![name.to_vec()])?;
            }
            let first = self.open_named(placed.folder)?;
            linkat(first, &*placed.name, folder, &**name, AtFlags::empty())?;
            return Ok(false);
        }
        let tree = self.tree();
        let node = tree.node(file)?;
        let mut permissions = node.permissions;
        if node.is_folder() {
            permissions.mode |= OPEN.as_raw_mode();
        }
        let usable = match there {
            Some(stat) if !found.inodes.contains(&stat.st_ino) && !found.discard.is_foreign(&stat) => {
                is_kind(folder, name, &stat, node.kind())?.then_some(stat)
            }
            _ => None,
        };
        let (is_file, is_folder, has_links) =
            (node.kind() == Kind::File, node.is_folder(), node.names.len() > 1);
        let is_link = matches!(node.kind(), Kind::Symlink { .. });
        let stat = if let Some(stat) = usable {
            if super::permissions(&stat) != permissions {
                create::configure(folder, name, permissions)?;
            }
            stat
        } else {
            if there.is_some() {
                found
                    .discard
                    .names(folder, tree.inside(at, b""), vec![name.to_vec()])?;
            }
            let create = |kind| create::create(folder, name, kind, permissions).map(drop);
            self.create_fitting(node.kind(), create, || tree.inside(at, name))?;
            let stat = statat(folder, &**name, AtFlags::SYMLINK_NOFOLLOW)?;
            if is_file && stat.st_size > 0 {
                // Another process has written to it already.
                return Err(Errno::EXIST.into());
            }
            found.discard.vouch_for(&stat);
            stat
        };
        drop(tree);
        // Its contents come much later, and must not overwrite what was written meanwhile.
        if is_file || is_link {
            write(&self.tree).stamp(file, |known| *known = stamp(&stat));
        }
        found.inodes.insert(stat.st_ino);
        if has_links {
            let placed = Placed {
                folder: at,
                name: Arc::clone(name),
                inode: stat.st_ino,
            };
            found.files.insert(file, placed);
        }
        Ok(is_folder)
    }

    fn restore_attributes(&self, file: FileId) -> io::Result<()> {
        let wanted = {
            let tree = self.tree();
            let node = tree.node(file)?;
            if !matches!(node.content, Content::File { .. } | Content::Folder(_)) {
                return Ok(());
            }
            node.attributes.clone()
        };
        let there = attributes(&*self.open_named(file)?)?;
        for (name, _) in there.iter().filter(|(name, _)| !wanted.contains_key(&**name)) {
            self.set_attribute(file, name, None)?;
        }
        for (name, value) in &wanted {
            if !there
                .iter()
                .any(|(found, has)| (&**found, &**has) == (&**name, &**value))
            {
                self.follow_attribute(file, name, value)?;
            }
        }
        Ok(())
    }
}

/// Whether what is there can become this kind of file.
fn is_kind(folder: &File, name: &[u8], stat: &Stat, kind: Kind<'_>) -> io::Result<bool> {
    Ok(match (FileType::from_raw_mode(stat.st_mode), kind) {
        (FileType::RegularFile, Kind::File)
        | (FileType::Directory, Kind::Folder)
        | (FileType::Fifo, Kind::Fifo)
        | (FileType::Socket, Kind::Socket) => true,
        (FileType::Symlink, Kind::Symlink { target }) => {
            readlinkat(folder, name, Vec::new())?.to_bytes() == target
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests;
