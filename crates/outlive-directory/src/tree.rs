//! What is known of a directory: its files by number, their names and attributes.
//!
//! The owner and every follower have the same tree, because it is the sum of the changes so far.
//! No system call is made here.
//!
//! A file that lost its last name stays until it is [forgotten](Tree::forget), because a program
//! may have it open. No follower needs to know of it.

mod changed;
mod names;
mod node;
mod occupied;
mod sums;

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::Arc;

use rustix::io::Errno;
use thiserror::Error as ThisError;

pub use self::node::{BLOCK_BYTES, Content, Node};
pub(crate) use self::node::{Footprint, Marking, Stamp};
pub(crate) use self::occupied::Occupied;
pub(crate) use self::sums::{Expected, filled, length, within};

use crate::change::{Change, Entry, FileId, Kind, Permissions, Time, Touch};
use crate::chunks::Chunk;
use crate::reserved::{is_interim, is_reserved};

/// Most names of one file on ext4, which allows fewer than other file systems.
const MOST_NAMES: usize = 65_000;
/// The size of the largest file on ext4.
const MOST_FILE_BYTES: u64 = (16 << 40) - BLOCK_BYTES;

/// A name. Both the folder and the file refer to it.
pub type Name = Arc<[u8]>;

/// A directory's files by number.
pub struct Tree {
    files: HashMap<FileId, Node>,
    /// The highest number that was used.
    last: u64,
    marking: Marking,
    /// Chunks that may have got data since that marking began.
    written: u64,
    size: Footprint,
    /// Files whose times were changed here, but not yet in the directory.
    stale_times: HashSet<FileId>,
    /// Files whose time of access is not recorded yet.
    accessed: HashSet<FileId>,
}

/// Why a change is impossible.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
#[expect(missing_docs, reason = "each variant has its message")]
pub enum Refusal {
    #[error("it does not exist")]
    Missing,
    #[error("it exists already")]
    Exists,
    #[error("it is not a folder")]
    NotFolder,
    #[error("it is a folder")]
    IsFolder,
    #[error("the folder is not empty")]
    NotEmpty,
    #[error("a folder cannot be moved into itself")]
    IntoItself,
    #[error("the name is reserved")]
    Reserved,
    #[error("it is not a regular file")]
    NotFile,
    #[error("it has more than 65,000 names")]
    TooManyNames,
    #[error("it has 16 TiB or more")]
    TooLarge,
}

impl From<Refusal> for io::Error {
    fn from(refusal: Refusal) -> Self {
        let errno = match refusal {
            Refusal::Missing => Errno::NOENT,
            Refusal::Exists => Errno::EXIST,
            Refusal::NotFolder => Errno::NOTDIR,
            Refusal::IsFolder => Errno::ISDIR,
            Refusal::NotEmpty => Errno::NOTEMPTY,
            Refusal::IntoItself | Refusal::NotFile => Errno::INVAL,
            Refusal::Reserved => Errno::PERM,
            Refusal::TooManyNames => Errno::MLINK,
            Refusal::TooLarge => Errno::FBIG,
        };
        errno.into()
    }
}

impl Tree {
    /// An empty directory.
    pub(crate) fn new(permissions: Permissions, marking: Marking) -> Self {
        let root = Node::new(Kind::Folder, permissions, Time::now());
        Self {
            size: Footprint::of(&root),
            files: HashMap::from([(FileId::ROOT, root)]),
            last: FileId::ROOT.0,
            marking,
            written: 0,
            stale_times: HashSet::new(),
            accessed: HashSet::new(),
        }
    }

    /// An empty directory with the same permissions.
    pub(crate) fn emptied(&self) -> Result<Self, Refusal> {
        let permissions = self.node(FileId::ROOT)?.permissions;
        Ok(Self::new(permissions, self.marking))
    }

    pub(crate) fn marking(&self) -> Marking {
        self.marking
    }

    /// The size of the chunks in which the region stores contents.
    pub fn chunk_bytes(&self) -> u64 {
        self.marking.chunk_bytes
    }

    /// From now on changes are made after the set with the sequence `after`. So many chunks are
    /// taken to be written already.
    pub(crate) fn mark_from(&mut self, after: u64, written: u64) {
        self.marking.after = after;
        self.written = written;
    }

    /// Counts the chunks that a snapshot with this sequence does not have.
    pub(crate) fn count_written_since(&mut self, snapshot: u64) {
        // What has no name is in no snapshot.
        let files = self.files.values().filter(|node| !node.names.is_empty());
        self.written = files
            .map(|node| node.changed_chunks.written_since(snapshot))
            .sum();
    }

    /// Chunks that may have got data since the last [`mark_from`](Self::mark_from).
    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// A snapshot with this sequence has these chunks of the file.
    pub(crate) fn saved(&mut self, file: FileId, snapshot: u64, chunks: &Arc<[Chunk]>) {
        if let Some(node) = self.files.get_mut(&file) {
            node.changed_chunks.forget_before(snapshot);
            let is_later = |chunk| node.changed_chunks.has(chunk, snapshot);
            node.sums.rebase(Some(Arc::clone(chunks)), is_later);
        }
    }

    /// The file has contents that no change has brought.
    pub(crate) fn distrust_sums(&mut self, file: FileId) {
        if let Some(node) = self.files.get_mut(&file) {
            node.sums.rebase(None, |_| false);
        }
    }

    /// Takes the checksum of a chunk that holds these bytes, and zeros after them.
    pub(crate) fn note_chunk(&mut self, file: FileId, index: u64, bytes: &[u8]) {
        if let Some(node) = self.files.get_mut(&file) {
            node.sums.set(index, bytes);
        }
    }

    /// These chunks of a file were found to have data.
    pub(crate) fn found_data(&mut self, file: FileId, chunks: impl IntoIterator<Item = Range<u64>>) {
        self.measure(file, |node| {
            node.occupy(|occupied| chunks.into_iter().for_each(|chunks| occupied.fill(chunks)))
        });
    }

    pub(crate) fn stamp(&mut self, file: FileId, change: impl FnOnce(&mut Stamp)) {
        if let Some(node) = self.files.get_mut(&file) {
            change(&mut node.stamp);
        }
    }

    /// The file with this number.
    pub fn node(&self, file: FileId) -> Result<&Node, Refusal> {
        self.files.get(&file).ok_or(Refusal::Missing)
    }

    /// The file with this name.
    pub fn entry(&self, at: Entry<'_>) -> Result<FileId, Refusal> {
        let entries = self.node(at.folder)?.entries()?;
        entries.get(at.name).copied().ok_or(Refusal::Missing)
    }

    /// A name of the file.
    pub fn place(&self, file: FileId) -> Result<(FileId, Name), Refusal> {
        self.node(file)?.names.first().cloned().ok_or(Refusal::Missing)
    }

    /// The file's path below the directory, for messages.
    pub fn path(&self, file: FileId) -> Vec<u8> {
        let mut names = Vec::new();
        let mut at = file;
        while let Ok((folder, name)) = self.place(at) {
            names.push(name);
            at = folder;
        }
        names.reverse();
        names.join(&b'/')
    }

    /// The path below the directory of a name in a folder, or of the file itself.
    pub(crate) fn inside(&self, file: FileId, name: &[u8]) -> PathBuf {
        let inside = self.path(file);
        let parts = [&*inside, name].into_iter().filter(|part| !part.is_empty());
        parts.map(OsStr::from_bytes).collect()
    }

    /// The names that mean nothing to another run of the program: those of sockets, and those that
    /// files without a name have meanwhile.
    pub(crate) fn transient_names(&self) -> Vec<(FileId, Name)> {
        let names = self.files().flat_map(|(file, node)| {
            let is_socket = matches!(node.content, Content::Socket);
            node.names.iter().filter(move |(folder, name)| {
                is_socket
                    || is_interim(
                        Entry {
                            folder: *folder,
                            name,
                        },
                        file,
                    )
            })
        });
        names.cloned().collect()
    }

    /// Whether there is no file in the directory.
    pub(crate) fn is_empty(&self) -> bool {
        self.node(FileId::ROOT)
            .is_ok_and(|root| root.check_empty().is_ok())
    }

    /// The highest number that was used.
    pub(crate) fn last_file(&self) -> u64 {
        self.last
    }

    /// By how much a change may enlarge the directory.
    pub(crate) fn growth(&self, change: &Change<'_>) -> Footprint {
        let file = change.file().and_then(|file| self.files.get(&file));
        Footprint::of_change(change, file, self.marking)
    }

    /// What it takes in its region, at most.
    pub(crate) fn footprint(&self) -> Footprint {
        self.size
    }

    /// The bytes that the contents of its files take there.
    pub(crate) fn contents_bytes(&self) -> u64 {
        self.size.chunks * self.chunk_bytes()
    }

    /// The number of files, with folders.
    pub fn file_count(&self) -> usize {
        self.files.len()
    }

    /// Every file, in no order.
    pub(crate) fn files(&self) -> impl Iterator<Item = (FileId, &Node)> {
        self.files.iter().map(|(file, node)| (*file, node))
    }

    /// Whether followers need to know of the change: not if the file has no name any more.
    pub(crate) fn is_followed(&self, change: &Change<'_>) -> bool {
        let Some(file) = change.file() else { return true };
        file == FileId::ROOT || self.node(file).is_ok_and(|node| !node.names.is_empty())
    }

    /// Whether the change is possible.
    pub(crate) fn check(&self, change: &Change<'_>) -> Result<(), Refusal> {
        match *change {
            Change::Create { at, file, .. } => {
                if self.files.contains_key(&file) {
                    return Err(Refusal::Exists);
                }
                self.check_vacant(at)
            }
            Change::Link { at, file, .. } => {
                let node = self.node(file)?;
                if node.is_folder() {
                    return Err(Refusal::IsFolder);
                }
                if node.names.is_empty() {
                    return Err(Refusal::Missing);
                }
                self.check_vacant(at)
            }
            Change::Remove { at, .. } => self.node(self.entry(at)?)?.check_empty(),
            Change::Rename {
                from, to, exchange, ..
            } => self.check_rename(from, to, exchange),
            Change::Write { file, .. } | Change::Zero { file, .. } | Change::Size { file, .. } => {
                match self.node(file)?.content {
                    Content::File { .. } => Ok(()),
                    _ => Err(Refusal::NotFile),
                }
            }
            Change::Permissions { file, .. }
            | Change::Times { file, .. }
            | Change::Attribute { file, .. } => self.node(file).map(|_| ()),
        }
    }

    /// Whether the disk of every host can make the change. Only an owner asks this.
    pub(crate) fn check_portable(&self, change: &Change<'_>) -> Result<(), Refusal> {
        let end = match *change {
            Change::Link { file, .. } if self.node(file)?.names.len() >= MOST_NAMES => {
                return Err(Refusal::TooManyNames);
            }
            Change::Write { offset, bytes, .. } => offset.saturating_add(bytes.len() as u64),
            Change::Zero { offset, length, .. } => offset.saturating_add(length),
            Change::Size { size, .. } => size,
            _ => 0,
        };
        (end <= MOST_FILE_BYTES).then_some(()).ok_or(Refusal::TooLarge)
    }

    fn check_vacant(&self, at: Entry<'_>) -> Result<(), Refusal> {
        if is_reserved(at) {
            return Err(Refusal::Reserved);
        }
        match self.entry(at) {
            Ok(_) => Err(Refusal::Exists),
            Err(Refusal::Missing) if self.files.contains_key(&at.folder) => Ok(()),
            Err(refusal) => Err(refusal),
        }
    }

    fn check_rename(&self, from: Entry<'_>, to: Entry<'_>, exchange: bool) -> Result<(), Refusal> {
        let moved = self.entry(from)?;
        self.node(to.folder)?.entries()?;
        if is_reserved(to) {
            return Err(Refusal::Reserved);
        }
        // Only a folder that changes its parent can get into itself.
        let contains = |file, folder| {
            from.folder != to.folder
                && self.node(file).is_ok_and(Node::is_folder)
                && self.is_within(folder, file)
        };
        if contains(moved, to.folder) {
            return Err(Refusal::IntoItself);
        }
        let replaced = match self.entry(to) {
            Ok(replaced) => replaced,
            Err(_) if !exchange => return Ok(()),
            Err(refusal) => return Err(refusal),
        };
        if exchange {
            return match contains(replaced, from.folder) {
                true => Err(Refusal::IntoItself),
                false => Ok(()),
            };
        }
        let replaced = self.node(replaced)?;
        match (self.node(moved)?.is_folder(), replaced.is_folder()) {
            (true, false) => Err(Refusal::NotFolder),
            (false, true) => Err(Refusal::IsFolder),
            _ => replaced.check_empty(),
        }
    }

    /// Whether `folder` is `ancestor` or below it.
    fn is_within(&self, folder: FileId, ancestor: FileId) -> bool {
        let mut at = Some(folder);
        while let Some(folder) = at {
            if folder == ancestor {
                return true;
            }
            at = self.place(folder).ok().map(|(parent, _)| parent);
        }
        false
    }

    /// Applies a change. Returns the file that has no name any more, if one lost its last.
    pub(crate) fn apply(&mut self, change: &Change<'_>) -> Result<Option<FileId>, Refusal> {
        self.check(change)?;
        if let (Some(file), Some(touch)) = (change.file(), Touch::of(change)) {
            self.measure(file, |node| node.touch(touch));
            return Ok(None);
        }
        match *change {
            Change::Create {
                at,
                file,
                kind,
                permissions,
                time,
            } => {
                self.last = self.last.max(file.0);
                self.files.insert(file, Node::new(kind, permissions, time));
                self.enter(at, file, time);
            }
            Change::Link { at, file, time } => self.enter(at, file, time),
            Change::Remove { at, time } => return Ok(self.leave(at, time)),
            Change::Rename {
                from,
                to,
                exchange,
                time,
            } => return Ok(self.rename(from, to, exchange, time)),
            Change::Write { file, .. }
            | Change::Zero { file, .. }
            | Change::Size { file, .. }
            | Change::Permissions { file, .. }
            | Change::Times { file, .. }
            | Change::Attribute { file, .. } => {
                let marking = self.marking;
                self.written += self.alter(file, |node| node.apply(change, marking)).unwrap_or(0);
            }
        }
        Ok(None)
    }

    fn rename(&mut self, from: Entry<'_>, to: Entry<'_>, exchange: bool, time: Time) -> Option<FileId> {
        let (Ok(moved), replaced) = (self.entry(from), self.entry(to).ok()) else {
            return None;
        };
        // Two names of one file: both stay, as POSIX has it.
        if replaced == Some(moved) {
            return None;
        }
        let lost = replaced.and_then(|_| self.leave(to, time));
        self.leave(from, time);
        self.enter(to, moved, time);
        match replaced {
            Some(replaced) if exchange => {
                self.enter(from, replaced, time);
                None
            }
            _ => lost,
        }
    }

    /// Gives the file this name.
    fn enter(&mut self, at: Entry<'_>, file: FileId, time: Time) {
        let name = Name::from(at.name);
        let is_folder = self.alter(file, |node| {
            node.add_name(at.folder, &name);
            node.changed = time;
            node.is_folder()
        });
        self.alter(at.folder, |folder| {
            if let Content::Folder(entries) = &mut folder.content {
                entries.insert(name, file);
            }
            folder.subfolders += u32::from(is_folder == Some(true));
            if !is_interim(at, file) {
                (folder.modified, folder.changed) = (time, time);
            }
        });
    }

    /// Takes the name away. Returns the file if it was its last.
    fn leave(&mut self, at: Entry<'_>, time: Time) -> Option<FileId> {
        let file = self.entry(at).ok()?;
        let (is_folder, is_lost) = self.alter(file, |node| {
            node.remove_name(at);
            node.changed = time;
            (node.is_folder(), node.names.is_empty())
        })?;
        self.alter(at.folder, |folder| {
            if let Content::Folder(entries) = &mut folder.content {
                entries.remove(at.name);
            }
            folder.subfolders -= u32::from(is_folder);
            if !is_interim(at, file) {
                (folder.modified, folder.changed) = (time, time);
            }
        });
        is_lost.then_some(file)
    }

    /// Sets a file's time of access, which is recorded later.
    pub(crate) fn note_access(&mut self, file: FileId, time: Time) {
        if let Some(node) = self.files.get_mut(&file) {
            node.accessed = time;
            self.accessed.insert(file);
        }
    }

    /// The files that were accessed since the last call.
    pub(crate) fn take_accessed(&mut self) -> HashSet<FileId> {
        std::mem::take(&mut self.accessed)
    }

    /// Removes a file that has no name any more.
    pub(crate) fn forget(&mut self, file: FileId) {
        if file != FileId::ROOT && self.files.get(&file).is_some_and(|node| node.names.is_empty()) {
            self.files.remove(&file);
            self.stale_times.remove(&file);
        }
    }

    /// The files whose times were changed here, but not yet in the directory.
    pub(crate) fn take_stale_times(&mut self) -> HashSet<FileId> {
        std::mem::take(&mut self.stale_times)
    }

    /// The file may have other times in the directory than here.
    pub(crate) fn distrust_times(&mut self, file: FileId) {
        self.stale_times.insert(file);
    }

    /// Changes a file, whose times in the directory are then others than here.
    fn alter<T>(&mut self, file: FileId, change: impl FnOnce(&mut Node) -> T) -> Option<T> {
        let changed = self.measure(file, change)?;
        self.stale_times.insert(file);
        Some(changed)
    }

    /// Changes what is known of a file, and keeps the sums.
    fn measure<T>(&mut self, file: FileId, change: impl FnOnce(&mut Node) -> T) -> Option<T> {
        let node = self.files.get_mut(&file)?;
        // What has no name is in no snapshot.
        let size = |node: &Node| match file != FileId::ROOT && node.names.is_empty() {
            true => Footprint::default(),
            false => Footprint::of(node),
        };
        let before = size(node);
        let changed = change(node);
        let after = size(node);
        self.size.snapshot = self.size.snapshot - before.snapshot + after.snapshot;
        self.size.chunks = self.size.chunks - before.chunks + after.chunks;
        Some(changed)
    }
}

#[cfg(test)]
mod tests;
