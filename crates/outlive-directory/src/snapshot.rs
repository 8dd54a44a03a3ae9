//! A snapshot: the names and attributes of a whole directory, and where the contents of its files
//! are.
//!
//! ```text
//! snapshot = "OLS" version chunk_bytes part*
//! part     = a `Part`, as `postcard` encodes it
//! ```
//!
//! It describes the directory as changes of an empty one. The chunks of files lie in the region's
//! raw part; see [`chunks`](super::chunks).

mod compaction;
mod parser;

pub use self::compaction::{Compaction, Packer};
pub use self::parser::SnapshotParser;

use std::collections::HashSet;
use std::io::{self, Write};
use std::ops::Range;
use std::sync::Arc;

use outlive::{RawChunk, RawFormat};
use serde::{Deserialize, Serialize};

use crate::change::{BadRecord, Change, Entry, FileId, Permissions, Touch};
use crate::chunks::{Chunk, LEAST_CHUNK_BYTES, MOST_CHUNK_BYTES, Table, runs, sum};
use crate::reserved::{RESERVE, range_value};
use crate::tree::{Content, Marking, Node, Occupied, Tree};

/// Begins each snapshot: three letters and the version of the format.
const HEADER: [u8; 4] = *b"OLS\x01";
/// The version of a snapshot whose chunks are smaller than version 1 allows.
const SMALL_CHUNKS: u8 = 2;
const LEAST_CHUNK_OF_FIRST: u64 = 16 << 10;
/// Bytes before the first part: the header, and the size of a chunk.
const BEGIN_BYTES: usize = 12;
/// Most chunks in one part. A part is decoded as a whole.
const CHUNKS_IN_PART: usize = 4096;
/// Bytes of a checksum.
const SUM_BYTES: usize = 8;

/// How the snapshots of a directory refer to the contents of files. A process that opens such a
/// region [registers](outlive::register_raw_format) this first, so that it verifies the contents
/// before it copies them to another mirror. A supervisor does so.
pub const RAW_FORMAT: RawFormat = RawFormat::new(raw_chunks, sum).complete();

/// One part of a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub enum Part<'a> {
    /// A change of the directory so far.
    #[serde(borrow)]
    Change(Change<'a>),
    /// Neighbouring chunks of a file, at neighbouring places.
    Chunks {
        /// The file.
        file: FileId,
        /// The first one's number in the file.
        index: u64,
        /// The first one's place.
        place: u32,
        /// Their checksums, little-endian.
        #[serde(borrow, with = "serde_bytes")]
        sums: &'a [u8],
    },
}

/// A directory at the moment of a snapshot.
pub(crate) struct Snapshot {
    pub(crate) tree: Tree,
    pub(crate) table: Table,
}

/// A directory at one moment, without the contents of its files.
pub(crate) struct Outline {
    /// The parts that come before the chunks: names and sizes.
    names: Vec<u8>,
    pub(crate) files: Vec<Changes>,
    /// The parts that come after the chunks: times, which each change of contents changes.
    times: Vec<u8>,
    chunk_bytes: u64,
}

/// What was changed in a file since the snapshot before.
pub(crate) struct Changes {
    pub(crate) file: FileId,
    pub(crate) size: u64,
    /// The changed chunks, in order.
    pub(crate) chunks: Vec<Range<u64>>,
}

impl Changes {
    /// Those of the file's `old` chunks that it still has.
    pub(crate) fn unchanged(&self, old: &[Chunk], chunk_bytes: u64) -> Vec<Chunk> {
        let is_changed = |chunk: &Chunk| {
            let behind = self.chunks.partition_point(|range| range.end <= chunk.index);
            self.chunks
                .get(behind)
                .is_some_and(|range| range.start <= chunk.index)
        };
        let end = self.size.div_ceil(chunk_bytes);
        old.iter()
            .filter(|chunk| chunk.index < end && !is_changed(chunk))
            .copied()
            .collect()
    }
}

impl Outline {
    /// Describes a directory. `before` is the snapshot before, if all changes since then are known.
    pub(crate) fn of(tree: &Tree, before: Option<&Table>) -> Self {
        let mut outline = Self {
            names: HEADER.to_vec(),
            files: Vec::new(),
            times: Vec::new(),
            chunk_bytes: tree.chunk_bytes(),
        };
        if tree.chunk_bytes() < LEAST_CHUNK_OF_FIRST {
            outline.names[3] = SMALL_CHUNKS;
        }
        outline.names.extend(tree.chunk_bytes().to_le_bytes());
        let mut seen = HashSet::new();
        let mut folders = vec![FileId::ROOT];
        if let Ok(root) = tree.node(FileId::ROOT) {
            let (file, permissions) = (FileId::ROOT, root.permissions);
            encode(
                &mut outline.names,
                &Part::Change(Change::Permissions { file, permissions }),
            );
            let born = Touch::Born(root.born).name();
            encode(&mut outline.names, &Part::Change(Touch::record(file, &born)));
            outline.attributes(file, root);
        }
        while let Some(folder) = folders.pop() {
            let entries = tree.node(folder).and_then(Node::entries).into_iter().flatten();
            for (name, file) in entries {
                let (at, Ok(node)) = (Entry { folder, name }, tree.node(*file)) else {
                    continue;
                };
                if node.names.len() > 1 && !seen.insert(*file) {
                    let (file, time) = (*file, node.modified);
                    encode(&mut outline.names, &Part::Change(Change::Link { at, file, time }));
                    continue;
                }
                outline.add(at, *file, node, before);
                if node.is_folder() {
                    folders.push(*file);
                }
            }
        }
        outline
    }

    fn add(&mut self, at: Entry<'_>, file: FileId, node: &Node, before: Option<&Table>) {
        let time = node.modified;
        let create = Change::Create {
            at,
            file,
            kind: node.kind(),
            permissions: node.permissions,
            time: node.born,
        };
        encode(&mut self.names, &Part::Change(create));
        if let Content::File { size: size @ 1.., .. } = node.content {
            encode(&mut self.names, &Part::Change(Change::Size { file, size, time }));
            let chunks = match before {
                Some(before) if before.files.contains_key(&file) => {
                    node.changed_chunks.since(before.sequence).collect()
                }
                _ => std::iter::once(0..u64::MAX).collect(),
            };
            self.files.push(Changes { file, size, chunks });
        }
        for chunks in node.occupied().into_iter().flat_map(Occupied::reserved) {
            let value = range_value(&(chunks.start * self.chunk_bytes..chunks.end * self.chunk_bytes));
            let reserve = Change::Attribute {
                file,
                name: RESERVE,
                value: Some(&value),
            };
            encode(&mut self.names, &Part::Change(reserve));
        }
        self.attributes(file, node);
    }

    fn attributes(&mut self, file: FileId, node: &Node) {
        for (name, value) in &node.attributes {
            let value = Some(&**value);
            encode(
                &mut self.names,
                &Part::Change(Change::Attribute { file, name, value }),
            );
        }
        let times = Change::Times {
            file,
            accessed: node.accessed,
            modified: node.modified,
        };
        encode(&mut self.times, &Part::Change(times));
        let changed = Touch::Changed(node.changed).name();
        encode(&mut self.times, &Part::Change(Touch::record(file, &changed)));
    }

    /// Writes the snapshot, which refers to the chunks of `table`.
    pub(crate) fn write(&self, table: &Table, out: &mut impl Write) -> io::Result<()> {
        out.write_all(&self.names)?;
        let (mut sums, mut part) = (Vec::new(), Vec::new());
        for changes in &self.files {
            let chunks = table.files.get(&changes.file).map_or(&[][..], |chunks| &**chunks);
            for run in runs(chunks, CHUNKS_IN_PART) {
                sums.clear();
                sums.extend(run.iter().flat_map(|chunk| chunk.sum.to_le_bytes()));
                part.clear();
                let chunks = Part::Chunks {
                    file: changes.file,
                    index: run[0].index,
                    place: run[0].place,
                    sums: &sums,
                };
                encode(&mut part, &chunks);
                out.write_all(&part)?;
            }
        }
        out.write_all(&self.times)
    }
}

impl Snapshot {
    /// Reads the snapshot with this sequence.
    pub(crate) fn decode(bytes: &[u8], sequence: u64) -> Result<Self, BadRecord> {
        let chunk_bytes = chunk_bytes_in(bytes)?;
        let invalid = |rest: &[u8], reason| BadRecord::Invalid {
            at: bytes.len() - rest.len(),
            reason,
        };
        let mut rest = &bytes[BEGIN_BYTES..];
        let marking = Marking {
            chunk_bytes,
            after: sequence,
        };
        let mut tree = Tree::new(Permissions::default(), marking);
        let mut chunks: Vec<(FileId, Chunk)> = Vec::new();
        while !rest.is_empty() {
            let (part, after) = postcard::take_from_bytes::<Part<'_>>(rest)
                .map_err(|_| invalid(rest, "it cannot be decoded"))?;
            part.check().map_err(|reason| invalid(rest, reason))?;
            match part {
                Part::Change(change) => {
                    tree.apply(&change)
                        .map_err(|_| invalid(rest, "it does not fit the parts before it"))?;
                }
                Part::Chunks {
                    file,
                    index,
                    place,
                    sums,
                } => {
                    let sums = sums.as_chunks::<SUM_BYTES>().0.iter().zip(0..);
                    chunks.extend(sums.map(|(sum, number)| {
                        let chunk = Chunk {
                            index: index + u64::from(number),
                            place: place + number,
                            sum: u64::from_le_bytes(*sum),
                        };
                        (file, chunk)
                    }));
                }
            }
            rest = after;
        }
        Ok(Self {
            table: table(&mut tree, &chunks, sequence).map_err(|reason| invalid(rest, reason))?,
            tree,
        })
    }
}

impl Part<'_> {
    fn check(&self) -> Result<(), &'static str> {
        match *self {
            Self::Change(change) => change.check(),
            Self::Chunks {
                index, place, sums, ..
            } => {
                let last = (sums.len() / SUM_BYTES) as u64;
                let fits =
                    index.checked_add(last).is_some() && u64::from(place) + last <= u64::from(u32::MAX);
                fits.then_some(()).ok_or("a chunk is outside of every file")
            }
        }
    }
}

/// Checks how a snapshot begins, and returns the size of its chunks.
fn chunk_bytes_in(snapshot: &[u8]) -> Result<u64, BadRecord> {
    let begin = snapshot.get(..BEGIN_BYTES).ok_or(BadRecord::Foreign)?;
    if begin[..3] != HEADER[..3] {
        return Err(BadRecord::Foreign);
    }
    if ![HEADER[3], SMALL_CHUNKS].contains(&begin[3]) {
        return Err(BadRecord::Version { found: begin[3] });
    }
    let chunk_bytes = u64::from_le_bytes(begin[4..].try_into().map_err(|_| BadRecord::Foreign)?);
    if !chunk_bytes.is_power_of_two() || !(LEAST_CHUNK_BYTES..=MOST_CHUNK_BYTES).contains(&chunk_bytes) {
        let (at, reason) = (BEGIN_BYTES, "the size of a chunk is impossible");
        return Err(BadRecord::Invalid { at, reason });
    }
    Ok(chunk_bytes)
}

fn raw_chunks(payload: &[u8]) -> Option<Vec<RawChunk>> {
    let Snapshot { tree, table } = Snapshot::decode(payload, 0).ok()?;
    let len = tree.chunk_bytes();
    let chunks = table.files.values().flat_map(|chunks| chunks.iter());
    let raw = |chunk: &Chunk| RawChunk::new(u64::from(chunk.place) * len, len, chunk.sum);
    Some(chunks.map(raw).collect())
}

/// Sorts the chunks by files, and notes in the tree how many there are.
fn table(tree: &mut Tree, chunks: &[(FileId, Chunk)], sequence: u64) -> Result<Table, &'static str> {
    let mut table = Table {
        sequence,
        ..Table::default()
    };
    for of_file in chunks.chunk_by(|(a, _), (b, _)| a == b) {
        let file = of_file[0].0;
        let found: Arc<[Chunk]> = of_file.iter().map(|(_, chunk)| *chunk).collect();
        let Ok(Content::File { size, .. }) = tree.node(file).map(|node| &node.content) else {
            return Err("a chunk belongs to no file");
        };
        let end = size.div_ceil(tree.chunk_bytes());
        let is_sorted = found.is_sorted_by(|a, b| a.index < b.index);
        if !is_sorted || found.last().is_some_and(|last| last.index >= end) {
            return Err("a chunk is outside of its file");
        }
        let runs = found.chunk_by(|a, b| a.index + 1 == b.index);
        tree.found_data(
            file,
            runs.map(|run| run[0].index..run[0].index + run.len() as u64),
        );
        tree.saved(file, sequence, &found);
        if table.files.insert(file, found).is_some() {
            return Err("a file has its chunks twice");
        }
    }
    Ok(table)
}

fn encode(out: &mut Vec<u8>, part: &Part<'_>) {
    let begun = std::mem::take(out);
    // Writing to memory cannot fail, and every field has a fixed meaning.
    *out = postcard::to_extend(part, begun).expect("a part can be encoded");
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::change::{Kind, Time};

    const SEQUENCE: u64 = 7;

    /// A folder with a file of three chunks, the second of which is zero.
    fn saved() -> (Vec<u8>, Table) {
        let marking = Marking {
            chunk_bytes: 16 << 10,
            after: 0,
        };
        let mut tree = Tree::new(Permissions::default(), marking);
        for (folder, file, kind) in [
            (FileId::ROOT, FileId(2), Kind::Folder),
            (FileId(2), FileId(3), Kind::File),
        ] {
            let create = Change::Create {
                at: Entry { folder, name: b"x" },
                file,
                kind,
                permissions: Permissions::default(),
                time: Time::default(),
            };
            tree.apply(&create).expect("it is new");
        }
        let (file, size, time) = (FileId(3), 40_000, Time::default());
        tree.apply(&Change::Size { file, size, time }).expect("a file");
        let outline = Outline::of(&tree, None);
        assert_eq!(outline.files[0].chunks.first(), Some(&(0..u64::MAX)));
        let mut table = Table {
            sequence: SEQUENCE,
            ..Table::default()
        };
        let chunk = |index, place, sum| Chunk { index, place, sum };
        table
            .files
            .insert(file, [chunk(0, 5, 1), chunk(2, 6, u64::MAX)].into());
        let mut bytes = Vec::new();
        outline.write(&table, &mut bytes).expect("memory");
        (bytes, table)
    }

    #[test]
    fn a_snapshot_is_read_as_it_was_written() {
        let (bytes, table) = saved();
        let read = Snapshot::decode(&bytes, SEQUENCE).expect("it is whole");
        assert_eq!((read.table.sequence, &read.table.files), (SEQUENCE, &table.files));
        assert_eq!(read.tree.path(FileId(3)), b"x/x");
        assert_eq!(read.tree.footprint().chunks, 2);
        // Everything that changes from now on is known to have changed.
        let next = Outline::of(&read.tree, Some(&read.table));
        assert!(next.files[0].chunks.is_empty());
        assert!(matches!(
            Snapshot::decode(b"something else", 1),
            Err(BadRecord::Foreign)
        ));
    }

    #[test]
    fn pieces_of_any_size_give_the_same_parts() {
        let (bytes, _) = saved();
        let parse = |bytes: &[u8], piece_bytes| {
            let (mut parser, mut parts) = (SnapshotParser::default(), Vec::new());
            for piece in bytes.chunks(piece_bytes) {
                parser.feed(piece, |part| {
                    parts.push(format!("{part:?}"));
                    Ok::<_, BadRecord>(())
                })?;
            }
            parser.finish().map(|chunk_bytes| (chunk_bytes, parts))
        };
        let whole = parse(&bytes, bytes.len()).expect("it is whole");
        assert_eq!((whole.0, whole.1.len()), (16 << 10, 13));
        (1..bytes.len()).for_each(|size| assert_eq!(parse(&bytes, size).as_ref(), Ok(&whole)));
        assert!(parse(&bytes[..bytes.len() - 1], 7).is_err());
    }

    proptest! {
        #[test]
        fn no_bytes_do_harm(at in 0_usize..200, new: u8, length in 0_usize..200) {
            let (mut bytes, _) = saved();
            let at = at % bytes.len();
            bytes[at] = new;
            let _ = Snapshot::decode(&bytes, SEQUENCE);
            let _ = Snapshot::decode(&bytes[..length.min(bytes.len())], SEQUENCE);
        }
    }
}
