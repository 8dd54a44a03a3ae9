//! Makes a directory equal to a snapshot. What is there already is compared, and only what differs
//! is written and fetched: a host that comes back has most of it.

use std::collections::{HashMap, HashSet, VecDeque};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

use outlive::{Error, RawRegion};
use rangemap::RangeSet;
use rustix::fs::{AtFlags, FileType, SeekFrom, Stat, linkat, readlinkat, seek, statat};
use rustix::io::Errno;

use super::create::{self, OPEN, with_access};
use super::scan::{attributes, names_in, remove};
use super::{Replica, clear, read_full};
use crate::RunError;
use crate::directory::change::{FileId, Kind, Permissions};
use crate::directory::chunks::{Chunk, Table, runs, sum};
use crate::directory::locks::{lock, write};
use crate::directory::reserved::is_reserved_name;
use crate::directory::snapshot::Snapshot;
use crate::directory::tree::{Content, Name};

/// Chunks at neighbouring places are fetched together, up to this size.
const FETCH_BYTES: usize = 1 << 20;

/// Where a file with several names was found or made.
struct Placed {
    folder: FileId,
    name: Name,
    inode: u64,
}

/// What is known of the directory while it is restored.
#[derive(Default)]
struct Found {
    files: HashMap<FileId, Placed>,
    /// The system's numbers of all files that are right.
    inodes: HashSet<u64>,
}

/// The outcome of making a directory equal to a snapshot.
pub(crate) struct Restored {
    /// The chunks that the directory has now. With them, the next snapshot is compared without
    /// reading the files again.
    pub(crate) has: Table,
    /// Bytes that were fetched.
    pub(crate) fetched: u64,
    /// Not if the region no longer has all chunks of this snapshot.
    pub(crate) is_whole: bool,
}

impl Replica {
    /// Makes the directory equal to a snapshot, whose chunks are in `region`. [Refuse
    /// mounts](Self::refuse_mounts) before. The times are those of the snapshot after the next
    /// [`settle`](Self::settle). `had` is what an earlier call has left.
    pub(crate) fn restore(
        &self,
        snapshot: Snapshot,
        region: &mut RawRegion,
        had: &Table,
    ) -> Result<Restored, RunError> {
        let known = self.unchanged(had);
        lock(&self.handles).clear();
        *write(&self.tree) = snapshot.tree;
        let mut source = Source {
            region,
            chunk_bytes: usize::try_from(self.tree().chunk_bytes()).unwrap_or(usize::MAX),
            known,
            restored: Restored {
                has: snapshot.table.clone(),
                fetched: 0,
                is_whole: true,
            },
        };
        let restored = with_access(self.root(), || {
            Ok(self.restore_names().and_then(|folders| {
                self.restore_files(&snapshot.table, &mut source)?;
                Ok(folders)
            }))
        });
        let folders = restored.map_err(|error| RunError::at(self.dir(), error))??;
        // Inner folders first, since they may be out of reach afterwards.
        for (folder, permissions) in folders.into_iter().rev() {
            self.cover()
                .and_then(|()| self.set_permissions(folder, permissions))
                .map_err(|error| self.failed(folder, b"", error))?;
        }
        Ok(source.restored)
    }

    /// The chunks of an earlier snapshot that the files still have, by the system's numbers.
    fn unchanged(&self, had: &Table) -> HashMap<u64, Vec<Chunk>> {
        let of_file = |(file, chunks): (&FileId, &Arc<[Chunk]>)| {
            let inode = self.verified_inode(*file)?;
            let changed: RangeSet<u64> = self
                .tree()
                .node(*file)
                .ok()?
                .changed_chunks
                .since(had.sequence)
                .collect();
            Some((
                inode,
                chunks
                    .iter()
                    .filter(|chunk| !changed.contains(&chunk.index))
                    .copied()
                    .collect(),
            ))
        };
        had.files.iter().filter_map(of_file).collect()
    }

    fn restore_files(&self, table: &Table, source: &mut Source<'_>) -> Result<(), RunError> {
        let mut files: Vec<_> = {
            let tree = self.tree();
            let files = tree.files().filter_map(|(file, node)| match node.content {
                Content::File { size, .. } => Some((file, Some(size))),
                Content::Folder(_) => Some((file, None)),
                _ => None,
            });
            files.collect()
        };
        // Files that were made together share their folder, which then stays open.
        files.sort_unstable();
        for (file, size) in files {
            self.cover()
                .and_then(|()| self.restore_attributes(file))
                .map_err(|error| self.failed(file, b"", error))?;
            if let Some(size) = size {
                let chunks = table.files.get(&file).map_or(&[][..], |chunks| &**chunks);
                self.restore_contents(file, size, chunks, source)?;
            }
        }
        Ok(())
    }

    /// Creates and deletes files until the names are right. Returns the folders with the
    /// permissions that they get at the end, outer ones first. Until then their owner can reach
    /// everything.
    fn restore_names(&self) -> Result<Vec<(FileId, Permissions)>, RunError> {
        let (mut found, mut folders) = (Found::default(), Vec::new());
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
            let restored = with_access(&handle, || {
                for name in names_in(&handle)? {
                    let is_kept = folder == FileId::ROOT && is_reserved_name(&name);
                    if !is_kept
                        && entries
                            .binary_search_by(|(wanted, _)| (**wanted).cmp(&name))
                            .is_err()
                    {
                        self.cover()?;
                        remove(&handle, &name)?;
                    }
                }
                for (name, file) in &entries {
                    self.cover()?;
                    if self.restore_entry(&handle, folder, name, *file, &mut found)? {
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
        found: &mut Found,
    ) -> io::Result<bool> {
        let there = match statat(folder, &**name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => None,
            there => Some(there?),
        };
        if let Some(placed) = found.files.get(&file) {
            if there.is_some_and(|stat| stat.st_ino == placed.inode) {
                return Ok(false);
            }
            if there.is_some() {
                remove(folder, name)?;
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
        let is_usable = match &there {
            Some(stat) => is_kind(folder, name, stat, node.kind())? && !found.inodes.contains(&stat.st_ino),
            None => false,
        };
        if is_usable {
            create::configure(folder, name, permissions)?;
        } else {
            if there.is_some() {
                remove(folder, name)?;
            }
            create::create(folder, name, node.kind(), permissions)?;
        }
        let inode = statat(folder, &**name, AtFlags::SYMLINK_NOFOLLOW)?.st_ino;
        found.inodes.insert(inode);
        if node.names.len() > 1 {
            let placed = Placed {
                folder: at,
                name: Arc::clone(name),
                inode,
            };
            found.files.insert(file, placed);
        }
        Ok(node.is_folder())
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
                self.set_attribute(file, name, Some(value))?;
            }
        }
        Ok(())
    }

    fn restore_contents(
        &self,
        file: FileId,
        size: u64,
        chunks: &[Chunk],
        source: &mut Source<'_>,
    ) -> Result<(), RunError> {
        let failed = |error| self.failed(file, b"", error);
        let handle = self.open_named(file).map_err(failed)?;
        let found = handle.metadata().map_err(failed)?;
        let (before, known) = (found.len(), source.known.remove(&found.ino()).unwrap_or_default());
        if before != size {
            handle.set_len(size).map_err(failed)?;
        }
        let chunk_bytes = source.chunk_bytes as u64;
        let (mut end, mut differing) = (0, Vec::new());
        let mut buffer = vec![0; source.chunk_bytes];
        for chunk in chunks {
            let start = chunk.index * chunk_bytes;
            self.clear_data(&handle, end, start.min(before)).map_err(failed)?;
            end = start + chunk_bytes;
            let is_uncut = before == size || end <= before.min(size);
            let is_equal = start < before
                && match known.binary_search_by_key(&chunk.index, |known| known.index) {
                    Ok(at) if is_uncut => known[at].sum == chunk.sum,
                    _ => {
                        let length = read_full(&handle, &mut buffer, start).map_err(failed)?;
                        buffer[length..].fill(0);
                        sum(&buffer) == chunk.sum
                    }
                };
            if !is_equal {
                differing.push(*chunk);
            }
        }
        self.clear_data(&handle, end, size.min(before)).map_err(failed)?;
        let most = (FETCH_BYTES / source.chunk_bytes).max(1);
        let mut missing = HashSet::new();
        for run in runs(&differing, most) {
            let Some(bytes) = source.fetch(run)? else {
                missing.extend(run.iter().map(|chunk| chunk.index));
                continue;
            };
            self.cover().map_err(failed)?;
            let start = run[0].index * chunk_bytes;
            let length = usize::try_from(size - start)
                .unwrap_or(usize::MAX)
                .min(bytes.len());
            handle.write_all_at(&bytes[..length], start).map_err(failed)?;
        }
        if !missing.is_empty() {
            let has = chunks
                .iter()
                .filter(|chunk| !missing.contains(&chunk.index))
                .copied()
                .collect();
            source.restored.has.files.insert(file, has);
            source.restored.is_whole = false;
        }
        Ok(())
    }

    /// Makes a range zero, unless it is a hole already.
    fn clear_data(&self, file: &File, start: u64, end: u64) -> io::Result<()> {
        if start >= end {
            return Ok(());
        }
        match seek(file, SeekFrom::Data(start)) {
            Err(Errno::NXIO) => Ok(()),
            Ok(data) if data >= end => Ok(()),
            Ok(_) | Err(Errno::INVAL) => self.cover().and_then(|()| clear(file, start, end - start)),
            Err(error) => Err(error.into()),
        }
    }
}

/// The chunks of a snapshot in the region.
struct Source<'a> {
    region: &'a mut RawRegion,
    chunk_bytes: usize,
    /// See [`Replica::unchanged`].
    known: HashMap<u64, Vec<Chunk>>,
    restored: Restored,
}

impl Source<'_> {
    /// Reads chunks at neighbouring places. `None` if later snapshots have used one of these again.
    fn fetch(&mut self, run: &[Chunk]) -> Result<Option<Vec<u8>>, RunError> {
        let mut bytes = vec![0; run.len() * self.chunk_bytes];
        let place = u64::from(run[0].place) * self.chunk_bytes as u64;
        match self.region.read(place, &mut bytes) {
            // It has grown since this host connected. The next connection reaches all of it.
            Err(Error::Range { .. }) => return Ok(None),
            // The chunks that the device cannot read do not verify below.
            Ok(()) | Err(Error::Unreadable { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        self.restored.fetched += bytes.len() as u64;
        for (bytes, chunk) in bytes.chunks_mut(self.chunk_bytes).zip(run) {
            let verifies = |bytes: &[u8]| sum(bytes) == chunk.sum;
            let place = u64::from(chunk.place) * self.chunk_bytes as u64;
            if !verifies(bytes) && !self.region.read_verified(place, bytes, verifies)? {
                return Ok(None);
            }
        }
        Ok(Some(bytes))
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
