//! The initiator's access to the ranges of an offer.

use std::fs::File;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};

use rustix::fs::{Mode, OFlags, SealFlags, fcntl_get_seals, openat, readlinkat};
use rustix::process::geteuid;

use super::gate::Pass;
use super::offer::{Offer, pieces};
use crate::mapping::Mapping;
use crate::verbs::ExposedRange;
use crate::{RemoteKey, pages};

/// A read is passed on in steps of this size, which are then still in the processor's cache.
const STEP_BYTES: u64 = 256 << 10;
/// On AMD's processors, the kernel's copy takes three times as long if its target lies so many
/// bytes after its source within a page. Every large `Vec` does that for a snapshot.
const SLOW_DISTANCES: Range<usize> = 1..32;
const PAGE_BYTES: usize = 4096;

/// Reads from the medium's file.
pub(super) struct Reader {
    file: File,
    ranges: Vec<ExposedRange>,
}

impl Reader {
    pub(super) fn open(offer: Offer) -> io::Result<Self> {
        Ok(Self {
            file: Descriptors::of(&offer)?.open(offer.medium, OFlags::RDONLY)?,
            ranges: offer.ranges,
        })
    }

    /// Fills as much of `into` as it can, and returns how much that is. `arrived` gets these bytes.
    pub(super) fn read(
        &self,
        (key, offset): (RemoteKey, u64),
        into: &mut [u8],
        arrived: &mut dyn FnMut(&[u8]),
    ) -> usize {
        let (mut done, mut detour) = (0, Vec::new());
        let pieces = pieces(&self.ranges, key, offset, into.len() as u64);
        for (number, mut piece) in pieces.into_iter().flatten() {
            while !piece.is_empty() {
                let len = STEP_BYTES.min(piece.end - piece.start);
                let step = &mut into[done..][..in_memory(len)];
                if self
                    .fill(step, self.ranges[number].at + piece.start, &mut detour)
                    .is_err()
                {
                    return done;
                }
                arrived(step);
                done += step.len();
                piece.start += len;
            }
        }
        done
    }

    /// Reads the bytes at `at`, through `detour` where a direct copy would be slow.
    fn fill(&self, into: &mut [u8], at: u64, detour: &mut Vec<u8>) -> io::Result<()> {
        pages::populate(into);
        let distance = |memory: &[u8]| memory.as_ptr().addr().wrapping_sub(in_memory(at)) % PAGE_BYTES;
        if !SLOW_DISTANCES.contains(&distance(into)) {
            return self.file.read_exact_at(into, at);
        }
        detour.resize(into.len() + PAGE_BYTES, 0);
        let start = (PAGE_BYTES + PAGE_BYTES / 2 - distance(detour)) % PAGE_BYTES;
        let between = &mut detour[start..][..into.len()];
        self.file.read_exact_at(between, at)?;
        into.copy_from_slice(between);
        Ok(())
    }
}

/// Writes through mappings of the writable ranges. No other part of the medium is mapped, so a
/// stray pointer cannot reach another region.
pub(super) struct Writer {
    ranges: Vec<ExposedRange>,
    /// For each range, its mapping and where it begins there.
    mappings: Vec<(Mapping, usize)>,
    pass: Pass,
}

impl Writer {
    pub(super) fn open(mut offer: Offer) -> io::Result<Self> {
        let descriptors = Descriptors::of(&offer)?;
        let medium = descriptors.open(offer.medium, OFlags::RDWR)?;
        offer.ranges.retain(|range| range.rights.allows_write());
        // A store beyond the end of the file would kill this process.
        let len = medium.metadata()?.len();
        let is_inside = offer.ranges.iter().all(|range| range.at + range.len <= len);
        if !is_inside || !fcntl_get_seals(&medium)?.contains(SealFlags::SHRINK) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let map = |range: &ExposedRange| {
            let before = range.at % rustix::param::page_size() as u64;
            let mapping = Mapping::of_range(&medium, range.at - before, in_memory(before + range.len))?;
            Ok((mapping, in_memory(before)))
        };
        let gate = descriptors.open(offer.gate, OFlags::RDWR)?;
        Ok(Self {
            mappings: offer.ranges.iter().map(map).collect::<io::Result<_>>()?,
            pass: Pass::new(gate, offer.process == std::process::id())?,
            ranges: offer.ranges,
        })
    }

    /// Places the bytes, unless they lie outside of the ranges or the gate is closed. Returns
    /// whether it did.
    pub(super) fn write(&mut self, (key, offset): (RemoteKey, u64), len: u64, parts: &[IoSlice<'_>]) -> bool {
        let Some(pieces) = pieces(&self.ranges, key, offset, len) else {
            return false;
        };
        self.pass.through(|| {
            let (mut parts, mut part) = (parts.iter(), &[][..]);
            for (number, piece) in pieces {
                let (mapping, start) = &self.mappings[number];
                let (mut at, end) = (start + in_memory(piece.start), start + in_memory(piece.end));
                while at < end {
                    if part.is_empty() {
                        part = parts.next().expect("the parts have `len` bytes");
                    }
                    let (now, rest) = part.split_at(part.len().min(end - at));
                    mapping.store(at, now);
                    (at, part) = (at + now.len(), rest);
                }
            }
        })
    }
}

/// The folder in `/proc` with the target's descriptors. It keeps referring to that process, even if
/// the process id is reused.
struct Descriptors(File);

impl Descriptors {
    fn of(offer: &Offer) -> io::Result<Self> {
        let folder = File::open(format!("/proc/{}/fd", offer.process))?;
        // Also for root, which could be made to open what another user's process may only name.
        if folder.metadata()?.uid() != geteuid().as_raw() {
            return Err(io::Error::other("the unit runs as another user"));
        }
        let name = readlinkat(&folder, offer.gate.to_string(), Vec::new())?;
        let expected = format!("/memfd:{} (deleted)", Offer::gate_name(offer.nonce));
        if name.as_bytes() != expected.as_bytes() {
            return Err(io::Error::other("the unit runs on another host"));
        }
        Ok(Self(folder))
    }

    fn open(&self, descriptor: u32, access: OFlags) -> io::Result<File> {
        let opened = openat(
            &self.0,
            descriptor.to_string(),
            access | OFlags::CLOEXEC,
            Mode::empty(),
        );
        Ok(opened?.into())
    }
}

fn in_memory(len: u64) -> usize {
    usize::try_from(len).expect("64 bits")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_the_same_at_every_distance() {
        let file = File::from(rustix::fs::memfd_create("medium", rustix::fs::MemfdFlags::CLOEXEC).unwrap());
        let bytes = Vec::from_iter((0..=250).cycle().take(3 * PAGE_BYTES));
        file.write_all_at(&bytes, 0).unwrap();
        let reader = Reader {
            file,
            ranges: Vec::new(),
        };
        let (mut into, mut detour) = (vec![0; PAGE_BYTES + 5], Vec::new());
        for at in 0..PAGE_BYTES {
            reader.fill(&mut into, at as u64, &mut detour).unwrap();
            assert!(into == bytes[at..][..into.len()], "{at}");
        }
        assert!(!detour.is_empty());
    }
}
