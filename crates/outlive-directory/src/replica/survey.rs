//! Finds out, before anything is changed, whether the region can supply all that the directory
//! lacks. If its medium is damaged, the directory may be the only good copy, and stays as it is.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io;
use std::path::PathBuf;

use outlive::Error;
use outlive::writing::RawRegion;
use rustix::fs::{FileType, Mode, OFlags, fstat, openat};

use super::Replica;
use super::create::look_up;
use super::descent::{Descent, names_of};
use super::discard::Expendable;
use super::fetch::{FETCH_BYTES, Local, Unchanged, read_chunk};
use super::stamps::stamp;
use crate::change::{Entry, FileId};
use crate::chunks::{Chunk, Table, sum};
use crate::error::RunError;
use crate::outcome::Outcome;
use crate::tree::Stamp;

/// The chunks that files were found to have, so that the restore need not read them again.
#[derive(Default)]
pub(crate) struct Surveyed(HashMap<Stamp, Vec<Chunk>>);

impl Surveyed {
    /// Adds what is known of the files that nobody has changed since.
    pub(super) fn add_to(self, unchanged: &mut Unchanged, expendable: &Expendable) {
        let files = self.0.into_iter().filter(|(stamp, _)| expendable.has(*stamp));
        unchanged
            .0
            .extend(files.map(|(stamp, chunks)| (stamp.inode, chunks)));
    }
}

struct Survey<'a> {
    replica: &'a Replica,
    outcome: &'a Outcome<'a>,
    unchanged: Unchanged,
    found: Surveyed,
    /// Files with several names that were compared, each with an inode.
    linked: HashSet<(FileId, u64)>,
    lacking: Vec<Chunk>,
}

impl Replica {
    /// Compares the directory with `outcome`, and verifies in the region what it lacks. `had` is
    /// what the last restore has left.
    ///
    /// # Errors
    /// [`RunError::Outdated`].
    pub(crate) fn survey(
        &self,
        outcome: &Outcome<'_>,
        region: &mut RawRegion,
        had: &Table,
    ) -> Result<Surveyed, RunError> {
        let mut survey = Survey {
            replica: self,
            outcome,
            unchanged: self.unchanged(had),
            found: Surveyed::default(),
            linked: HashSet::new(),
            lacking: Vec::new(),
        };
        let failed = |error| RunError::at(self.dir(), error);
        survey.folders().map_err(failed)?;
        survey.lacking.sort_unstable_by_key(|chunk| chunk.place);
        survey.lacking.dedup();
        let chunk_bytes = usize::try_from(outcome.tree.chunk_bytes()).unwrap_or(usize::MAX);
        let runs = survey.lacking.chunk_by(|a, b| a.place + 1 == b.place);
        for run in runs.flat_map(|run| run.chunks((FETCH_BYTES / chunk_bytes).max(1))) {
            self.check_stop().map_err(failed)?;
            if !has_all(region, run, chunk_bytes)? {
                let sequence = outcome.sources.table.sequence;
                return Err(RunError::Outdated { sequence });
            }
        }
        Ok(survey.found)
    }
}

impl Survey<'_> {
    fn folders(&mut self) -> io::Result<()> {
        let tree = &self.outcome.tree;
        let names = names_of(tree.node(FileId::ROOT)?)?;
        let mut descent = Descent::new(self.replica.root(), PathBuf::new(), names, FileId::ROOT)?;
        let mut missing = Vec::new();
        while let Some(name) = descent.next_name()? {
            self.replica.check_stop()?;
            let (folder, name) = (*descent.state(), &*name);
            let file = tree.entry(Entry { folder, name })?;
            if !tree.node(file)?.is_folder() {
                self.file(file, || open(descent.folder(), name, FileType::RegularFile))?;
            } else if let Some(there) = open(descent.folder(), name, FileType::Directory) {
                descent.enter(name, there, names_of(tree.node(file)?)?, file)?;
            } else {
                missing.push(file);
            }
        }
        while let Some(file) = missing.pop() {
            match tree.node(file)?.entries() {
                Ok(entries) => missing.extend(entries.values()),
                Err(_) => self.file(file, || None)?,
            }
        }
        Ok(())
    }

    /// `there` opens what the directory has in the file's place.
    fn file(&mut self, file: FileId, there: impl FnOnce() -> Option<File>) -> io::Result<()> {
        if !self.outcome.sources.table.files.contains_key(&file) {
            return Ok(());
        }
        let node = self.outcome.tree.node(file)?;
        let (size, has_links) = (node.size(), node.names.len() > 1);
        let chunk_bytes = self.outcome.tree.chunk_bytes();
        let recipe = self.outcome.sources.recipe(file, chunk_bytes);
        let Some(there) = there() else {
            self.lacking.extend(recipe.kept.iter().chain(recipe.bases()));
            return Ok(());
        };
        let stat = fstat(&there)?;
        if has_links && !self.linked.insert((file, stat.st_ino)) {
            return Ok(());
        }
        let known = self.unchanged.0.remove(&stat.st_ino).unwrap_or_default();
        let mut local = Local::new(&there, stat.st_size.unsigned_abs(), size, chunk_bytes, known);
        let mut present = Vec::new();
        for chunk in &recipe.kept {
            self.replica.check_stop()?;
            match local.has(chunk)? {
                true => present.push(*chunk),
                false => self.lacking.push(*chunk),
            }
        }
        for base in recipe.bases() {
            if local.base(base, &recipe)?.is_none() {
                self.lacking.push(*base);
            }
        }
        self.found.0.insert(stamp(&stat), present);
        Ok(())
    }
}

/// Opens a name for reading, if it is of this kind. What cannot be opened counts as missing, since
/// changing its mode would count as a change of the file.
fn open(folder: &File, name: &[u8], kind: FileType) -> Option<File> {
    let stat = look_up(folder, name).ok()??;
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let is_kind = FileType::from_raw_mode(stat.st_mode) == kind;
    is_kind.then(|| openat(folder, name, flags, Mode::empty()).ok().map(File::from))?
}

/// Whether some mirror has each of these chunks, which are at neighbouring places.
fn has_all(region: &mut RawRegion, run: &[Chunk], chunk_bytes: usize) -> Result<bool, Error> {
    let mut bytes = vec![0; run.len() * chunk_bytes];
    match region.read(u64::from(run[0].place) * chunk_bytes as u64, &mut bytes) {
        Ok(()) | Err(Error::Range { .. } | Error::Unreadable { .. }) => {}
        Err(error) => return Err(error),
    }
    for (bytes, chunk) in bytes.chunks_mut(chunk_bytes).zip(run) {
        if sum(bytes) != chunk.sum && !read_chunk(region, chunk, bytes)? {
            return Ok(false);
        }
    }
    Ok(true)
}
