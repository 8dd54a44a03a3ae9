//! What is known of a single file.

use std::collections::BTreeMap;
use std::ops::Range;

use super::changed::Changed;
use super::names::Names;
use super::occupied::Occupied;
use super::sums::{Expected, Sums};
use super::{Name, Refusal};
use crate::change::{Change, Entry, FileId, Kind, Permissions, Time, Touch};
use crate::reserved::{HISTORY, RELEASE, RESERVE, is_interim, range_in};

/// The block size that programs are told.
pub const BLOCK_BYTES: u64 = 4096;
/// Most bytes of a snapshot for a file without its names and contents: its times, and that it
/// exists.
const FILE_BYTES: u64 = 160;
/// Most bytes of a snapshot for a name, beside the name itself.
const NAME_BYTES: u64 = 48;
/// Most bytes of a snapshot for a chunk: where it is, and its checksum.
pub(super) const CHUNK_BYTES: u64 = 40;
/// Most bytes of a snapshot for a range that is reserved.
const RESERVATION_BYTES: u64 = 48;
/// A read renews a time of access that is this old.
const DAY_SECONDS: i64 = 24 * 3600;

/// A file, folder or link.
#[derive(Clone, Debug)]
pub struct Node {
    /// Its kind, and what it holds.
    pub content: Content,
    /// Its mode and owner.
    pub permissions: Permissions,
    /// When it was created.
    pub born: Time,
    /// When it was last read.
    pub accessed: Time,
    /// When its contents last changed.
    pub modified: Time,
    /// Time of the last change of anything, which no program can set.
    pub changed: Time,
    pub(crate) names: Names,
    /// Folders that have a name in this one.
    pub(super) subfolders: u32,
    /// Most bytes that a snapshot takes for its names and attributes.
    listed_bytes: u64,
    /// Its extended attributes.
    pub attributes: BTreeMap<Name, Box<[u8]>>,
    pub(crate) changed_chunks: Changed,
    pub(crate) sums: Sums,
    pub(crate) stamp: Stamp,
}

/// What the system said about a file after this host last changed it. Zero: not known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Stamp {
    pub(crate) inode: u64,
    /// A sum of its size and its time of modification.
    pub(crate) look: u64,
}

/// What a directory, or a change of it, takes in the region at most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Bytes of a snapshot.
    pub snapshot: u64,
    /// Chunks with the contents of files.
    pub chunks: u64,
}

/// How changes of contents are noted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Marking {
    /// Bytes of a chunk: so much of a file lies together in the region.
    pub(crate) chunk_bytes: u64,
    /// Changes are made after the set with this sequence.
    pub(crate) after: u64,
}

impl Marking {
    /// The chunks that these bytes touch.
    fn touched(&self, start: u64, end: u64) -> Range<u64> {
        start / self.chunk_bytes..end.div_ceil(self.chunk_bytes)
    }

    /// The chunks that lie wholly within these bytes of a file of this size.
    fn covered(&self, start: u64, end: u64, size: u64) -> Range<u64> {
        let end = if end >= size {
            end.div_ceil(self.chunk_bytes)
        } else {
            end / self.chunk_bytes
        };
        start.div_ceil(self.chunk_bytes)..end
    }

    /// Most chunks that a snapshot has to write because of this change.
    pub(crate) fn written_by(&self, change: &Change<'_>) -> u64 {
        match *change {
            Change::Write { offset, bytes, .. } => {
                let touched = self.touched(offset, offset + bytes.len() as u64);
                touched.end - touched.start
            }
            // What is before and behind a cleared range stays.
            Change::Zero { .. } => 2,
            Change::Size { .. } => 1,
            _ => 0,
        }
    }
}

impl Footprint {
    /// The larger one in each respect.
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            snapshot: self.snapshot.max(other.snapshot),
            chunks: self.chunks.max(other.chunks),
        }
    }

    /// By how much a change may enlarge the directory. `file` is the one whose contents change.
    pub(super) fn of_change(change: &Change<'_>, file: Option<&Node>, marking: Marking) -> Self {
        let bytes = match *change {
            Change::Write { offset, bytes, .. } => Some(offset..offset + bytes.len() as u64),
            Change::Attribute {
                name: RESERVE,
                value: Some(value),
                ..
            } => range_in(value),
            _ => None,
        };
        let touched = bytes.map_or(0..0, |bytes| marking.touched(bytes.start, bytes.end));
        let none = Occupied::default();
        let chunks = file.and_then(Node::occupied).unwrap_or(&none).lacks(&touched);
        let names = match change {
            // Neither may fail for lack of room. Room for the history is kept free.
            Change::Attribute {
                name: RELEASE | HISTORY,
                ..
            } => 0,
            Change::Create { .. } | Change::Link { .. } | Change::Attribute { value: Some(_), .. } => {
                FILE_BYTES + NAME_BYTES + change.record_bytes() as u64
            }
            _ => 0,
        };
        Self {
            snapshot: names + chunks * CHUNK_BYTES,
            chunks,
        }
    }

    /// The same with more chunks, each of which also takes room in a snapshot.
    pub(crate) fn with_chunks(self, chunks: u64) -> Self {
        Self {
            snapshot: self.snapshot + chunks.saturating_sub(self.chunks) * CHUNK_BYTES,
            chunks: self.chunks.max(chunks),
        }
    }

    /// Most chunks that this directory can have within `most`.
    pub(crate) fn most_chunks(self, most: Self) -> u64 {
        let listed = most.snapshot.saturating_sub(self.snapshot) / CHUNK_BYTES;
        most.chunks.min(self.chunks + listed)
    }

    pub(super) fn of(node: &Node) -> Self {
        Self {
            snapshot: node.weight(),
            chunks: node.chunks(),
        }
    }
}

/// A file's kind, and what it holds.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "these are the variants of `Kind`")]
pub enum Content {
    File { size: u64, occupied: Occupied },
    Folder(BTreeMap<Name, FileId>),
    Symlink(Box<[u8]>),
    Fifo,
    Socket,
}

impl Node {
    pub(super) fn new(kind: Kind<'_>, permissions: Permissions, time: Time) -> Self {
        Self {
            content: match kind {
                Kind::File => Content::File {
                    size: 0,
                    occupied: Occupied::default(),
                },
                Kind::Folder => Content::Folder(BTreeMap::new()),
                Kind::Symlink { target } => Content::Symlink(target.into()),
                Kind::Fifo => Content::Fifo,
                Kind::Socket => Content::Socket,
            },
            permissions,
            born: time,
            accessed: time,
            modified: time,
            changed: time,
            names: Names::default(),
            subfolders: 0,
            listed_bytes: 0,
            attributes: BTreeMap::new(),
            changed_chunks: Changed::default(),
            sums: Sums::default(),
            stamp: Stamp::default(),
        }
    }

    /// Whether it is a folder.
    pub fn is_folder(&self) -> bool {
        matches!(self.content, Content::Folder(_))
    }

    /// The names in a folder.
    pub fn entries(&self) -> Result<&BTreeMap<Name, FileId>, Refusal> {
        match &self.content {
            Content::Folder(entries) => Ok(entries),
            _ => Err(Refusal::NotFolder),
        }
    }

    /// Its size as `stat` gives it.
    pub fn size(&self) -> u64 {
        match &self.content {
            Content::File { size, .. } => *size,
            Content::Folder(_) => BLOCK_BYTES,
            Content::Symlink(target) => target.len() as u64,
            Content::Fifo | Content::Socket => 0,
        }
    }

    /// Its number of links as `stat` gives it. `file` is its own number.
    pub fn links(&self, file: FileId) -> usize {
        match self.names.first() {
            None if file != FileId::ROOT => 0,
            _ if self.is_folder() => 2 + self.subfolders as usize,
            Some((folder, name))
                if is_interim(
                    Entry {
                        folder: *folder,
                        name,
                    },
                    file,
                ) =>
            {
                self.names.len() - 1
            }
            _ => self.names.len(),
        }
    }

    /// Whether a read renews the time of access, by the rule of `relatime`.
    pub fn is_access_due(&self, now: Time) -> bool {
        self.accessed <= self.modified.max(self.changed)
            || now.seconds.saturating_sub(self.accessed.seconds) >= DAY_SECONDS
    }

    pub(super) fn add_name(&mut self, folder: FileId, name: &Name) {
        self.names.insert(folder, name);
        self.listed_bytes += NAME_BYTES + name.len() as u64;
    }

    pub(super) fn remove_name(&mut self, at: Entry<'_>) {
        self.names.remove(at);
        self.listed_bytes -= NAME_BYTES + at.name.len() as u64;
    }

    pub(super) fn touch(&mut self, touch: Touch) {
        match touch {
            Touch::Born(time) => self.born = time,
            Touch::Accessed(time) => self.accessed = time,
            Touch::Changed(time) => self.changed = time,
        }
    }

    /// As it is written into a snapshot.
    pub(crate) fn kind(&self) -> Kind<'_> {
        match &self.content {
            Content::File { .. } => Kind::File,
            Content::Folder(_) => Kind::Folder,
            Content::Symlink(target) => Kind::Symlink { target },
            Content::Fifo => Kind::Fifo,
            Content::Socket => Kind::Socket,
        }
    }

    pub(super) fn check_empty(&self) -> Result<(), Refusal> {
        match &self.content {
            Content::Folder(entries) if !entries.is_empty() => Err(Refusal::NotEmpty),
            _ => Ok(()),
        }
    }

    /// What the chunk with this number must hold.
    pub(crate) fn expected(&self, index: u64) -> Expected {
        let otherwise = || match self.changed_chunks.has_data(index) {
            None => self.sums.in_snapshot(index),
            Some(false) => Expected::ZEROS,
            Some(true) => Expected::Unknown,
        };
        self.sums.since_snapshot(index).unwrap_or_else(otherwise)
    }

    /// The chunks of which a change leaves some bytes as they are, unless their checksums can be
    /// continued without those.
    pub(crate) fn edges(&self, change: &Change<'_>, marking: Marking) -> Vec<u64> {
        let cleared = match *change {
            Change::Write { offset, bytes, .. } => {
                let written = offset..offset + bytes.len() as u64;
                return self.sums.edges(written, self.size(), marking.chunk_bytes);
            }
            Change::Zero { offset, length, .. } if length > 0 => offset..offset + length,
            Change::Size { size, .. } if size < self.size() => size..self.size(),
            _ => return Vec::new(),
        };
        let touched = marking.touched(cleared.start, cleared.end);
        let covered = marking.covered(cleared.start, cleared.end, self.size());
        let mut edges = vec![touched.start, touched.end - 1];
        edges.dedup();
        edges.retain(|edge| !covered.contains(edge));
        edges
    }

    /// Applies a change of contents or attributes. Returns how many chunks may have got data that
    /// they did not have since `marking` began. A record without a time counts as made now, until a
    /// [`Touch`] gives the owner's time.
    pub(super) fn apply(&mut self, change: &Change<'_>, marking: Marking) -> u64 {
        let mut written = 0;
        match *change {
            Change::Write {
                offset, bytes, time, ..
            } => {
                let end = offset + bytes.len() as u64;
                let touched = marking.touched(offset, end);
                written = self.changed_chunks.wrote(touched.clone(), marking.after);
                self.sums.note(offset, bytes, self.size(), marking.chunk_bytes);
                self.resize(self.size().max(end), time);
                self.occupy(|occupied| occupied.fill(touched));
            }
            Change::Zero {
                offset, length, time, ..
            } => {
                let touched = marking.touched(offset, offset + length);
                // Its first and last chunk may have data before and behind it.
                let last = touched.end.saturating_sub(1).max(touched.start);
                self.changed_chunks.cleared(touched.clone(), marking.after);
                self.sums.forget(touched.clone());
                written = self
                    .changed_chunks
                    .wrote(touched.start..touched.start + 1, marking.after)
                    + self.changed_chunks.wrote(last..touched.end, marking.after);
                self.resize(self.size().max(offset + length), time);
                let covered = marking.covered(offset, offset + length, self.size());
                for edge in [touched.start, last]
                    .into_iter()
                    .filter(|it| covered.contains(it))
                {
                    self.sums.set(edge, &[]);
                }
                self.occupy(|occupied| occupied.clear(&covered));
            }
            Change::Size { size, time, .. } => {
                if size < self.size() {
                    // The chunk that is cut in the middle keeps its beginning.
                    let cut = size / marking.chunk_bytes..size.div_ceil(marking.chunk_bytes);
                    self.changed_chunks.cleared(cut.start..u64::MAX, marking.after);
                    self.sums.forget(cut.start..u64::MAX);
                    written = self.changed_chunks.wrote(cut, marking.after);
                }
                // Programs also give back what they reserved behind the end this way.
                if size <= self.size() {
                    let behind = size.div_ceil(marking.chunk_bytes)..u64::MAX;
                    self.occupy(|occupied| {
                        occupied.release(behind.clone());
                        occupied.clear(&behind);
                    });
                }
                self.resize(size, time);
            }
            Change::Permissions { permissions, .. } => {
                self.permissions = permissions;
                self.changed = Time::now();
            }
            Change::Times {
                accessed, modified, ..
            } => {
                (self.accessed, self.modified) = (accessed, modified);
                self.changed = Time::now();
            }
            Change::Attribute {
                name: name @ (RESERVE | RELEASE),
                value,
                ..
            } => {
                let (bytes, size) = (value.and_then(range_in).unwrap_or_default(), self.size());
                let covered = marking.covered(bytes.start, bytes.end, size);
                self.occupy(|occupied| {
                    if name == RESERVE {
                        return occupied.reserve(marking.touched(bytes.start, bytes.end));
                    }
                    occupied.release(covered.clone());
                    occupied.clear(&(covered.start.max(size.div_ceil(marking.chunk_bytes))..covered.end));
                });
            }
            Change::Attribute { name, value, .. } => self.set_attribute(name, value),
            Change::Create { .. } | Change::Link { .. } | Change::Remove { .. } | Change::Rename { .. } => {}
        }
        written
    }

    fn set_attribute(&mut self, name: &[u8], value: Option<&[u8]>) {
        let before = match value {
            Some(value) => self.attributes.insert(name.into(), value.into()),
            None => self.attributes.remove(name),
        };
        // Programs do not see the history, and room for it is kept free.
        if name != HISTORY {
            let weight = |value: &[u8]| NAME_BYTES + (name.len() + value.len()) as u64;
            self.listed_bytes += value.map_or(0, weight);
            self.listed_bytes -= before.as_deref().map_or(0, weight);
            self.changed = Time::now();
        }
    }

    fn resize(&mut self, new: u64, time: Time) {
        if let Content::File { size, .. } = &mut self.content {
            *size = new;
        }
        self.modified = time;
        self.changed = time;
    }

    /// `None` unless it is a regular file.
    pub(crate) fn occupied(&self) -> Option<&Occupied> {
        match &self.content {
            Content::File { occupied, .. } => Some(occupied),
            _ => None,
        }
    }

    pub(super) fn occupy(&mut self, change: impl FnOnce(&mut Occupied)) {
        if let Content::File { occupied, .. } = &mut self.content {
            change(occupied);
        }
    }

    /// At most so many chunks have data, or are reserved.
    pub(super) fn chunks(&self) -> u64 {
        self.occupied().map_or(0, Occupied::count)
    }

    /// Bytes that it takes, as programs are told. `tar` does not read a file without any, although
    /// the kernel may hold pages that were written through a mapping.
    pub fn stored_bytes(&self, chunk_bytes: u64) -> u64 {
        let blocks = self.size().next_multiple_of(BLOCK_BYTES);
        match &self.content {
            Content::File { occupied, .. } if occupied.reservations() > 0 => occupied.count() * chunk_bytes,
            Content::File { occupied, .. } => blocks.min((occupied.count() * chunk_bytes).max(BLOCK_BYTES)),
            Content::Folder(_) => blocks,
            _ => 0,
        }
    }

    /// Most bytes that a snapshot takes for it.
    fn weight(&self) -> u64 {
        let content = match &self.content {
            // Each chunk may need a record of its own.
            Content::File { occupied, .. } => {
                occupied.count() * CHUNK_BYTES + occupied.reservations() as u64 * RESERVATION_BYTES
            }
            Content::Symlink(target) => target.len() as u64,
            _ => 0,
        };
        FILE_BYTES + self.listed_bytes + content
    }
}
