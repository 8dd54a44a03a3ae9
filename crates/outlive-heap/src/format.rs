//! The payloads of a heap's sets; see "Heaps" in `docs/internals/media-format.md`.
//!
//! Public only for the command and the fuzzer.

pub(crate) use outlive_loops::words::WORD_BYTES;
use outlive_loops::words::each_changed_run;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes};

/// The first bytes of every set.
pub const MAGIC: [u8; 6] = *b"OLHEAP";
/// Bytes of a [`Header`].
pub const HEADER_BYTES: usize = 64;
/// Address, size and top are multiples of the largest page size of any supported kernel.
pub const GRAIN_BYTES: usize = 64 << 10;
/// The allocator has size classes up to here.
pub(crate) const MAX_HEAP_BYTES: usize = 1 << 44;
/// The unit of finding and folding. Sets do not depend on it.
pub(crate) const PAGE_BYTES: usize = 4096;
const VERSION: u8 = 1;
/// The version of changes that raise the size. Earlier releases then ask for an upgrade, where they
/// would otherwise report missing commits.
const VERSION_OF_GROWTH: u8 = 2;

type Usize = zerocopy::Usize<zerocopy::LittleEndian>;

/// What follows a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The heap's bytes up to its top.
    Snapshot = 1,
    /// Runs that turn the previous commit into this one.
    Changes = 2,
    /// Nothing. The next commit is a snapshot, which followers must not skip.
    Announcement = 3,
}

/// The properties that only a snapshot changes. From format level 3 on, a set of changes may also
/// raise the size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Shape {
    /// Where pointers expect the heap; 0 if no program with pointers has owned it.
    pub address: usize,
    /// Bytes of the heap.
    pub size: usize,
    /// The program's layout number.
    pub layout: u64,
}

impl Shape {
    /// Whether it differs from `previous` in nothing but a larger size, if at all.
    pub(crate) fn extends(&self, previous: &Self) -> bool {
        self.size >= previous.size && (self.address, self.layout) == (previous.address, previous.layout)
    }
}

/// Describes one commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Header {
    /// The heap's shape.
    pub shape: Shape,
    /// Commits are numbered without gaps.
    pub commit: u64,
    /// Bytes from here on were never allocated, and are zero.
    pub top: usize,
}

/// Why a payload cannot be used. Each message continues the words "set N".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages explain the variants")]
pub enum Fault {
    #[error("is not a heap's")]
    Foreign,
    #[error("was written by a newer release (format version {0}): upgrade this program")]
    Version(u8),
    #[error("was written on another kind of processor: open the heap there")]
    Machine,
    #[error("is malformed: restore a backup")]
    Malformed,
    #[error("follows a commit that the region lacks: restore a backup")]
    Gap,
}

#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Stored {
    magic: [u8; 6],
    version: u8,
    kind: u8,
    commit: U64,
    top: Usize,
    size: Usize,
    address: Usize,
    layout: U64,
    machine: [u8; 12],
    checksum: U32,
}

const _: () = assert!(size_of::<Stored>() == HEADER_BYTES, "heaps need 64-bit addresses");

impl Stored {
    fn sum(&self) -> U32 {
        crc32c::crc32c(&self.as_bytes()[..std::mem::offset_of!(Self, checksum)]).into()
    }
}

impl Header {
    /// The smallest heap, before its first commit.
    pub const EMPTY: Self = Self {
        shape: Shape {
            address: 0,
            size: GRAIN_BYTES,
            layout: 0,
        },
        commit: 0,
        top: GRAIN_BYTES,
    };

    /// The first bytes of a set of this kind.
    pub fn encode(&self, kind: Kind) -> [u8; HEADER_BYTES] {
        self.encode_as(kind, VERSION)
    }

    fn encode_as(&self, kind: Kind, version: u8) -> [u8; HEADER_BYTES] {
        let mut stored = Stored {
            magic: MAGIC,
            version,
            kind: kind as u8,
            commit: self.commit.into(),
            top: self.top.into(),
            size: self.shape.size.into(),
            address: self.shape.address.into(),
            layout: self.shape.layout.into(),
            machine: machine(),
            checksum: U32::ZERO,
        };
        stored.checksum = stored.sum();
        zerocopy::transmute!(stored)
    }

    /// Splits a payload into its kind, its header and the rest.
    pub fn decode(payload: &[u8]) -> Result<(Kind, Self, &[u8]), Fault> {
        if !payload.starts_with(&MAGIC) {
            return Err(Fault::Foreign);
        }
        let (stored, rest) = Stored::read_from_prefix(payload).map_err(|_| Fault::Malformed)?;
        let is_growth = (stored.version, stored.kind) == (VERSION_OF_GROWTH, Kind::Changes as u8);
        if stored.version != VERSION && !is_growth {
            return Err(Fault::Version(stored.version));
        }
        let (address, size, top) = (stored.address.get(), stored.size.get(), stored.top.get());
        let is_valid = stored.checksum == stored.sum()
            && (address | size | top).is_multiple_of(GRAIN_BYTES)
            && (GRAIN_BYTES..=size).contains(&top)
            && size <= MAX_HEAP_BYTES;
        let mut kinds = [Kind::Snapshot, Kind::Changes, Kind::Announcement].into_iter();
        let kind = kinds
            .find(|kind| is_valid && *kind as u8 == stored.kind)
            .ok_or(Fault::Malformed)?;
        if stored.machine != machine() {
            return Err(Fault::Machine);
        }
        let (layout, commit) = (stored.layout.get(), stored.commit.get());
        let shape = Shape {
            address,
            size,
            layout,
        };
        Ok((kind, Self { shape, commit, top }, rest))
    }

    /// The header of a snapshot of `length` bytes that begins with `head`.
    pub(crate) fn of_snapshot(head: &[u8], length: u64) -> Result<Self, Fault> {
        match Self::decode(head)? {
            (Kind::Snapshot, header, _) if length == (HEADER_BYTES + header.top) as u64 => Ok(header),
            _ => Err(Fault::Malformed),
        }
    }

    /// Whether changes with this header apply to the commit `previous`.
    pub(crate) fn follows(&self, previous: &Self) -> bool {
        self.commit == previous.commit.wrapping_add(1)
            && self.shape.extends(&previous.shape)
            && self.top >= previous.top
    }
}

fn machine() -> [u8; 12] {
    let mut name = std::env::consts::ARCH.bytes();
    std::array::from_fn(|_| name.next().unwrap_or(0))
}

/// Builds a set of the kind [`Kind::Changes`].
pub struct Changes {
    payload: Vec<u8>,
    /// Where the last run ended, in words.
    end: usize,
}

impl Changes {
    /// A set without runs.
    pub fn new(header: &Header) -> Self {
        let mut payload = Vec::with_capacity(PAGE_BYTES);
        payload.extend(header.encode(Kind::Changes));
        Self { payload, end: 0 }
    }

    /// Adds the words of `new` that differ from `old`, and returns whether there are any. Both
    /// begin at `offset`, which lies behind everything that was compared before.
    pub fn compare(&mut self, offset: usize, old: &[u8], new: &[u8]) -> bool {
        if old == new {
            return false;
        }
        each_changed_run(old.as_chunks().0, new.as_chunks().0, &mut |at, words| {
            self.push(offset / WORD_BYTES + at, words);
        });
        true
    }

    /// Adds whole words at `offset`, which lies behind everything before.
    pub(crate) fn add(&mut self, offset: usize, bytes: &[u8]) {
        self.push(offset / WORD_BYTES, bytes.as_chunks().0);
    }

    /// Adds the runs of `later`, which lie behind everything that was compared here.
    pub(crate) fn extend(&mut self, later: &Self) {
        let push = |offset, bytes: &[u8]| self.add(offset, bytes);
        each_run(&later.payload[HEADER_BYTES..], MAX_HEAP_BYTES, push).expect("`push` made these runs");
    }

    /// Records that the set's `header` has a larger size than the commit before it.
    pub(crate) fn mark_growth(&mut self, header: &Header) {
        self.payload[..HEADER_BYTES].copy_from_slice(&header.encode_as(Kind::Changes, VERSION_OF_GROWTH));
    }

    /// The set so far.
    pub fn payload(&self) -> &[u8] {
        &self.payload
    }

    fn push(&mut self, start: usize, words: &[[u8; WORD_BYTES]]) {
        postcard::to_io(&(start - self.end, words.len()), &mut self.payload).expect("a vector takes all");
        self.payload.extend_from_slice(words.as_flattened());
        self.end = start + words.len();
    }
}

/// Calls `visit` with the offset and the bytes of each run. No run reaches beyond `top`.
pub fn each_run(mut runs: &[u8], top: usize, mut visit: impl FnMut(usize, &[u8])) -> Result<(), Fault> {
    let mut end = 0_usize;
    while !runs.is_empty() {
        let ((distance, words), rest) =
            postcard::take_from_bytes::<(usize, usize)>(runs).map_err(|_| Fault::Malformed)?;
        let start = end.saturating_add(distance.saturating_mul(WORD_BYTES));
        end = start.saturating_add(words.saturating_mul(WORD_BYTES));
        let split = rest.split_at_checked(end - start).filter(|_| end <= top);
        let (bytes, rest) = split.ok_or(Fault::Malformed)?;
        visit(start, bytes);
        runs = rest;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: Header = Header {
        shape: Shape {
            address: 3 << 16,
            size: 2 << 16,
            layout: 9,
        },
        commit: 7,
        top: 1 << 16,
    };

    #[test]
    fn the_bytes_are_as_documented() {
        let mut changes = Changes::new(&HEADER);
        changes.compare(4096, b"unmoved.old wordunmoved.", b"unmoved.new wordunmoved.");
        let numbers = [7_u64, 1 << 16, 2 << 16, 3 << 16, 9].map(u64::to_le_bytes);
        assert_eq!(&changes.payload()[..8], b"OLHEAP\x01\x02");
        assert_eq!(&changes.payload()[8..48], numbers.as_flattened());
        let runs = &b"\x81\x04\x01new word"[..];
        assert_eq!(
            Header::decode(changes.payload()),
            Ok((Kind::Changes, HEADER, runs))
        );
        assert_eq!(
            each_run(runs, 4104, |_, _| panic!("beyond the top")),
            Err(Fault::Malformed)
        );
    }

    #[test]
    fn every_flipped_bit_of_a_header_is_found() {
        for bit in 0..8 * HEADER_BYTES {
            let mut bytes = HEADER.encode(Kind::Snapshot);
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(Header::decode(&bytes).is_err(), "bit {bit}");
        }
    }
}
