//! Writes a directory from a backup into a folder that belongs to no region.

use std::fs;
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate, syncfs};
use rustix::process::{getegid, geteuid};

use crate::admission::history_of;
use crate::change::{Change, Entry, FileId, Time};
use crate::chunks::MOST_CHUNK_BYTES;
use crate::error::RunError;
use crate::label::Label;
use crate::replica::Replica;
use crate::surroundings::enclosure_of;

/// Fills an empty folder: first with a snapshot's changes, then with its chunks, then with the
/// changes after it.
pub struct Unpacker {
    replica: Replica,
    /// User and group of every file, if this process may not give files away.
    owner: Option<(u32, u32)>,
    has_changed_owners: bool,
}

impl Unpacker {
    /// Opens and locks the folder.
    ///
    /// # Errors
    /// [`RunError::InUse`], [`RunError::Directory`].
    pub fn open(dir: &Path) -> Result<Self, RunError> {
        Ok(Self {
            // The tree notes which chunks have changed. With large ones that takes little memory.
            replica: Replica::open(dir, MOST_CHUNK_BYTES)?,
            owner: (!geteuid().is_root()).then(|| (geteuid().as_raw(), getegid().as_raw())),
            has_changed_owners: false,
        })
    }

    /// Makes one change.
    ///
    /// # Errors
    /// If it does not fit the changes before it; errors of the file system.
    pub fn change(&mut self, mut change: Change<'_>) -> io::Result<()> {
        if let Change::Create { permissions, .. } | Change::Permissions { permissions, .. } = &mut change
            && let Some(owner) = self.owner
            && owner != (permissions.uid, permissions.gid)
        {
            (permissions.uid, permissions.gid) = owner;
            // Set-id bits were meant for another user.
            permissions.mode &= !0o6000;
            self.has_changed_owners = true;
        }
        if let Change::Attribute { name, .. } = change
            && self.owner.is_some()
            && name.starts_with(b"trusted.")
        {
            self.has_changed_owners = true;
            return Ok(());
        }
        self.replica.tree().check(&change)?;
        self.replica.follow(&change)?;
        if let Some(file) = self.replica.note(&change)? {
            self.replica.forget(file);
        }
        Ok(())
    }

    /// Writes chunks of the snapshot, as far as they lie within the file.
    ///
    /// # Errors
    /// As for [`change`](Self::change).
    pub fn fill(&self, file: FileId, offset: u64, chunks: &[u8]) -> io::Result<()> {
        let left = self.replica.tree().node(file)?.size().saturating_sub(offset);
        let length = usize::try_from(left).map_or(chunks.len(), |left| left.min(chunks.len()));
        self.replica.handle(file)?.write_all_at(&chunks[..length], offset)
    }

    /// A hint that a file is about to get so many bytes. Unless it has holes, it gets its room in
    /// one piece, since its chunks come in any order.
    pub fn expect(&self, file: FileId, bytes: u64) {
        let size = self
            .replica
            .tree()
            .node(file)
            .map_or(u64::MAX, |node| node.size());
        if size <= bytes
            && let Ok(handle) = self.replica.handle(file)
        {
            let _ = fallocate(&*handle, FallocateFlags::KEEP_SIZE, 0, size);
        }
    }

    /// A hint that these bytes can go to the disk, so that it does not idle until the end.
    pub fn write_back(&self, file: FileId, offset: u64, bytes: u64) {
        if let Ok(handle) = self.replica.handle(file) {
            let _ = fadvise(&*handle, offset, NonZeroU64::new(bytes), Advice::DontNeed);
        }
    }

    /// Prepares the folder for a rename to `path`. It is no more open there than the empty folder
    /// that it replaces, or than a folder which enclosed the original. It also remembers the name
    /// of the program's host, without which some programs do not find their files.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn prepare_for(&self, path: &Path) -> io::Result<()> {
        let (root, mut surroundings) = (
            self.replica.root(),
            history_of(&self.replica.tree()).surroundings(),
        );
        let lost = surroundings
            .enclosure
            .take()
            .filter(|_| enclosure_of(path).is_none());
        let replaced = path.metadata().ok().map(|folder| folder.mode());
        let mut mode = root.metadata()?.mode();
        for limit in replaced.into_iter().chain(lost.map(|folder| folder.mode)) {
            mode &= limit | !0o077;
        }
        if surroundings.hostname.is_some() {
            Label::change(root, |label| label.surroundings = Some(surroundings))?;
        }
        root.set_permissions(fs::Permissions::from_mode(mode))?;
        root.sync_all()
    }

    /// Removes sockets and unnamed files, sets the times, and makes everything persistent. Returns
    /// whether files have lost their owners or `trusted.` attributes, which only root can set.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn finish(&mut self) -> io::Result<bool> {
        let transient = self.replica.tree().transient_names();
        for (folder, name) in &transient {
            let (at, time) = (
                Entry {
                    folder: *folder,
                    name,
                },
                Time::now(),
            );
            self.change(Change::Remove { at, time })?;
        }
        self.replica.settle()?;
        if let Some(what) = self.replica.damage() {
            return Err(io::Error::other(what));
        }
        // Only errors are shown by default.
        for remark in self.replica.take_remarks() {
            tracing::error!("{remark}");
        }
        syncfs(self.replica.root())?;
        Ok(self.has_changed_owners)
    }
}
