//! The names of one file.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Name;
use crate::change::{Entry, FileId};

/// The folders and names under which a file is found. A folder has one, the root none. Only a file
/// with several names needs more memory than this structure.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names {
    first: Option<(FileId, Name)>,
    others: BTreeSet<(FileId, Name)>,
}

impl Names {
    /// The name by which the file is opened. It stays the first one until it is removed.
    pub(crate) fn first(&self) -> Option<&(FileId, Name)> {
        self.first.as_ref()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(FileId, Name)> {
        self.first.iter().chain(&self.others)
    }

    pub(crate) fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.others.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    pub(super) fn insert(&mut self, folder: FileId, name: &Name) {
        let place = (folder, Arc::clone(name));
        match self.first {
            None => self.first = Some(place),
            Some(_) => _ = self.others.insert(place),
        }
    }

    pub(super) fn remove(&mut self, at: Entry<'_>) {
        let place = (at.folder, Name::from(at.name));
        if !self.others.remove(&place) && self.first == Some(place) {
            self.first = self.others.pop_first();
        }
    }
}
