//! Folders that programs are reading.
//!
//! A program may delete what it has read while it reads on. So each gets the list of names as it
//! was when it began.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::sync::{Arc, Mutex};

use fuser::{FileHandle, FileType, INodeNo, ReplyDirectory};
use outlive_directory::{Entry, FileId, Name, Refusal, Tree, is_interim, lock};

use super::attributes;
use super::numbers::Numbers;

type List = Vec<(INodeNo, FileType, Name)>;

#[derive(Default)]
pub(super) struct Listings(Mutex<Open>);

#[derive(Default)]
struct Open {
    last: u64,
    lists: HashMap<u64, Arc<List>>,
}

impl Listings {
    pub(super) fn open(&self) -> FileHandle {
        let mut open = lock(&self.0);
        open.last += 1;
        FileHandle(open.last)
    }

    /// Answers with the names from `offset` on. The list is made again at the beginning.
    pub(super) fn read(
        &self,
        handle: FileHandle,
        offset: u64,
        list: impl FnOnce() -> io::Result<List>,
        reply: &mut ReplyDirectory,
    ) -> io::Result<()> {
        let known = if offset == 0 {
            None
        } else {
            lock(&self.0).lists.get(&handle.0).cloned()
        };
        let list = match known {
            Some(list) => list,
            None => {
                let list = Arc::new(list()?);
                lock(&self.0).lists.insert(handle.0, Arc::clone(&list));
                list
            }
        };
        let from = usize::try_from(offset).unwrap_or(usize::MAX);
        for (next, (number, kind, name)) in (1..).zip(&*list).skip(from) {
            if reply.add(*number, next, *kind, OsStr::from_bytes(name)) {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn close(&self, handle: FileHandle) {
        lock(&self.0).lists.remove(&handle.0);
    }
}

/// All names in a folder, with its own and its parent's.
pub(super) fn list(tree: &Tree, numbers: Numbers, folder: FileId) -> Result<List, Refusal> {
    let parent = tree.place(folder).map_or(folder, |(parent, _)| parent);
    let mut list = vec![
        (numbers.of(folder), FileType::Directory, Name::from(&b"."[..])),
        (numbers.of(parent), FileType::Directory, Name::from(&b".."[..])),
    ];
    for (name, file) in tree.node(folder)?.entries()? {
        if is_interim(Entry { folder, name }, *file) {
            continue;
        }
        list.push((
            numbers.of(*file),
            attributes::kind(tree.node(*file)?),
            Arc::clone(name),
        ));
    }
    Ok(list)
}
