//! Finds the pages of the view that may differ from the image. These pages are *open*.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use crate::format::PAGE_BYTES;
use crate::sys::{Mapping, Tracker, page_faults};
use crate::{Error, Result};

/// A write to a closed page faults, which costs as much as comparing this many pages.
const FAULT_COST_PAGES: usize = 4;
/// The same for the scan that closes pages.
const SCAN_COST_PAGES: usize = 64;

/// How a commit finds changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Finder {
    /// The kernel tracks writes. Needs Linux 6.7, or 6.10 on arm64. Writes by another process and
    /// to pinned pages (io_uring's registered buffers, RDMA, GPUs) still need a
    /// [`touch`](crate::Heap::touch).
    Userfaultfd,
    /// The program names every change with [`touch`](crate::Heap::touch).
    Touch,
    /// Each commit compares all that was ever allocated. This misses nothing, but is slow.
    Compare,
}

impl Finder {
    /// Checks whether this process could use [`Finder::Userfaultfd`].
    ///
    /// # Errors
    /// [`Error::System`] with the reason.
    pub fn probe() -> Result<()> {
        Method::choose(Some(Self::Userfaultfd)).map(drop)
    }
}

impl fmt::Display for Finder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Userfaultfd => "userfaultfd",
            Self::Touch => "touch",
            Self::Compare => "compare",
        })
    }
}

/// A finder that is ready for use.
#[derive(Clone)]
pub(crate) enum Method {
    Userfaultfd(Arc<Tracker>),
    Touch,
    Compare,
}

impl Method {
    pub(crate) fn choose(wanted: Option<Finder>) -> Result<Self> {
        match wanted {
            Some(Finder::Touch) => Ok(Self::Touch),
            Some(Finder::Compare) => Ok(Self::Compare),
            Some(Finder::Userfaultfd) => {
                let action = "use userfaultfd, which needs Linux 6.7, /proc/self/pagemap, and a seccomp profile that allows it";
                Ok(Self::Userfaultfd(
                    Tracker::new().map_err(Error::system(action))?.into(),
                ))
            }
            None => Self::choose(Some(Finder::Userfaultfd)).or_else(|error| {
                tracing::warn!("each commit compares the whole heap: {error}");
                Ok(Self::Compare)
            }),
        }
    }

    pub(crate) fn finder(&self) -> Finder {
        match self {
            Self::Userfaultfd(_) => Finder::Userfaultfd,
            Self::Touch => Finder::Touch,
            Self::Compare => Finder::Compare,
        }
    }
}

/// The open pages of one view.
///
/// With userfaultfd a page stays open after a commit, so a page that is written often never faults.
/// All pages are closed once comparing unchanged ones has cost more than closing does.
pub(crate) struct OpenPages {
    method: Method,
    pages: PageSet,
    /// Pages that the last commit changed.
    changed: usize,
    /// Comparisons that found no change, since the pages were last closed.
    wasted: usize,
    /// The count of page faults, and the top, at the last scan.
    scanned: Option<(i64, usize)>,
}

impl OpenPages {
    /// For a view that equals the image.
    pub(crate) fn new(method: Method, view: &Mapping) -> Result<Self> {
        let mut open = Self {
            method,
            pages: PageSet::default(),
            changed: 0,
            wasted: 0,
            scanned: None,
        };
        open.extend(view)?;
        Ok(open)
    }

    /// For a view that equals the image.
    pub(crate) fn close_all(&mut self, view: &Mapping) -> Result<()> {
        self.protect(view, 0)?;
        self.forget();
        Ok(())
    }

    /// Adds the pages by which the view has grown, as closed ones.
    pub(crate) fn extend(&mut self, view: &Mapping) -> Result<()> {
        self.protect(view, self.pages.is_listed.len() * PAGE_BYTES)?;
        self.pages.is_listed.resize(view.len() / PAGE_BYTES, false);
        Ok(())
    }

    fn protect(&self, view: &Mapping, from: usize) -> Result<()> {
        match &self.method {
            Method::Userfaultfd(tracker) if from < view.len() => tracker
                .protect(view, from)
                .map_err(Error::system("track writes to the heap")),
            _ => Ok(()),
        }
    }

    pub(crate) fn finder(&self) -> Finder {
        self.method.finder()
    }

    pub(crate) fn touch(&mut self, bytes: Range<usize>) {
        self.pages.insert(bytes);
    }

    pub(crate) fn contains(&self, offset: usize) -> bool {
        self.pages.is_listed[offset / PAGE_BYTES]
    }

    /// The byte ranges of the open pages below `top`, in ascending order.
    pub(crate) fn find(
        &mut self,
        view: &Mapping,
        top: usize,
    ) -> Result<impl Iterator<Item = Range<usize>> + Clone + use<'_>> {
        match &self.method {
            Method::Touch => {}
            Method::Compare => self.pages.insert(0..top),
            Method::Userfaultfd(tracker) => {
                // A page opens only by a fault. Pages are protected before they are compared, so
                // the next commit finds a write in between.
                let (now, closes) = (page_faults().map(|faults| (faults, top)), self.closes());
                if closes || now.is_none() || now != self.scanned {
                    let scan = tracker.scan(view, top, closes, |written| self.pages.insert(written));
                    scan.map_err(Error::system("find the heap's written pages"))?;
                    self.scanned = now;
                }
            }
        }
        self.pages.list.sort_unstable();
        let pages = self
            .pages
            .list
            .iter()
            .map(|page| page * PAGE_BYTES..(page + 1) * PAGE_BYTES);
        Ok(pages.take_while(move |page| page.start < top))
    }

    /// The pages that were just found equal the image now. `changed` of them did not before.
    pub(crate) fn committed(&mut self, changed: usize) {
        if self.closes() {
            self.forget();
        } else {
            self.wasted += self.pages.list.len() - changed;
        }
        self.changed = changed;
    }

    /// Whether the next commit closes all pages.
    fn closes(&self) -> bool {
        self.finder() != Finder::Userfaultfd
            || self.wasted > FAULT_COST_PAGES * self.changed + SCAN_COST_PAGES
    }

    fn forget(&mut self) {
        self.pages.clear();
        self.wasted = 0;
    }
}

/// A set whose operations take no longer in a larger heap.
#[derive(Default)]
struct PageSet {
    list: Vec<usize>,
    is_listed: Vec<bool>,
}

impl PageSet {
    fn insert(&mut self, bytes: Range<usize>) {
        for page in bytes.start / PAGE_BYTES..bytes.end.div_ceil(PAGE_BYTES) {
            if !std::mem::replace(&mut self.is_listed[page], true) {
                self.list.push(page);
            }
        }
    }

    fn clear(&mut self) {
        for page in self.list.drain(..) {
            self.is_listed[page] = false;
        }
    }
}
