//! Finds the processes that have a file of the directory open for writing, other than through the
//! mount. What they write is not kept, and is in no file at all once that one is deleted.
//!
//! Only processes that this one may inspect are found. A reader loses nothing, and neither does a
//! process that merely works in a folder: the files that it creates are set aside.

use std::collections::HashMap;
use std::fs;
use std::ops::ControlFlow;
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::Replica;
use super::aside::Aside;
use super::create::look_up;
use crate::error::RunError;
use crate::processes;
use crate::reserved::ASIDE;

/// A process that may write to a file.
struct Writer {
    /// Its id and its name.
    process: String,
    /// Where the file was, if it has no name any more.
    deleted: Option<PathBuf>,
}

impl Writer {
    fn warning(&self, path: &Path) -> String {
        format!(
            "{} has {} open for writing, but not through the mount, so what it writes is not kept: end that process",
            self.process,
            path.display()
        )
    }
}

/// The writers of the files of one file system, by inode.
pub(crate) struct Writers(HashMap<u64, Writer>);

impl Writers {
    pub(crate) fn on(device: u64) -> Self {
        let mut writers = Self(HashMap::new());
        let own = fs::read_link("/proc/self/exe").ok();
        for id in processes::all() {
            let folder = PathBuf::from(format!("/proc/{id}"));
            // A child has copies of this process's descriptors until it starts its program.
            if fs::read_link(folder.join("exe")).ok() == own && processes::is_foreign(id) != Some(true) {
                continue;
            }
            let files = processes::mapped_files(id, device)
                .into_iter()
                .map(|(inode, _)| (inode, None));
            for (inode, deleted) in files.chain(opened(id, device)) {
                let writer = processes::describe(id).map(|process| Writer { process, deleted });
                writers.0.extend(writer.map(|writer| (inode, writer)));
            }
        }
        writers
    }
}

/// The inodes that a process has open for writing, with the former paths of deleted ones.
fn opened(id: u32, device: u64) -> impl Iterator<Item = (u64, Option<PathBuf>)> {
    let files = processes::written_files(id).filter(move |file| file.device == device);
    files.map(|file| (file.inode, file.is_deleted.then_some(file.path)))
}

impl Replica {
    /// The file system that the directory is in.
    pub(crate) fn device(&self) -> u64 {
        self.root().metadata().map_or(0, |root| root.dev())
    }

    /// Fails if another process has a file of the directory open for writing.
    pub(crate) fn refuse_writers(&self) -> Result<(), RunError> {
        let (writers, mut found) = (Writers::on(self.device()), None);
        self.walk_changed(0, &mut |folder, name, inside, is_folder| {
            let stat = if is_folder { None } else { look_up(folder, name)? };
            let Some(writer) = stat.and_then(|stat| writers.0.get(&stat.st_ino)) else {
                return Ok(ControlFlow::Continue(()));
            };
            found = Some(RunError::Open {
                path: self.dir().join(inside),
                process: writer.process.clone(),
            });
            Ok(ControlFlow::Break(()))
        })?;
        found.map_or(Ok(()), Err)
    }

    /// Sets aside the files that another process has open for writing.
    pub(crate) fn set_open_files_aside(&self) -> Result<(), RunError> {
        let (writers, mut aside) = (Writers::on(self.device()), Aside::new(self));
        aside.why = "since another process has it open for writing";
        self.walk_changed(0, &mut |folder, name, inside, is_folder| {
            let stat = if is_folder { None } else { look_up(folder, name)? };
            if stat.is_some_and(|stat| writers.0.contains_key(&stat.st_ino)) {
                aside.take(folder, name, inside)?;
            }
            Ok(ControlFlow::Continue(()))
        })
    }

    /// A warning, if one of these has a file of the program open, or one that was deleted here.
    pub(crate) fn warning_of(&self, writers: &Writers) -> Option<String> {
        let deleted = writers.0.values().find_map(|writer| {
            let path = writer.deleted.as_ref()?;
            path.starts_with(self.dir()).then(|| (writer, path.clone()))
        });
        let (writer, path) = deleted.or_else(|| {
            let tree = self.tree();
            let found = tree.files().find_map(|(file, node)| {
                let writer = writers.0.get(&node.stamp.inode)?;
                writer.deleted.is_none().then_some((writer, file))
            });
            drop(tree);
            found.map(|(writer, file)| (writer, self.dir().join(self.inside(file, b""))))
        })?;
        Some(writer.warning(&path))
    }

    /// The same for the files that were set aside. A server that was started below the mount goes
    /// on with those.
    pub(crate) fn warning_of_aside(&self, writers: &Writers) -> Option<String> {
        let reach = |folder: PathBuf| match folder.starts_with(self.dir()) {
            true => self.below_mount(ASIDE),
            false => folder,
        };
        let mut folders = vec![self.aside().map(reach)?];
        while let Some(folder) = folders.pop() {
            for entry in folder.read_dir().into_iter().flatten().flatten() {
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    folders.push(entry.path());
                } else if let Some(writer) = writers.0.get(&entry.ino()) {
                    return Some(writer.warning(&entry.path()));
                }
            }
        }
        None
    }
}
