//! Which chunk of a directory lies at which place of the raw part.
//!
//! A snapshot lists chunks by file, and stripes need them by place. The table grows with the
//! directory, so it is kept in a temporary file: 24 bytes for each place.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use outlive_directory::{Change, FileId, SnapshotParser, SnapshotPart};

use crate::format::Image;
use crate::format::layer::{Sums, blocks_in_stripe};
use crate::store::stripes;
use crate::{Error, Result, Store, index_of};

/// File, index and sum. No file has the number 0, so that marks a free place.
const ROW_BYTES: usize = 24;

pub(crate) struct Places {
    table: File,
    parser: SnapshotParser,
    /// One more than the highest place in use.
    end: usize,
    chunks: u64,
    /// Known after [`finish`](Self::finish).
    pub(crate) chunk_bytes: usize,
}

pub(crate) struct Chunk {
    /// Its position in the stripe.
    pub(crate) block: u16,
    pub(crate) file: FileId,
    /// Its position in the file.
    pub(crate) index: u64,
    pub(crate) sum: u64,
}

impl Places {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self {
            table: tempfile::tempfile().map_err(temporary)?,
            parser: SnapshotParser::default(),
            end: 0,
            chunks: 0,
            chunk_bytes: 0,
        })
    }

    /// Reads a stored snapshot, and lends the changes that make its names to `change`.
    pub(crate) fn of(
        store: &Store,
        image: &Image,
        mut change: impl FnMut(Change<'_>) -> Result<()>,
    ) -> Result<Self> {
        let mut places = Self::new()?;
        for piece in stripes::payload(store, image, 0) {
            places.feed(&piece?, &mut change)?;
        }
        places.finish()?;
        (places.stripes() == image.raw.len())
            .then_some(places)
            .ok_or_else(stripes::incomplete)
    }

    /// Takes the next bytes of the snapshot.
    pub(crate) fn feed(
        &mut self,
        piece: &[u8],
        mut change: impl FnMut(Change<'_>) -> Result<()>,
    ) -> Result<()> {
        self.parser.feed(piece, |part| match part {
            SnapshotPart::Change(made) => change(made),
            SnapshotPart::Chunks {
                file,
                index,
                place,
                sums,
            } => {
                let row =
                    |(sum, at): (&[u8; 8], u64)| [file.0.to_le_bytes(), (index + at).to_le_bytes(), *sum];
                let rows: Vec<_> = sums.as_chunks().0.iter().zip(0..).map(row).collect();
                self.end = self.end.max(place as usize + rows.len());
                self.chunks += rows.len() as u64;
                let offset = u64::from(place) * ROW_BYTES as u64;
                self.table
                    .write_all_at(rows.as_flattened().as_flattened(), offset)
                    .map_err(temporary)
            }
        })
    }

    pub(crate) fn finish(&mut self) -> Result<()> {
        self.chunk_bytes = index_of(self.parser.finish()?);
        let rows = self.stripes() * blocks_in_stripe(self.chunk_bytes);
        self.table.set_len((rows * ROW_BYTES) as u64).map_err(temporary)
    }

    pub(crate) fn stripes(&self) -> usize {
        self.end.div_ceil(blocks_in_stripe(self.chunk_bytes))
    }

    /// Bytes of all chunks.
    pub(crate) fn bytes(&self) -> u64 {
        self.chunks.saturating_mul(self.chunk_bytes as u64)
    }

    /// Bytes that a raw part needs for these places.
    pub(crate) fn end_bytes(&self) -> u64 {
        (self.end * self.chunk_bytes) as u64
    }

    /// Where a block of a stripe lies in the raw part.
    pub(crate) fn offset(&self, stripe: usize, block: u16) -> u64 {
        ((stripe * blocks_in_stripe(self.chunk_bytes) + usize::from(block)) * self.chunk_bytes) as u64
    }

    pub(crate) fn chunks(&self, stripe: usize) -> Result<Vec<Chunk>> {
        let mut rows = vec![[[0; 8]; 3]; blocks_in_stripe(self.chunk_bytes)];
        let bytes = rows.as_flattened_mut().as_flattened_mut();
        let offset = (stripe * bytes.len()) as u64;
        self.table.read_exact_at(bytes, offset).map_err(temporary)?;
        let chunks = rows.into_iter().zip(0..).filter_map(|(row, block)| {
            let [file, index, sum] = row.map(u64::from_le_bytes);
            (file != 0).then_some(Chunk {
                block,
                file: FileId(file),
                index,
                sum,
            })
        });
        Ok(chunks.collect())
    }

    pub(crate) fn sums(&self, stripe: usize) -> Result<Sums> {
        Ok(self
            .chunks(stripe)?
            .iter()
            .map(|chunk| (chunk.block, chunk.sum))
            .collect())
    }
}

/// The failure of a temporary file.
pub(crate) fn temporary(error: io::Error) -> Error {
    let advice = format!("{error}; name another folder for temporary files in TMPDIR");
    Error::file(&std::env::temp_dir())(io::Error::new(error.kind(), advice))
}
