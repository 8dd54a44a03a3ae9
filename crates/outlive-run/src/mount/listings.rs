//! The order in which programs read a folder.
//!
//! The kernel opens folders without asking, and keeps what it has read of them. A program may also
//! delete names while it reads on. So a name keeps its position for as long as the kernel knows its
//! folder, and new names come last.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};

use outlive_directory::{Entry, FileId, Name, Refusal, Tree, is_interim, lock};

/// The positions of `.` and `..` are 1 and 2.
const LAST_DOT: u64 = 2;

#[derive(Default)]
pub(super) struct Listings(Mutex<HashMap<FileId, Arc<Listing>>>);

/// A folder's names as of the last time that a program began to read it, by their positions.
#[derive(Default)]
pub(super) struct Listing {
    names: Vec<(u64, Name)>,
    /// The number of positions that were given out.
    given: u64,
}

impl Listings {
    /// The listing for a program that reads on after this position.
    pub(super) fn of(&self, tree: &Tree, folder: FileId, position: u64) -> Result<Arc<Listing>, Refusal> {
        let entries = tree.node(folder)?.entries()?;
        let mut listings = lock(&self.0);
        let before = match listings.get(&folder) {
            Some(known) if position > 0 => return Ok(Arc::clone(known)),
            known => known.cloned().unwrap_or_default(),
        };
        let mut names = before.names.clone();
        names.retain(|(_, name)| entries.contains_key(name));
        let listed: HashSet<_> = before.names.iter().map(|(_, name)| name).collect();
        let mut given = before.given;
        for (name, file) in entries {
            if !listed.contains(name) && !is_interim(Entry { folder, name }, *file) {
                given += 1;
                names.push((LAST_DOT + given, Arc::clone(name)));
            }
        }
        let listing = Arc::new(Listing { names, given });
        listings.insert(folder, Arc::clone(&listing));
        Ok(listing)
    }

    pub(super) fn forget(&self, folder: FileId) {
        lock(&self.0).remove(&folder);
    }
}

impl Listing {
    /// The names after a position that still exist, each with its position and its file.
    pub(super) fn after<'a>(
        &'a self,
        tree: &'a Tree,
        folder: FileId,
        position: u64,
    ) -> impl Iterator<Item = (u64, &'a [u8], FileId)> {
        let parent = tree.place(folder).map_or(folder, |(parent, _)| parent);
        let dots = [(1, &b"."[..], folder), (LAST_DOT, &b".."[..], parent)];
        let names = &self.names[self.names.partition_point(|(at, _)| *at <= position)..];
        let names = names
            .iter()
            .filter_map(move |(at, name)| Some((*at, &**name, tree.entry(Entry { folder, name }).ok()?)));
        dots.into_iter()
            .filter(move |(at, ..)| *at > position)
            .chain(names)
    }
}
