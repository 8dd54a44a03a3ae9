//! Looks at every name of the directory, a few at a time, for what another process has changed.

use std::collections::{BTreeSet, HashMap};
use std::io;

use super::Replica;
use super::aside::Aside;
use super::checked::Checked;
use super::create::look_up;
use crate::change::{Entry, FileId};
use crate::error::naming;
use crate::files::names_in;
use crate::locks::read;
use crate::reserved::is_reserved;
use crate::tree::{Content, Name};

/// The names that one look at all of them has still to come to.
#[derive(Default)]
pub(crate) struct Sweep {
    /// The next one is the last.
    left: Vec<Visit>,
    began: Checked,
    /// The symbolic links that it has come to.
    pub(crate) links: Vec<FileId>,
}

/// One name of a file.
struct Visit {
    file: FileId,
    folder: FileId,
    /// `None` for the name by which the file is opened. The sweep follows that through a rename.
    name: Option<Name>,
    is_folder: bool,
}

impl Replica {
    /// Checks every file.
    pub(super) fn sweep_all(&self) -> io::Result<()> {
        let settled = self.settle();
        self.sweep_some(&mut Sweep::default(), usize::MAX).and(settled)
    }

    /// Looks at up to `most` names. Returns whether the sweep has come to its end; the next call
    /// then begins another one.
    pub(crate) fn sweep_some(&self, sweep: &mut Sweep, most: usize) -> io::Result<bool> {
        if sweep.left.is_empty() {
            sweep.began = self.begin_check();
            sweep.links.clear();
            sweep.left = in_order(self.visits());
            if self.marker.get().is_some_and(|marker| !marker.is_there()) {
                self.damage.get_or_init(|| {
                    format!(
                        "the marker in {} was removed by another process",
                        self.dir().display()
                    )
                });
            }
        }
        let due = sweep.left.split_off(sweep.left.len().saturating_sub(most));
        for visit in due.into_iter().rev() {
            let file = visit.file;
            let is_link = (self.tree().node(file)).is_ok_and(|it| matches!(it.content, Content::Symlink(_)));
            if is_link && visit.name.is_none() {
                sweep.links.push(file);
            }
            let looked = self.visit(&visit);
            // The program may have removed it meanwhile.
            let is_there = || file == FileId::ROOT || self.tree().place(file).is_ok();
            if looked.is_err() && self.damage().is_none() && is_there() {
                self.fail_check();
                looked.map_err(|error| naming(&self.inside(file, b""), error))?;
            }
        }
        if sweep.left.is_empty() {
            self.end_check(sweep.began)?;
        }
        Ok(sweep.left.is_empty())
    }

    /// Every name, in no order. The root has none.
    fn visits(&self) -> Vec<Visit> {
        let tree = self.tree();
        let visits = tree.files().flat_map(|(file, node)| {
            let names = node.names.iter().enumerate();
            names.map(move |(number, (folder, name))| Visit {
                file,
                folder: *folder,
                name: (number > 0).then(|| name.clone()),
                is_folder: node.is_folder(),
            })
        });
        visits.collect()
    }

    fn visit(&self, visit: &Visit) -> io::Result<()> {
        let Visit { file, folder, .. } = *visit;
        // Another process may have put something else at a name by which the file is never opened.
        if let Some(name) = &visit.name {
            let _names = read(&self.names);
            let is_there = self.tree().entry(Entry { folder, name }) == Ok(file);
            return match is_there {
                true => self.verify_at(file, &*self.open_named(folder)?, name),
                false => Ok(()),
            };
        }
        self.verify(file)?;
        match visit.is_folder {
            true => self.compare_names(file),
            false => Ok(()),
        }
    }

    /// Sets aside the files that were added to a folder, and finds those that are missing.
    fn compare_names(&self, folder: FileId) -> io::Result<()> {
        let handle = self.handle(folder)?;
        let found: BTreeSet<_> = names_in(&handle)?.into_iter().collect();
        let mut differing: Vec<_> = {
            let tree = self.tree();
            let known = tree.node(folder)?.entries()?.keys();
            known
                .filter(|name| !found.contains(&***name))
                .map(|name| name.to_vec())
                .collect()
        };
        differing.extend(found.into_iter().filter(|name| {
            let at = Entry { folder, name };
            !is_reserved(at) && self.tree().entry(at).is_err()
        }));
        let mut aside = Aside::new(self);
        for name in differing {
            // Names have changed while they were read.
            let _names = read(&self.names);
            let known = self.tree().entry(Entry { folder, name: &name });
            match (known, look_up(&handle, &name)?) {
                (Ok(file), None) => self.spoil(file, &handle, &name, false)?,
                (Err(_), Some(_)) if self.is_only_copy() => self.note_damage(folder, &name, "added"),
                (Err(_), Some(_)) => aside.take(&handle, &name, &self.inside(folder, &name))?,
                _ => {}
            }
        }
        Ok(())
    }
}

/// Adds the root, and sorts the visits from the last to the first. A folder is followed by its
/// files, and then by its folders. So the folder of each name is still open when its turn comes.
fn in_order(visits: Vec<Visit>) -> Vec<Visit> {
    let mut ordered = Vec::with_capacity(visits.len() + 1);
    let mut by_folder = HashMap::<_, Vec<_>>::new();
    for visit in visits {
        by_folder.entry(visit.folder).or_default().push(visit);
    }
    let mut folders = vec![Visit {
        file: FileId::ROOT,
        folder: FileId::ROOT,
        name: None,
        is_folder: true,
    }];
    while let Some(folder) = folders.pop() {
        let inner = by_folder.remove(&folder.file).unwrap_or_default();
        ordered.push(folder);
        for visit in inner {
            match visit.is_folder {
                true => folders.push(visit),
                false => ordered.push(visit),
            }
        }
    }
    ordered.reverse();
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_folders_are_visited_one_inside_the_other() {
        // Each odd number is a folder in the odd number before it, beside a file.
        let visit = |number: u64| Visit {
            file: FileId(number),
            folder: FileId(number / 2 * 2 - 1),
            name: None,
            is_folder: number % 2 == 1,
        };
        let mut visits = Vec::from_iter((2..1000).map(visit));
        fastrand::Rng::with_seed(1).shuffle(&mut visits);
        assert!(in_order(visits).iter().rev().map(|it| it.file.0).eq(1..1000));
    }
}
