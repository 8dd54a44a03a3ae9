//! Copies a program's directory from its region straight to a new one, while the program runs.

use std::fs::File;
use std::io::{self, Seek, Write};

use outlive::writing::Saving;
use outlive::{Backup, Primary, RegionSpec, Session};
use outlive_directory::has_changes;
use outlive_layout::Cursor;

use super::regions::append;
use super::staging::Staging;
use crate::format::layer::{STRIPE_BYTES, digest};
use crate::format::{Id, Mark, Shape, frame};
use crate::places::{Places, temporary};
use crate::source::{Begin, Chunks, Follow, Followed, Kept};
use crate::{Error, Result};

/// How often the copy may begin again, and how often each attempt may turn to a newer snapshot.
const ATTEMPTS: (usize, usize) = (4, 16);

/// What [`copy_directory`] has stored.
#[derive(Clone, Copy, Debug, Default)]
pub struct Copied {
    /// The snapshot and the updates after it.
    pub sets: u64,
    /// Their bytes, and those of the files.
    pub bytes: u64,
    /// The last set's sequence in the original.
    pub sequence: u64,
}

/// Creates the region `name` with the present state of a directory. `adjust` sets its mirrors.
///
/// # Errors
/// [`Error::Exists`], [`Error::Empty`], [`Error::Outpaced`], [`Error::SourceDamaged`],
/// [`Error::Region`]; [`Error::Interrupted`] once `must_stop` says so. There is no such region
/// then.
pub fn copy_directory(
    source: &mut Backup,
    (there, name): (&Session, &str),
    adjust: impl Fn(RegionSpec) -> RegionSpec,
    must_stop: &dyn Fn() -> bool,
) -> Result<Copied> {
    for _ in 0..ATTEMPTS.0 {
        let mut copy = Attempt {
            source,
            must_stop,
            digests: Vec::new(),
            copied: Copied::default(),
        };
        let (_, _, shape) = copy.look()?;
        let mut staging = Staging::new(
            there,
            vec![name.to_owned()],
            Some(outlive::layers::Content::Directory),
        )?;
        let primary = staging.create(0, &adjust(shape.spec()), (0, 0))?;
        if let Some((cursor, base)) = copy.snapshot(&primary, shape)?
            && copy.journal(&primary, cursor, base)?
        {
            return staging.publish(vec![primary]).map(|()| copy.copied);
        }
    }
    Err(Error::Outpaced(source.region().name))
}

struct Attempt<'a> {
    source: &'a mut Backup,
    must_stop: &'a dyn Fn() -> bool,
    /// What each stripe of the copy has.
    digests: Vec<u64>,
    copied: Copied,
}

impl Attempt<'_> {
    /// The newest snapshot, the cursor behind it, and the region's shape.
    fn look(&mut self) -> Result<(Kept, Cursor, Shape)> {
        let (cursor, _, mut look) = self.source.read_directly(Begin { is_early: false })?;
        let region = self.source.region();
        Ok((
            look.kept.pop().ok_or(Error::Empty(region.name))?,
            cursor,
            look.shape(region.size),
        ))
    }

    /// Saves the newest snapshot. `None` if the region has grown, or saves too often.
    fn snapshot(&mut self, primary: &Primary, shape: Shape) -> Result<Option<(Cursor, Mark)>> {
        let mut saving = primary.begin_save()?;
        for _ in 0..ATTEMPTS.1 {
            let (newest, cursor, now) = self.look()?;
            let Some((places, mut payload)) = self.payload(&newest)? else {
                continue;
            };
            if now != shape || places.end_bytes() > shape.raw_bytes {
                break;
            }
            let is_whole = self.chunks(&places, &mut saving)?;
            if self.look()?.0.mark() != newest.mark() {
                continue;
            }
            if !is_whole {
                return Err(Error::SourceDamaged(self.source.region().name));
            }
            let written = payload
                .rewind()
                .and_then(|()| io::copy(&mut payload, &mut saving));
            let bytes = written.map_err(|error| error.downcast().map_or_else(temporary, Error::Region))?;
            saving.commit()?.wait()?;
            (self.copied.sets, self.copied.bytes) = (1, bytes + places.bytes());
            return Ok(Some((cursor, newest.mark())));
        }
        Ok(None)
    }

    /// Keeps a payload in a file until its chunks are copied. `None` if it was overwritten.
    fn payload(&mut self, kept: &Kept) -> Result<Option<(Places, File)>> {
        let (mut places, mut file) = (Places::new()?, tempfile::tempfile().map_err(temporary)?);
        for stripe in 0..kept.stripes() {
            let Some(piece) = kept.read(self.source, stripe * STRIPE_BYTES, STRIPE_BYTES)? else {
                return Ok(None);
            };
            places.feed(&piece, |_| Ok(()))?;
            file.write_all(&piece).map_err(temporary)?;
        }
        places.finish().map(|()| Some((places, file)))
    }

    /// Copies the stripes that differ. Returns whether the region still had all their chunks.
    fn chunks(&mut self, places: &Places, saving: &mut Saving) -> Result<bool> {
        let mut chunks = Chunks::open(self.source)?;
        self.digests.resize(places.stripes(), 0);
        for stripe in 0..places.stripes() {
            self.check_stop()?;
            let wanted = places.sums(stripe)?;
            if self.digests[stripe] != digest(&wanted) {
                let (found, bytes) = chunks.read(places, stripe, &wanted)?;
                let mut rest = &bytes[..];
                for run in found.chunk_by(|a, b| a.0 + 1 == b.0) {
                    let (now, later) = rest.split_at(run.len() * places.chunk_bytes);
                    saving.write_raw(places.offset(stripe, run[0].0), now.to_vec())?;
                    rest = later;
                }
                self.digests[stripe] = digest(&found);
            }
        }
        Ok(chunks.is_whole)
    }

    /// Appends the whole journal. Returns false if it is no longer that of the newest snapshot, or
    /// has grown.
    fn journal(&mut self, primary: &Primary, mut cursor: Cursor, base: Mark) -> Result<bool> {
        let (mut last, mut commit) = (base, None);
        loop {
            self.check_stop()?;
            let batch = match self.source.read_directly(Follow {
                read: outlive::layers::Lineage::unknown(),
                not_before_ms: 0,
                cursor: &cursor,
                last,
                is_same_unit: false,
            })? {
                (Followed::Sets(batch), look) if look.newest() == base => batch,
                _ => return Ok(false),
            };
            let sets = frame::sets(Id::NONE, &batch.segment)?;
            for set in sets.iter().filter(|set| set.update.is_none_or(has_changes)) {
                match append(primary, set, &mut commit) {
                    Err(Error::Region(outlive::Error::JournalFull { .. })) => return Ok(false),
                    appended => appended?,
                }
                self.copied.sets += 1;
                self.copied.bytes += set.update.map_or(0, |update| update.len() as u64);
            }
            (cursor, last, self.copied.sequence) = (batch.cursor, batch.last, batch.last.sequence);
            if batch.is_at_end {
                commit.map(|commit| commit.wait()).transpose()?;
                return Ok(true);
            }
        }
    }

    fn check_stop(&self) -> Result<()> {
        if (self.must_stop)() {
            Err(Error::Interrupted)
        } else {
            Ok(())
        }
    }
}
