//! Finds out, before anything is changed, whether the region can supply all that the directory
//! lacks. If its medium is damaged, the directory may be the only good copy, and stays as it is.
//! Files that the marker [vouches for](super::trust) are not read for that.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io;
use std::path::PathBuf;

use outlive::writing::RawRegion;
use rustix::fs::{FileType, Mode, OFlags, Stat, fstat, openat};

use super::Replica;
use super::create::look_up;
use super::descent::{Descent, names_of};
use super::discard::Expendable;
use super::fetch::{FETCH_BYTES, Local, Unchanged, read_run};
use super::stamps::stamp;
use super::trust::{READ_AT_ONCE, Trust, Verdict};
use crate::change::{Entry, FileId};
use crate::chunks::{Chunk, Table};
use crate::error::RunError;
use crate::outcome::Outcome;
use crate::tree::Stamp;

/// The chunks that files were found to have, so that the restore need not read them again.
#[derive(Default)]
pub(crate) struct Surveyed {
    chunks: HashMap<Stamp, Vec<Chunk>>,
    /// The files that are only taken to have them.
    pub(super) assumed: HashMap<FileId, (Stamp, Verdict)>,
}

impl Surveyed {
    /// Adds what is known of the files that nobody has changed since.
    pub(super) fn add_to(&mut self, unchanged: &mut Unchanged, expendable: &Expendable) {
        let files = self.chunks.drain().filter(|(stamp, _)| expendable.has(*stamp));
        unchanged
            .0
            .extend(files.map(|(stamp, chunks)| (stamp.inode, chunks)));
    }
}

struct Survey<'a> {
    replica: &'a Replica,
    outcome: &'a Outcome<'a>,
    /// Otherwise it only finds the files that need not be read.
    is_precious: bool,
    trust: Option<Trust>,
    unchanged: Unchanged,
    found: Surveyed,
    /// Files with several names that were compared, each with an inode.
    linked: HashSet<(FileId, u64)>,
    lacking: Vec<Chunk>,
}

impl Replica {
    /// Compares the directory with `outcome`. If it `is_precious`, verifies in the region what it
    /// lacks. `had` is what the last restore has left.
    ///
    /// # Errors
    /// [`RunError::Outdated`].
    pub(crate) fn survey(
        &self,
        outcome: &Outcome<'_>,
        region: &mut RawRegion,
        had: &Table,
        is_precious: bool,
        trust: Option<Trust>,
    ) -> Result<Surveyed, RunError> {
        let trust = trust.filter(|_| outcome.tree.contents_bytes() > READ_AT_ONCE);
        if !is_precious && trust.is_none() {
            return Ok(Surveyed::default());
        }
        let mut survey = Survey {
            replica: self,
            outcome,
            is_precious,
            trust,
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
            if !read_run(region, run, &mut vec![0; run.len() * chunk_bytes])? {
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
                let there = of_kind(descent.folder(), name, FileType::RegularFile);
                if there.is_none_or(|stat| !self.assume(file, &stat)) {
                    self.file(file, || there.and_then(|_| open(descent.folder(), name)))?;
                }
            } else if let Some(there) = of_kind(descent.folder(), name, FileType::Directory)
                .and_then(|_| open(descent.folder(), name))
            {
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

    /// Takes a file to have its chunks, if the marker allows that. Returns whether nothing is left
    /// to compare.
    fn assume(&mut self, file: FileId, found: &Stat) -> bool {
        let (outcome, chunk_bytes) = (self.outcome, self.outcome.tree.chunk_bytes());
        let trust = self
            .trust
            .filter(|_| outcome.sources.table.files.contains_key(&file));
        let Some(verdict) = trust.and_then(|it| it.judge(outcome, file, found)) else {
            return false;
        };
        self.found.assumed.insert(file, (stamp(found), verdict));
        if !verdict.is_finished {
            let mut kept = outcome.sources.recipe(file, chunk_bytes).kept;
            kept.retain(|chunk| chunk.index * chunk_bytes < found.st_size.unsigned_abs());
            self.unchanged.0.insert(found.st_ino, kept.clone());
            self.found.chunks.insert(stamp(found), kept);
        }
        verdict.is_finished
    }

    /// `there` opens what the directory has in the file's place.
    fn file(&mut self, file: FileId, there: impl FnOnce() -> Option<File>) -> io::Result<()> {
        if !self.is_precious || !self.outcome.sources.table.files.contains_key(&file) {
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
        self.found.chunks.insert(stamp(&stat), present);
        Ok(())
    }
}

/// What the system says about a name, if it is of this kind.
fn of_kind(folder: &File, name: &[u8], kind: FileType) -> Option<Stat> {
    let found = look_up(folder, name).ok()?;
    found.filter(|stat| FileType::from_raw_mode(stat.st_mode) == kind)
}

/// Opens a name for reading. What cannot be opened counts as missing, since changing its mode would
/// count as a change of the file.
fn open(folder: &File, name: &[u8]) -> Option<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    openat(folder, name, flags, Mode::empty()).ok().map(File::from)
}
