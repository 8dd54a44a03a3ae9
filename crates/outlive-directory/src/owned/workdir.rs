//! What an owner records and finds out about the folder in which its program starts.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use outlive::Primary;

use super::Owned;
use crate::admission::history_with;
use crate::change::{Entry, FileId};
use crate::choice::Choice;
use crate::error::RunError;
use crate::options::Keeping;

/// Most names that one search for a twin compares. The program's changes wait meanwhile.
const COMPARED_NAMES: usize = 64;

impl Keeping {
    /// An adoption replaces the files and not the program, so the choice stays if it can be read.
    pub(super) fn workdir_of_import(&self, primary: &Primary) -> Result<Choice, RunError> {
        let remembered = || {
            let sets = primary.read_all().ok()?;
            let sets: Vec<_> = [sets.snapshot?].into_iter().chain(sets.updates).collect();
            Some(history_with(&sets).ok()?.workdir())
        };
        match (self.adopt.then(remembered).flatten(), &self.launch) {
            (None, Some(launch)) => launch.first_choice(),
            (remembered, _) => Ok(remembered.unwrap_or_default()),
        }
    }

    pub(super) fn workdir_after(&self, remembered: Choice) -> Choice {
        match &self.launch {
            Some(launch) => launch.choice_after(remembered),
            None => remembered,
        }
    }
}

impl Owned {
    /// A name that exists both in the directory itself and in this subfolder of it.
    pub fn twin_in(&self, subfolder: &Path) -> Option<String> {
        let tree = self.recorder.replica.tree();
        let find = |folder, name: &[u8]| tree.entry(Entry { folder, name }).ok();
        let folder = subfolder
            .iter()
            .try_fold(FileId::ROOT, |folder, name| find(folder, name.as_bytes()))?;
        let mut names = tree
            .node(folder)
            .ok()?
            .entries()
            .ok()?
            .keys()
            .take(COMPARED_NAMES);
        let twin = names.find(|name| find(FileId::ROOT, name).is_some_and(|it| it != folder))?;
        Some(String::from_utf8_lossy(twin).into_owned())
    }
}
