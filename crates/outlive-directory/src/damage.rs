//! Chunks that no mirror has whole. The owner's directory still has their bytes.

use std::borrow::Cow;

use outlive::Error;
use outlive::writing::RawRegion;

use crate::change::FileId;
use crate::chunks::{Chunk, Table, sum};

/// Damaged chunks of a snapshot, by file and number in the file.
#[derive(Debug, Default)]
pub(crate) struct Damage(Vec<(FileId, u64)>);

impl Damage {
    /// Counts every chunk of a snapshot as damaged, without reading it.
    pub(crate) fn all_of(table: &Table) -> Self {
        let files = table.files.iter();
        let chunks = files.flat_map(|(file, chunks)| chunks.iter().map(|chunk| (*file, chunk.index)));
        Self(chunks.collect())
    }

    /// Reads the chunks of a snapshot until `most` of them were found damaged.
    pub(crate) fn find(
        table: &Table,
        region: &mut RawRegion,
        chunk_bytes: u64,
        most: usize,
    ) -> Result<Self, Error> {
        let mut found = Vec::new();
        let mut bytes = vec![0; usize::try_from(chunk_bytes).unwrap_or(usize::MAX)];
        for (file, chunks) in &table.files {
            for chunk in chunks.iter() {
                let place = u64::from(chunk.place) * chunk_bytes;
                match region.read_verified(place, &mut bytes, |bytes| sum(bytes) == chunk.sum) {
                    Ok(true) => {}
                    Ok(false) | Err(Error::Unreadable { .. }) => found.push((*file, chunk.index)),
                    Err(error) => return Err(error),
                }
                if found.len() >= most {
                    return Ok(Self(found));
                }
            }
        }
        Ok(Self(found))
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// What the next snapshot can share with this one. A file with a damaged chunk is left out of
    /// the first table, so that it is read again, and the chunk is left out of the second one, so
    /// that it is written again.
    pub(crate) fn spare<'a>(&self, table: &'a Table) -> (Cow<'a, Table>, Cow<'a, Table>) {
        let (mut whole_files, mut whole_chunks) = (Cow::Borrowed(table), Cow::Borrowed(table));
        for of_file in self.0.chunk_by(|(a, _), (b, _)| a == b) {
            let file = of_file[0].0;
            let is_whole = |chunk: &&Chunk| {
                of_file
                    .binary_search_by_key(&chunk.index, |(_, index)| *index)
                    .is_err()
            };
            if let Some(chunks) = whole_files.to_mut().files.remove(&file) {
                whole_chunks
                    .to_mut()
                    .files
                    .insert(file, chunks.iter().filter(is_whole).copied().collect());
            }
        }
        (whole_files, whole_chunks)
    }
}
