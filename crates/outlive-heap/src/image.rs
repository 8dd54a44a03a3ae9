//! The bytes of the last commit, and of an earlier one while that is being saved.

use std::collections::BTreeMap;
use std::ops::Range;

use outlive::{Bytes, bugs};
use outlive_fabric::verbs::Registered;

use crate::format::{Fault, Header, Kind, PAGE_BYTES, each_run};
use crate::sys::Mapping;

/// See the module.
pub(crate) struct Image {
    pub(crate) header: Header,
    mapping: Mapping,
    /// An RDMA adapter's pages stay valid: the mapping is shared, and its file never loses a page.
    registered: Option<Registered>,
    /// The pages that a snapshot in progress has not taken yet.
    frozen: Range<usize>,
    /// The old bytes of frozen pages that commits have changed. At most as large as the heap.
    old_pages: BTreeMap<usize, Box<[u8]>>,
}

impl Image {
    pub(crate) fn new(header: Header, mapping: Mapping) -> Self {
        Self {
            header,
            mapping,
            registered: None,
            frozen: 0..0,
            old_pages: BTreeMap::new(),
        }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.mapping.bytes()
    }

    /// The parts of a snapshot, without a copy. The image must not change until their save ends.
    pub(crate) fn lend(&mut self) -> [Bytes; 2] {
        let bytes = self.mapping.lend();
        self.registered.get_or_insert_with(|| Registered::new(&bytes));
        let header = Bytes::copy_from_slice(&self.header.encode(Kind::Snapshot));
        [header, bytes.slice(..self.header.top)]
    }

    /// Makes room for a heap of this size.
    pub(crate) fn extend(&mut self, size: usize) -> std::io::Result<()> {
        // The mapping may move.
        self.registered = None;
        self.mapping.extend(size)
    }

    /// A range to overwrite. Its frozen pages are set aside first.
    pub(crate) fn bytes_mut(&mut self, range: Range<usize>) -> &mut [u8] {
        let first = self.frozen.start.max(range.start / PAGE_BYTES);
        let end = self.frozen.end.min(range.end.div_ceil(PAGE_BYTES));
        if !bugs::is_made("heap-keeps-no-old-pages") {
            for page in first..end {
                self.old_pages
                    .entry(page)
                    .or_insert_with(|| page_of(&self.mapping, page).into());
            }
        }
        &mut self.mapping.bytes_mut()[range]
    }

    /// Advances to the next commit. After [`Fault::Malformed`] the image is not valid.
    pub(crate) fn apply(&mut self, header: Header, runs: &[u8]) -> Result<(), Fault> {
        if !header.follows(&self.header) || header.shape.size > self.mapping.len() {
            return Err(Fault::Gap);
        }
        self.header = header;
        each_run(runs, header.top, |offset, bytes| {
            self.bytes_mut(offset..offset + bytes.len())
                .copy_from_slice(bytes);
        })
    }

    /// Takes these pages of the view. Returns the offsets of those that differed.
    pub(crate) fn copy_from(&mut self, view: &[u8], pages: impl Iterator<Item = Range<usize>>) -> Vec<usize> {
        let mut changed = Vec::new();
        for page in pages {
            // A page that differs has a private copy, so the write does not show in the view.
            if self.bytes()[page.clone()] != view[page.clone()] {
                changed.push(page.start);
                self.bytes_mut(page.clone()).copy_from_slice(&view[page]);
            }
        }
        changed
    }

    /// Begins a snapshot of the present commit, and returns its header.
    pub(crate) fn freeze(&mut self) -> Header {
        self.thaw();
        self.frozen = 0..self.header.top / PAGE_BYTES;
        self.header
    }

    /// Appends up to so many further `pages` of the snapshot.
    pub(crate) fn take_frozen(&mut self, pages: usize, into: &mut Vec<u8>) {
        for page in self.frozen.by_ref().take(pages) {
            let old = self.old_pages.remove(&page);
            into.extend_from_slice(old.as_deref().unwrap_or(page_of(&self.mapping, page)));
        }
    }

    /// Gives up the snapshot.
    pub(crate) fn thaw(&mut self) {
        self.frozen = 0..0;
        self.old_pages.clear();
    }
}

fn page_of(mapping: &Mapping, page: usize) -> &[u8] {
    &mapping.bytes()[page * PAGE_BYTES..][..PAGE_BYTES]
}
