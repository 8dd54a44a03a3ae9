//! An ordinary directory and the [`Tree`] that says which of its files is which. The owner and its
//! followers make changes here with the same code.
//!
//! Files are opened one name at a time from the directory's own descriptor, and never through a
//! symbolic link, so that no change leads out of the directory.

mod aside;
mod assumed;
mod checked;
mod create;
mod descent;
mod discard;
mod edges;
mod fetch;
mod folders;
mod handles;
mod inventory;
mod leaving;
mod links;
mod mounts;
mod private;
mod reading;
mod restore;
mod scan;
mod stamps;
mod survey;
mod sweep;
mod trust;
mod unfit;
mod unswept;
mod write_back;
mod writers;

pub(crate) use self::aside::FOREIGN;
pub(crate) use self::discard::Expendable;
pub(crate) use self::fetch::read_run;
pub(crate) use self::inventory::Inventory;
pub use self::links::{NOT_KEPT, is_expendable};
pub(crate) use self::reading::Source;
pub(crate) use self::survey::Surveyed;
pub(crate) use self::sweep::Sweep;
pub(crate) use self::trust::{READ_AT_ONCE, Trust};
pub(crate) use self::writers::Writers;

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, RwLock, RwLockReadGuard};

use outlive::status::RegionId;
use rustix::fs::{
    AtFlags, FallocateFlags, FlockOperation, Gid, Mode, OFlags, RenameFlags, Timespec, Uid, XattrFlags,
    chmodat, chownat, fallocate, fchmod, fgetxattr_query, flock, fremovexattr, fsetxattr, fstat, linkat,
    openat, renameat_with, unlinkat,
};
use rustix::io::Errno;

use self::assumed::Assumed;
use self::checked::Checked;
use self::discard::Discard;
use self::handles::{Handles, LANDMARK_EVERY};
use self::unswept::Slots;
use crate::change::{Change, Entry, FileId, Permissions, Time};
use crate::chunks::Table;
use crate::error::RunError;
use crate::files::reaching;
use crate::history::Point;
use crate::instructions::Instructions;
use crate::locks::{lock, read, write};
use crate::marker::{Marker, State};
use crate::reserved::{HISTORY, MARKER, is_own_attribute, is_reserved_name};
use crate::tree::{Content, Marking, Name, Refusal, Stamp, Tree};

/// Files whose contents can change at the same time. More than there are threads.
const FILE_LOCKS: usize = 64;

/// Remarks that wait to be told. Further ones would say the same of other files.
const MOST_REMARKS: usize = 10;

/// A directory whose files have numbers.
pub struct Replica {
    dir: PathBuf,
    /// Set when the folder has become the local copy.
    moved_to: OnceLock<PathBuf>,
    is_private: OnceLock<()>,
    root: Arc<File>,
    tree: RwLock<Tree>,
    /// Locked for writing while names change, and for reading while a file is opened by its name.
    names: RwLock<()>,
    /// Each is locked while the contents of its files change.
    contents: [Mutex<()>; FILE_LOCKS],
    handles: Mutex<Handles>,
    /// Set once this process may change the directory.
    marker: OnceLock<Arc<Marker>>,
    instructions: Arc<Instructions>,
    /// The first file that was found changed or missing, in words.
    damage: OnceLock<String>,
    /// When the last successful sweep began, and the failures up to now.
    checked: Mutex<Checked>,
    assumed: Mutex<Assumed>,
    /// Which stamps the marker has.
    slots: Mutex<Slots>,
    /// What a person should be told. Bounded by [`MOST_REMARKS`].
    remarks: Mutex<Vec<String>>,
}

impl Replica {
    /// Opens a directory, of which nothing is known yet. No other process can open it like this
    /// meanwhile.
    pub(crate) fn open(dir: &Path, chunk_bytes: u64) -> Result<Self, RunError> {
        let failed = |error: Errno| RunError::at(dir, error.into());
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = match openat(rustix::fs::CWD, dir, flags, Mode::empty()) {
            // This is the mount of a backup host.
            Err(Errno::REMOTE) => return Err(RunError::InUse { dir: dir.to_owned() }),
            opened => File::from(opened.map_err(failed)?),
        };
        // This is the mount of another process, which keeps the directory below.
        if fgetxattr_query(&root, HISTORY).is_ok() {
            return Err(RunError::InUse { dir: dir.to_owned() });
        }
        match flock(&root, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => return Err(RunError::InUse { dir: dir.to_owned() }),
            locked => locked.map_err(failed)?,
        }
        let permissions = private::permissions_of(&root).map_err(|error| RunError::at(dir, error))?;
        let marking = Marking {
            chunk_bytes,
            after: 0,
        };
        Ok(Self {
            dir: dir.to_owned(),
            moved_to: OnceLock::new(),
            is_private: OnceLock::new(),
            root: Arc::new(root),
            tree: RwLock::new(Tree::new(permissions, marking)),
            names: RwLock::default(),
            contents: [const { Mutex::new(()) }; FILE_LOCKS],
            handles: Mutex::default(),
            marker: OnceLock::new(),
            instructions: Arc::default(),
            damage: OnceLock::new(),
            checked: Mutex::new(Checked::at_opening()),
            assumed: Mutex::default(),
            slots: Mutex::default(),
            remarks: Mutex::default(),
        })
    }

    /// Follows a supervisor's instructions. Call this before [`claim`](Self::claim).
    pub(crate) fn obey(&mut self, instructions: &Arc<Instructions>) {
        self.instructions = Arc::clone(instructions);
    }

    /// Fails if the supervisor was told to stop. Each step of a join or an import asks this.
    pub(crate) fn check_stop(&self) -> io::Result<()> {
        self.instructions.check_stop()
    }

    /// Marks the directory as the region's and makes it private, before anything in it is changed.
    pub(crate) fn claim(&self, region: RegionId, reached: Option<Point>) -> Result<(), RunError> {
        if self.marker.get().is_none() {
            let marker = self
                .instructions
                .new_marker(|pause| Marker::write(&self.root, region, reached, pause))
                .and_then(|marker| {
                    let swept_us = lock(&self.checked).at_us;
                    marker.change(|state| state.swept_us = swept_us).map(|()| marker)
                });
            let marker = marker.map_err(|error| RunError::at(self.dir().join(MARKER), error))?;
            self.marker.get_or_init(|| marker);
            self.make_private()
                .map_err(|error| RunError::at(self.dir(), error))?;
        }
        Ok(())
    }

    /// Changes what the marker says.
    pub(crate) fn mark(&self, change: impl FnOnce(&mut State)) -> io::Result<()> {
        self.marker.get().map_or(Ok(()), |marker| marker.change(change))
    }

    /// Has the marker say that the changes of this moment are this process's own.
    pub(crate) fn cover(&self) -> io::Result<()> {
        self.marker.get().map_or(Ok(()), |marker| marker.cover())
    }

    pub(crate) fn remark(&self, text: String) {
        let mut remarks = lock(&self.remarks);
        if remarks.len() < MOST_REMARKS {
            remarks.push(text);
        }
    }

    pub(crate) fn take_remarks(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.remarks))
    }

    /// The directory itself.
    pub fn root(&self) -> &File {
        &self.root
    }

    /// Whether its path still leads to it. Not for a directory that this process has mounted over.
    pub(crate) fn is_in_place(&self) -> bool {
        let found = rustix::fs::stat(self.dir()).and_then(|there| Ok((there, fstat(&*self.root)?)));
        found.is_ok_and(|(there, root)| (there.st_dev, there.st_ino) == (root.st_dev, root.st_ino))
    }

    /// Its path, for messages.
    pub(crate) fn dir(&self) -> &Path {
        self.moved_to.get().unwrap_or(&self.dir)
    }

    /// What is known of it. Hold this only for a moment.
    pub fn tree(&self) -> RwLockReadGuard<'_, Tree> {
        read(&self.tree)
    }

    /// Runs `step` while no other thread changes the same file's contents, or any name if `change`
    /// does.
    pub(crate) fn exclusively<T>(&self, change: &Change<'_>, step: impl FnOnce() -> T) -> T {
        if let Some(file) = change.file() {
            let _contents = self.lock_contents(file);
            step()
        } else {
            let _names = write(&self.names);
            step()
        }
    }

    /// Keeps the contents of a file as they are.
    pub(crate) fn lock_contents(&self, file: FileId) -> MutexGuard<'_, ()> {
        let number = usize::try_from(file.0 % FILE_LOCKS as u64).unwrap_or(0);
        lock(&self.contents[number])
    }

    /// Adds a change to what is known. Returns the file that has no name any more, if one lost its
    /// last.
    pub(crate) fn note(&self, change: &Change<'_>) -> Result<Option<FileId>, Refusal> {
        let lost = write(&self.tree).apply(change)?;
        Ok(lost.inspect(|file| self.drop_stamp(*file)))
    }

    /// See [`Tree::note_access`].
    pub(crate) fn note_access(&self, file: FileId, time: Time) {
        write(&self.tree).note_access(file, time);
    }

    /// See [`Tree::take_accessed`].
    pub(crate) fn take_accessed(&self) -> HashSet<FileId> {
        write(&self.tree).take_accessed()
    }

    /// See [`Tree::mark_from`].
    pub(crate) fn mark_from(&self, after: u64, written: u64) {
        write(&self.tree).mark_from(after, written);
    }

    /// Counts the chunks that a snapshot with this sequence does not have.
    pub(crate) fn count_written_since(&self, snapshot: u64) -> u64 {
        let mut tree = write(&self.tree);
        tree.count_written_since(snapshot);
        tree.written()
    }

    /// A snapshot has these chunks.
    pub(crate) fn saved(&self, table: &Table) {
        let mut tree = write(&self.tree);
        for (file, chunks) in &table.files {
            tree.saved(*file, table.sequence, chunks);
        }
    }

    /// Closes and forgets a file that has no name any more.
    pub fn forget(&self, file: FileId) {
        let mut tree = write(&self.tree);
        tree.forget(file);
        if tree.node(file).is_err() {
            drop(tree);
            lock(&self.handles).remove(file);
        }
    }

    /// Makes a change in the directory. Run this [exclusively](Self::exclusively).
    pub(crate) fn make(&self, change: &Change<'_>) -> io::Result<()> {
        match *change {
            Change::Create {
                at,
                file,
                kind,
                permissions,
                ..
            } => {
                let folder = self.open_named(at.folder)?;
                let made = reaching(&folder, || create::create(&folder, at.name, kind, permissions));
                // What was created and removed again has changed the folder's times.
                let made = made.inspect_err(|_| write(&self.tree).distrust_times(at.folder))?;
                if let Ok(Some(found)) = create::look_up(&folder, at.name) {
                    let inode = found.st_ino;
                    self.keep_stamp(file, Stamp { inode, look: 0 });
                }
                if let Some(made) = made {
                    lock(&self.handles).insert(file, Arc::new(made));
                }
                Ok(())
            }
            Change::Link { at, file, .. } => {
                let (folder, name) = self.place(file)?;
                let to = self.open_named(at.folder)?;
                let link = || Ok(linkat(&folder, &*name, &to, at.name, AtFlags::empty())?);
                reaching(&folder, || reaching(&to, link))
            }
            Change::Remove { at, .. } => self.remove(at),
            Change::Rename {
                from, to, exchange, ..
            } => self.rename(from, to, exchange),
            Change::Write {
                file, offset, bytes, ..
            } => self.write_up_to(file, offset + bytes.len() as u64, |to| {
                to.write_all_at(bytes, offset)
            }),
            Change::Zero {
                file, offset, length, ..
            } => clear(&*self.handle(file)?, offset, length),
            Change::Size { file, size, .. } => self.handle(file)?.set_len(size),
            // Archivers set owner and mode of each file that they have just created with them.
            Change::Permissions { file, permissions }
                if self.tree().node(file)?.permissions == permissions =>
            {
                Ok(())
            }
            Change::Permissions { file, permissions } => self.set_permissions(file, permissions),
            // Times are set by `settle`, since every change of contents changes them again.
            Change::Times { .. } => Ok(()),
            Change::Attribute { file, name, value } => self.set_attribute(file, name, value),
        }
    }

    /// Lets `write` change a file's bytes before `end`, which may lie beyond its known size.
    pub(crate) fn write_up_to<T>(
        &self,
        file: FileId,
        end: u64,
        write: impl FnOnce(&File) -> io::Result<T>,
    ) -> io::Result<T> {
        let handle = self.handle(file)?;
        let size = self.tree().node(file)?.size();
        write(&handle).inspect(|_| write_back::begin(&handle, size..end))
    }

    fn remove(&self, at: Entry<'_>) -> io::Result<()> {
        let file = self.tree().entry(at)?;
        let is_folder = self.tree().node(file)?.is_folder();
        let flags = if is_folder {
            AtFlags::REMOVEDIR
        } else {
            AtFlags::empty()
        };
        let folder = self.open_named(at.folder)?;
        reaching(&folder, || Ok(unlinkat(&folder, at.name, flags)?))
    }

    fn rename(&self, from: Entry<'_>, to: Entry<'_>, exchange: bool) -> io::Result<()> {
        let flags = if exchange {
            RenameFlags::EXCHANGE
        } else {
            RenameFlags::empty()
        };
        let (old, new) = (self.open_named(from.folder)?, self.open_named(to.folder)?);
        Ok(renameat_with(old, from.name, new, to.name, flags)?)
    }

    /// Keeps a regular file open that loses its last name by this change, since a program may have
    /// it open. It is closed when it is [forgotten](Self::forget). Run this
    /// [exclusively](Self::exclusively).
    pub(crate) fn keep_open(&self, change: &Change<'_>) -> io::Result<()> {
        let lost = match *change {
            Change::Remove { at, .. }
            | Change::Rename {
                to: at,
                exchange: false,
                ..
            } => self.tree().entry(at),
            _ => return Ok(()),
        };
        let is_last = |file: &FileId| {
            let tree = self.tree();
            let node = tree.node(*file);
            node.is_ok_and(|node| node.names.len() == 1 && matches!(node.content, Content::File { .. }))
        };
        if let Some(file) = lost.ok().filter(is_last) {
            let open = self.open_named(file)?;
            lock(&self.handles).keep(file, open);
        }
        Ok(())
    }

    fn set_permissions(&self, file: FileId, new: Permissions) -> io::Result<()> {
        if file == FileId::ROOT {
            return self.set_root_permissions(new);
        }
        let (owner, group) = (Some(Uid::from_raw(new.uid)), Some(Gid::from_raw(new.gid)));
        let mode = Mode::from_raw_mode(new.mode);
        // A file without a name has its permissions in the tree only.
        let names = read(&self.names);
        let Ok((folder, name)) = self.place(file) else {
            return Ok(());
        };
        reaching(&folder, || {
            Ok(chownat(&folder, &*name, owner, group, AtFlags::SYMLINK_NOFOLLOW)?)
        })?;
        drop(names);
        match self.tree().node(file)?.content {
            Content::Symlink(_) => return Ok(()),
            // Nothing can be opened here, and the name is known to be no symbolic link.
            Content::Fifo | Content::Socket => return Ok(chmodat(folder, &*name, mode, AtFlags::empty())?),
            Content::File { .. } | Content::Folder(_) => {}
        }
        Ok(fchmod(&*self.handle(file)?, mode)?)
    }

    /// The tree has the attribute also where the directory's file system has none.
    fn set_attribute(&self, file: FileId, name: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        if let (FileId::ROOT, HISTORY, Some(history)) = (file, name, value) {
            return self.label_with(history);
        }
        let can_have = matches!(
            self.tree().node(file)?.content,
            Content::File { .. } | Content::Folder(_)
        );
        if !can_have || is_own_attribute(name) {
            return Ok(());
        }
        let handle = self.handle(file)?;
        reaching(&handle, || {
            let set = match value {
                Some(value) => fsetxattr(&*handle, name, value, XattrFlags::empty()),
                None => fremovexattr(&*handle, name),
            };
            match set {
                Ok(()) | Err(Errno::OPNOTSUPP | Errno::NODATA) => Ok(()),
                Err(error) => Err(error.into()),
            }
        })
    }

    /// Empties the directory, and forgets its files. [Take an inventory](Self::take_inventory)
    /// before.
    pub(crate) fn clear(&self, expendable: Expendable) -> io::Result<()> {
        let _names = write(&self.names);
        self.begin_restore()?;
        lock(&self.handles).clear();
        let mut tree = write(&self.tree);
        *tree = tree.emptied()?;
        drop(tree);
        *lock(&self.assumed) = Assumed::default();
        self.cover()?;
        Discard::new(self, expendable).contents(&self.root, PathBuf::new, &is_reserved_name)?;
        self.cover()?;
        self.end_restore()
    }

    /// An open file or folder. At most some hundred are kept open.
    pub fn handle(&self, file: FileId) -> io::Result<Arc<File>> {
        if let Some(open) = lock(&self.handles).find(file) {
            return Ok(open);
        }
        let _names = read(&self.names);
        self.open_named(file)
    }

    /// Like [`handle`](Self::handle), for callers that hold the lock on names.
    fn open_named(&self, file: FileId) -> io::Result<Arc<File>> {
        // The file, its folder and so on, up to the first that is open.
        let mut closed = Vec::new();
        let mut at = file;
        let mut open = loop {
            if at == FileId::ROOT {
                break Arc::clone(&self.root);
            }
            if let Some(open) = lock(&self.handles).find(at) {
                break open;
            }
            let tree = self.tree();
            let (folder, name) = tree.place(at)?;
            let node = tree.node(at)?;
            closed.push((at, name, node.is_folder(), node.permissions));
            at = folder;
        };
        for (step, (file, name, is_folder, permissions)) in (1..).zip(closed.into_iter().rev()) {
            // Opening changes the mode for a moment, if it must.
            if permissions.mode & 0o600 != 0o600 {
                self.cover()?;
                self.keep_stamp(file, self.stamp_of(file));
            }
            let opened = reaching(&open, || create::open(&open, &name, is_folder, permissions));
            self.verify_at(file, &open, &name)?;
            open = Arc::new(opened?);
            match step % LANDMARK_EVERY {
                0 => lock(&self.handles).insert_landmark(file, Arc::clone(&open)),
                _ => lock(&self.handles).insert(file, Arc::clone(&open)),
            }
        }
        Ok(open)
    }

    /// The folder that the file is in, and its name there.
    fn place(&self, file: FileId) -> io::Result<(Arc<File>, Name)> {
        let (folder, name) = self.tree().place(file)?;
        Ok((self.open_named(folder)?, name))
    }
}

/// Reads until the buffer is full or the file ends. Returns the number of bytes.
fn read_full(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut read = 0;
    while read < buffer.len() {
        match file.read_at(&mut buffer[read..], offset + read as u64)? {
            0 => break,
            more => read += more,
        }
    }
    Ok(read)
}

/// Makes a range zero, and the file as long as the range needs. Blocks are given back.
fn clear(file: &File, offset: u64, length: u64) -> io::Result<()> {
    let (size, end) = (file.metadata()?.len(), offset + length);
    if offset < size && length > 0 {
        let within = end.min(size) - offset;
        let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match fallocate(file, hole, offset, within) {
            Err(Errno::OPNOTSUPP) => io::copy(
                &mut io::Read::take(io::repeat(0), within),
                &mut At { file, offset },
            )
            .map(|_| ())?,
            punched => punched?,
        }
    }
    if end > size { file.set_len(end) } else { Ok(()) }
}

/// Writes to a place in a file.
struct At<'a> {
    file: &'a File,
    offset: u64,
}

impl io::Write for At<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write_at(bytes, self.offset)?;
        self.offset += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn permissions(stat: &rustix::fs::Stat) -> Permissions {
    Permissions {
        mode: stat.st_mode & 0o7777,
        uid: stat.st_uid,
        gid: stat.st_gid,
    }
}

impl From<Time> for Timespec {
    fn from(time: Time) -> Self {
        Self {
            tv_sec: time.seconds,
            tv_nsec: time.nanoseconds.into(),
        }
    }
}
