//! Remembers the types of a heap's roots, so that a build with other types is refused.
//!
//! The table is an ordinary block, which release 0.1.0 leaves alone. It holds for one layout
//! number, since a program that sets another one may have converted its roots in place.

use std::collections::{BTreeMap, HashSet};

use crate::arena::{Arena, TYPES};
use crate::memory::View;
use crate::root_type::{Entry, Expected, RootType};
use crate::{Error, Options, Result};

/// The magic and the version.
const MAGIC: [u8; 7] = *b"OLTYPE\x01";

type Table = BTreeMap<String, Entry>;

/// The table, as the next commit will store it.
pub(crate) struct Types {
    layout: u64,
    table: Table,
    /// The roots that this process has asked for correctly. It may view them as other types, too.
    accepted: HashSet<String>,
    pub(crate) is_committed: bool,
}

impl Types {
    /// No other thread may write to the heap.
    pub(crate) fn load(view: &mut View) -> Self {
        let layout = view.shape.layout;
        let stored = stored(view).filter(|(_, of, _)| *of == layout);
        Self {
            layout,
            table: stored.map(|(_, _, table)| table).unwrap_or_default(),
            accepted: HashSet::new(),
            is_committed: true,
        }
    }

    /// Checks a heap that was just read. One of another layout is checked after its migration.
    pub(crate) fn check_stored(view: &mut View, options: &Options) -> Result<()> {
        match view.shape.layout == options.layout && !options.roots.is_empty() {
            true => Self::load(view).check_all(view, &options.roots),
            false => Ok(()),
        }
    }

    /// Fails if the heap has a declared root that the program would misread.
    pub(crate) fn check_all(&self, view: &mut View, expected: &[Expected]) -> Result<()> {
        for (root, wanted) in expected {
            if let Some(root) = root {
                self.check(root, wanted)?;
                Arena(view).existing_root(root, wanted.bytes, wanted.fingerprint)?;
            }
        }
        Ok(())
    }

    /// The refusal that the program will get if it asks for a stored root whose type it has
    /// redefined. It may never ask, so this is no reason to refuse the heap.
    pub(crate) fn possible_refusal(view: &mut View, options: &Options) -> Option<Error> {
        let unnamed = options.roots.iter().filter(|(root, _)| root.is_none());
        let unnamed: Vec<_> = unnamed.map(|(_, wanted)| wanted).collect();
        if unnamed.is_empty() || view.shape.layout != options.layout {
            return None;
        }
        Self::load(view)
            .table
            .iter()
            .find_map(|(root, entry @ [_, type_name, _])| {
                let redefined = unnamed.iter().find(|it| it.name == *type_name)?;
                let is_readable = unnamed.iter().any(|it| it.fits(entry));
                (!is_readable).then(|| redefined.refusal(root, entry))
            })
    }

    pub(crate) fn check(&self, root: &str, wanted: &RootType) -> Result<()> {
        match self.table.get(root) {
            Some(entry) if !wanted.fits(entry) => Err(wanted.refusal(root, entry)),
            _ => Ok(()),
        }
    }

    pub(crate) fn has_accepted(&self, root: &str) -> bool {
        self.accepted.contains(root)
    }

    /// Checks the type with which the program asks for a root, and records it.
    pub(crate) fn accept(&mut self, layout: u64, root: &str, wanted: &RootType) -> Result<()> {
        if wanted.language.is_empty() || layout != self.layout || self.has_accepted(root) {
            return Ok(());
        }
        self.check(root, wanted)?;
        self.accepted.insert(root.to_owned());
        let entry = [&wanted.language, &wanted.name, &wanted.form].map(String::clone);
        if self
            .table
            .get(root)
            .is_none_or(|old| old[0] == wanted.language && *old != entry)
        {
            if !wanted.caveat.is_empty() {
                tracing::warn!(root, "{}", wanted.caveat);
            }
            self.table.insert(root.to_owned(), entry);
            self.is_committed = false;
        }
        Ok(())
    }

    pub(crate) fn forget(&mut self, root: &str) {
        self.table.remove(root);
        self.accepted.remove(root);
    }

    /// Keeps the table for another layout number.
    pub(crate) fn carry_over(&mut self, layout: u64) {
        (self.layout, self.is_committed) = (layout, false);
    }

    /// Writes the table for a commit. Returns false if it must wait until the heap has room.
    pub(crate) fn store(&mut self, view: &mut View) -> bool {
        if self.layout != view.shape.layout {
            self.table.clear();
            self.accepted.clear();
            self.carry_over(view.shape.layout);
        }
        self.is_committed || self.write(view).is_ok()
    }

    fn write(&self, view: &mut View) -> Result<()> {
        let body = postcard::to_stdvec(&(self.layout, &self.table)).expect("a vector takes all");
        let bytes = postcard::to_stdvec(&(MAGIC, crc32c::crc32c(&body), body)).expect("a vector takes all");
        let (old, new) = (stored(view), Arena(view).allocate(bytes.len(), 1)?);
        view.mapping.bytes_mut()[new..][..bytes.len()].copy_from_slice(&bytes);
        Arena(view).write(TYPES, new)?;
        old.map_or(Ok(()), |(offset, ..)| Arena(view).free(offset))
    }
}

/// The offset, layout number and entries of the heap's table, if it has one that verifies.
fn stored(view: &mut View) -> Option<(usize, u64, Table)> {
    let offset = Arena(view).read(TYPES).ok()?;
    let bytes = view.mapping.bytes().get(offset..view.top)?.strip_prefix(&MAGIC)?;
    let (checksum, body) = postcard::from_bytes::<(u32, &[u8])>(bytes).ok()?;
    let (layout, table) = postcard::from_bytes(body).ok()?;
    (checksum == crc32c::crc32c(body)).then_some((offset, layout, table))
}
