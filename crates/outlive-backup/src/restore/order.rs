//! The order in which a folder gets the stripes of a snapshot.
//!
//! A chunk that has changed lies at another place, and leaves a hole among its neighbours. Stripes
//! of such chunks come first. Each other stripe then completes a long piece of a file, which the
//! disk can write at once, and in one request.

use std::collections::HashMap;

use outlive_directory::FileId;

use crate::Result;
use crate::places::{Chunk, Places};

/// Shorter pieces and files are left to the kernel, which gathers them.
const LONG_BYTES: u64 = 1 << 20;

pub(super) struct Order {
    /// The number of each stripe, and the pieces that it completes.
    pub(super) stripes: Vec<(usize, Vec<Piece>)>,
    /// The bytes of each long file's chunks.
    pub(super) files: HashMap<FileId, u64>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) file: FileId,
    pub(super) offset: u64,
    pub(super) bytes: u64,
}

impl Order {
    pub(super) fn of(places: &Places) -> Result<Self> {
        let (mut stripes, mut files, chunk_bytes) = (Vec::new(), HashMap::new(), places.chunk_bytes as u64);
        for number in 0..places.stripes() {
            let chunks = places.chunks(number)?;
            for run in chunks.chunk_by(|a, b| a.file == b.file) {
                *files.entry(run[0].file).or_default() += run.len() as u64 * chunk_bytes;
            }
            stripes.push((number, pieces(chunks, chunk_bytes)));
        }
        stripes.sort_by_key(|(_, pieces)| !pieces.is_empty());
        files.retain(|_, bytes| *bytes >= LONG_BYTES);
        Ok(Self { stripes, files })
    }
}

/// The long pieces whose chunks lie as far apart in their file as in the stripe.
fn pieces(mut chunks: Vec<Chunk>, chunk_bytes: u64) -> Vec<Piece> {
    let shift = |chunk: &Chunk| (chunk.file.0, chunk.index.wrapping_sub(chunk.block.into()));
    chunks.sort_by_key(shift);
    let groups = chunks.chunk_by(|a, b| shift(a) == shift(b));
    let long = groups.filter(|group| group.len() as u64 * chunk_bytes >= LONG_BYTES);
    let piece = |group: &[Chunk]| Piece {
        file: group[0].file,
        offset: group[0].index.saturating_mul(chunk_bytes),
        bytes: u64::from(group[group.len() - 1].block - group[0].block + 1) * chunk_bytes,
    };
    long.map(piece).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_spans_the_places_that_other_chunks_have_taken() {
        let file = FileId(2);
        let with_strays = |every: u16| {
            let chunk = |block: u16| Chunk {
                block,
                file,
                index: 1024 + u64::from(block) * if block.is_multiple_of(every) { 99 } else { 1 },
                sum: 0,
            };
            pieces((0..1024).map(chunk).collect(), 4096)
        };
        assert_eq!(
            with_strays(5),
            [Piece {
                file,
                offset: 4 << 20,
                bytes: 4 << 20
            }]
        );
        assert_eq!(with_strays(1), []);
    }
}
