//! Restores one moment of a backup. The result gets its name only when it is whole.

mod copy;
mod directory;
mod folder;
mod in_place;
mod order;
mod regions;
mod sizing;
mod staging;

pub use self::copy::{Copied, copy_directory};
pub(crate) use self::sizing::Sizing;
pub(crate) use self::staging::Staging;

use std::ops::ControlFlow;

use bytes::Bytes;
use outlive_directory::FileId;

use crate::contents::now_kept_from_ms;
use crate::format::{Content, Entry, Image, Part, Set, Span};
use crate::places::{Chunk, Places};
use crate::source::journal_bytes;
use crate::store::{index, stripes};
use crate::{Catalog, Contents, Error, Progress, Result, Store};

/// How often the newest moment may expire while it is restored.
const MOST_EXPIRIES: usize = 4;

/// One moment of a backup.
pub struct Restore {
    store: Store,
    name: String,
    content: Content,
    /// Each with the segments of its journal. The named region comes first.
    parts: Vec<(Part, Vec<Entry>)>,
    at_ms: u64,
    /// Sets with a later time are left out.
    limit_ms: u64,
    /// The highest sequence in the backup's newest state.
    last_sequence: u64,
}

/// What was restored. Times are in milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct Restored {
    /// The moment.
    pub at_ms: u64,
    /// The time of the last commit before it; 0 if there was none.
    pub commit_ms: u64,
    /// The named region and those of its ranks.
    pub regions: usize,
    /// Files belong to this process's user, since only root can give them to their owners.
    pub has_changed_owners: bool,
}

/// Chunks that follow each other in one file and in the raw part.
struct ChunkRun {
    file: FileId,
    file_offset: u64,
    raw_offset: u64,
    bytes: Bytes,
}

impl Restore {
    /// Finds a moment, or else the newest one.
    ///
    /// # Errors
    /// [`Error::NoSuchTime`], [`Error::Damaged`]; errors of the store.
    pub fn at(catalog: &Catalog, at_ms: Option<u64>) -> Result<Self> {
        let (limit_ms, at_ms) = (at_ms.unwrap_or(u64::MAX), at_ms.unwrap_or(catalog.until_ms()));
        let Span { content, parts, .. } = catalog.span_at(at_ms)?;
        if parts
            .first()
            .is_none_or(|first| content == Content::Directory && first.snapshots.len() != 1)
        {
            return Err(stripes::incomplete());
        }
        let store = catalog.store.clone();
        let parts = parts
            .into_iter()
            .map(|part| index::segments(&store, &part).map(|segments| (part, segments)));
        Ok(Self {
            parts: parts.collect::<Result<_>>()?,
            store,
            name: catalog.name().to_owned(),
            content,
            at_ms,
            limit_ms,
            last_sequence: catalog
                .current
                .parts
                .iter()
                .fold(0, |last, part| last.max(part.reach.sequence)),
        })
    }

    /// The most bytes that the progress comes to.
    pub fn bytes(&self) -> u64 {
        let snapshots = self
            .parts
            .iter()
            .flat_map(|(part, _)| &part.snapshots)
            .map(|it| it.bytes);
        let segments = self
            .parts
            .iter()
            .flat_map(|(_, segments)| segments)
            .map(|it| it.bytes);
        snapshots.chain(segments).fold(0, u64::saturating_add)
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The names of the originals, the named region first.
    pub(crate) fn names(&self) -> Vec<String> {
        self.parts
            .iter()
            .map(|(part, _)| format!("{}{}", self.name, part.suffix))
            .collect()
    }

    /// The moment, unless it is the newest by default.
    pub(crate) fn chosen_ms(&self) -> Option<u64> {
        (self.limit_ms != u64::MAX).then_some(self.at_ms)
    }

    fn restored(&self, commit_ms: u64) -> Restored {
        Restored {
            at_ms: self.at_ms,
            commit_ms,
            regions: self.parts.len(),
            has_changed_owners: false,
        }
    }

    /// Lends a part's sets up to the moment to `apply`. Returns the time of the last commit.
    fn replay(
        &self,
        (part, segments): &(Part, Vec<Entry>),
        progress: Progress<'_>,
        mut apply: impl FnMut(&Set<'_>) -> Result<()>,
    ) -> Result<u64> {
        let (base, mut commit_ms) = (part.base(), part.base().time_ms());
        self.store.sets(segments, |set| {
            progress(journal_bytes(&set));
            if set.sequence <= base.sequence {
                return Ok(ControlFlow::Continue(()));
            }
            if set.sequence > part.reach.sequence || set.sequence > part.needed && set.time_ms > self.limit_ms
            {
                return Ok(ControlFlow::Break(()));
            }
            commit_ms = set.time_ms;
            apply(&set).map(ControlFlow::Continue)
        })?;
        Ok(commit_ms)
    }

    /// A directory's verified chunks, for each of the stripes with these numbers.
    fn chunks(
        &self,
        (image, places): (&Image, &Places),
        numbers: impl Iterator<Item = usize> + Clone,
        progress: Progress<'_>,
    ) -> impl Iterator<Item = Result<Vec<ChunkRun>>> {
        progress(image.payload_bytes);
        let follows = |a: &Chunk, b: &Chunk| (a.block + 1, a.file, a.index + 1) == (b.block, b.file, b.index);
        let wanted = numbers.clone().map(|number| &image.raw[number]);
        let loaded = stripes::load_all(&self.store, wanted, places.chunk_bytes);
        loaded.zip(numbers).map(move |(loaded, number)| {
            let (loaded, chunks) = (loaded?, places.chunks(number)?);
            stripes::check_chunks(&places.sums(number)?, &loaded.sums)?;
            progress((chunks.len() * places.chunk_bytes) as u64);
            let run = |run: &[Chunk]| {
                let start = usize::from(run[0].block) * places.chunk_bytes;
                ChunkRun {
                    file: run[0].file,
                    file_offset: run[0].index.saturating_mul(places.chunk_bytes as u64),
                    raw_offset: places.offset(number, run[0].block),
                    bytes: loaded.bytes.slice(start..start + run.len() * places.chunk_bytes),
                }
            };
            Ok(chunks.chunk_by(follows).map(run).collect())
        })
    }

    /// A writer with a short retention may replace the newest moment, and delete it, while
    /// `restore` is at work. Unless the user has chosen that moment, this goes on with the one that
    /// is newest by then.
    fn outlasting_expiry(&self, restore: impl Fn(&Self) -> Result<Restored>) -> Result<Restored> {
        let mut restored = restore(self);
        for _ in 0..MOST_EXPIRIES {
            if self.chosen_ms().is_some() || !matches!(restored, Err(Error::NoSuchTime { .. })) {
                break;
            }
            let catalog = Contents::read(&self.store)?.region(&self.name)?;
            restored = restore(&Self::at(&catalog, None)?);
        }
        restored
    }

    /// Tells damage from the removal of a span that has expired during the restore.
    fn explain(&self, error: Error) -> Error {
        let Error::Damaged(what) = error else { return error };
        match now_kept_from_ms(&self.store, &self.name) {
            Ok(Some(from_ms)) if from_ms > self.at_ms => Error::NoSuchTime {
                before_ms: None,
                after_ms: Some(from_ms),
            },
            _ => Error::Damaged(format!(
                "{what}; `outlive backup verify` lists the times that are whole"
            )),
        }
    }
}
