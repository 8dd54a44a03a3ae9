//! Surveys the chunks of the raw part to which the newest snapshot refers.

use super::{Piece, PieceKind, STRIPE_BYTES, Surveyor, index, read};
use crate::{Geometry, Seal, Source};

/// How snapshots refer to the raw part, which has no checksums of its own.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RawFormat {
    /// The chunks to which a snapshot's payload refers. `None` for a payload of another format.
    pub chunks: fn(&[u8]) -> Option<Vec<RawChunk>>,
    /// The checksum of a chunk's bytes.
    pub sum: fn(&[u8]) -> u64,
    /// See [`complete`](Self::complete).
    pub is_complete: bool,
}

impl RawFormat {
    /// A format with these two functions.
    pub const fn new(chunks: fn(&[u8]) -> Option<Vec<RawChunk>>, sum: fn(&[u8]) -> u64) -> Self {
        Self {
            chunks,
            sum,
            is_complete: false,
        }
    }

    /// Declares that the chunks are all that a snapshot needs of the raw part. A mirror that
    /// returns then gets only the chunks that it lacks. Otherwise the whole raw part is compared if
    /// the mirror has missed a save.
    #[must_use]
    pub const fn complete(self) -> Self {
        Self {
            is_complete: true,
            ..self
        }
    }
}

/// Bytes of the raw part that one checksum covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct RawChunk {
    /// Offset from the start of the raw part.
    pub offset: u64,
    /// Length in bytes.
    pub len: u64,
    /// Its [checksum](RawFormat::sum).
    pub sum: u64,
}

impl RawChunk {
    /// `len` bytes at `offset`, with the checksum `sum`.
    pub const fn new(offset: u64, len: u64, sum: u64) -> Self {
        Self { offset, len, sum }
    }
}

/// What the newest snapshot refers to.
struct Referred {
    sequence: u64,
    sum: fn(&[u8]) -> u64,
    /// In order, with offsets in the region's data.
    chunks: Vec<RawChunk>,
}

impl<S: Source> Surveyor<'_, S> {
    /// `skips_equal`: chunks that are equal on all mirrors are not read.
    pub(super) fn raw_part(&mut self, geometry: &Geometry, formats: &[RawFormat], skips_equal: bool) {
        let Some(referred) = self.referred(geometry, formats) else {
            return;
        };
        let mut failing = Vec::new();
        for run in runs(&referred.chunks) {
            let (offset, len) = (run[0].offset, run.iter().map(|chunk| chunk.len).sum());
            if skips_equal && self.is_equal(offset, len) {
                continue;
            }
            for place in self.in_sync() {
                let bytes = self.read(place, offset, len);
                let fails = |chunk: &&RawChunk| {
                    let within = |bytes: &Vec<u8>| {
                        (referred.sum)(&bytes[index(chunk.offset - offset)..][..index(chunk.len)])
                    };
                    bytes.as_ref().map(within) != Some(chunk.sum)
                };
                failing.extend(run.iter().filter(fails).map(|chunk| (place, *chunk)));
            }
        }
        self.found.raw_bytes = Some(referred.chunks.iter().map(|chunk| chunk.len).sum());
        if !failing.is_empty() {
            self.judge_chunks(geometry, formats, failing, referred.sum);
        }
    }

    /// Rereads chunks that did not verify on a mirror, and searches the other mirrors for their
    /// bytes.
    fn judge_chunks(
        &mut self,
        geometry: &Geometry,
        formats: &[RawFormat],
        failing: Vec<(usize, RawChunk)>,
        sum: fn(&[u8]) -> u64,
    ) {
        let mut damaged = Vec::new();
        for (place, chunk) in failing {
            let others = self.all();
            let mut whole = |place| {
                let bytes = self.read(place, chunk.offset, chunk.len);
                bytes.filter(|bytes| sum(bytes) == chunk.sum)
            };
            if whole(place).is_none() {
                let mut others = others.into_iter().filter(|other| *other != place);
                damaged.push((place, chunk, others.find_map(whole)));
            }
        }
        // A writer may overwrite what the newest snapshot no longer refers to.
        let Some(now) = self.referred(geometry, formats) else {
            return;
        };
        for (place, chunk, bytes) in damaged {
            let piece = Piece {
                kind: PieceKind::Chunk,
                offset: chunk.offset,
                sequence: now.sequence,
            };
            match bytes {
                _ if now.chunks.binary_search(&chunk).is_err() || self.has_failed(place) => {}
                Some(bytes) => self.patch(place, piece, &bytes),
                None => self.lose(piece),
            }
        }
        self.found.lost.sort_by_key(|piece| piece.offset);
        self.found.lost.dedup();
    }

    fn is_equal(&mut self, offset: u64, len: u64) -> bool {
        let sums = self.all().into_iter().map(|place| self.sum(place, offset, len));
        let sums: Vec<_> = sums.collect();
        sums.iter().all(|sum| sum.is_some() && *sum == sums[0])
    }

    /// `None` without a raw part, and without a newest snapshot that verifies and is of one of the
    /// formats.
    fn referred(&mut self, geometry: &Geometry, formats: &[RawFormat]) -> Option<Referred> {
        let start = geometry.raw_part().filter(|_| !formats.is_empty())?;
        let (sequence, payload) = self.newest_payload(geometry)?;
        let mut formats = formats.iter();
        let (sum, chunks) = formats.find_map(|format| Some((format.sum, (format.chunks)(&payload)?)))?;
        // The region may have grown since the sources were connected.
        let reach = self.data_len.saturating_sub(start);
        let inside = |chunk: &RawChunk| {
            chunk
                .offset
                .checked_add(chunk.len)
                .is_some_and(|end| end <= reach)
        };
        let in_region = |chunk: RawChunk| RawChunk {
            offset: start + chunk.offset,
            ..chunk
        };
        let mut chunks: Vec<_> = chunks.into_iter().filter(inside).map(in_region).collect();
        chunks.sort_unstable();
        Some(Referred {
            sequence,
            sum,
            chunks,
        })
    }

    fn newest_payload(&mut self, geometry: &Geometry) -> Option<(u64, Vec<u8>)> {
        let map = self.map.clone();
        self.heads().into_iter().find_map(|(place, head)| {
            let seal = head.newest_snapshot()?;
            let offset = geometry.slot_offset(seal.slot);
            let payload = self.ask(place, |source, patches| {
                read(&mut map.over(&mut patches.over(source)), offset, seal.length)
            })?;
            let sum = Seal::payload_checksum(self.region, seal.generation, seal.sequence).with(&payload);
            (sum.value() == seal.payload_crc).then_some((seal.sequence, payload))
        })
    }
}

/// Splits chunks into runs that one read fetches.
fn runs(chunks: &[RawChunk]) -> impl Iterator<Item = &[RawChunk]> {
    chunks.chunk_by(|one, next| {
        one.offset + one.len == next.offset && one.offset / STRIPE_BYTES == next.offset / STRIPE_BYTES
    })
}
