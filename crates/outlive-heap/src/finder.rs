//! Finds the pages of the view that may differ from the image. These pages are *open*.

use std::ops::Range;
use std::sync::Arc;
use std::{fmt, io};

use crate::format::PAGE_BYTES;
use crate::pagemap::Pagemap;
use crate::pins::Pins;
use crate::sys::{Mapping, Tracker, page_faults};
use crate::{Error, Result, writers};

/// A write to a closed page faults, which costs as much as comparing this many pages.
const FAULT_COST_PAGES: usize = 4;
/// The same for the scan that closes pages.
const SCAN_COST_PAGES: usize = 64;
/// The same for freeing a page's copy, and making it again at the next write.
const COPY_COST_PAGES: usize = 8;
/// So many copies are always kept. Comparing them takes about a millisecond.
const KEPT_COPIES: usize = 2048;
/// The log says what to do once a commit compares so many pages in vain.
const WARNS_FROM_PAGES: usize = 16 * KEPT_COPIES;
/// Adjacent copies are compared and freed in runs of up to this size.
const FREES_BYTES: usize = 256 << 10;

/// How a commit finds changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Finder {
    /// The kernel tracks writes. Needs Linux 6.7, or 6.10 on arm64. Writes by another process or a
    /// GPU still need a [`touch`](crate::Heap::touch). As the default, it also finds those to
    /// memory that is registered for io_uring or RDMA. A program that names this finder touches
    /// them itself, and its commits stay fast while it has such memory.
    Userfaultfd,
    /// The program names every change with [`touch`](crate::Heap::touch).
    Touch,
    /// Each commit compares all that was ever allocated. This misses nothing, but is slow.
    Compare,
    /// Each commit compares the pages that were written since the last [`trim`](crate::Heap::trim),
    /// as `/proc/self/pagemap` shows them. This misses nothing, and needs no privileges. Commits
    /// trim by themselves if the program has one thread and uses no device.
    Pagemap,
}

impl Finder {
    /// The finder that a heap of this process gets by default.
    ///
    /// # Errors
    /// [`Error::System`] with the reason, if only [`Finder::Compare`] is left.
    pub fn fastest() -> Result<Self> {
        Method::fastest().map(|method| method.finder())
    }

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
            Self::Pagemap => "pagemap",
        })
    }
}

/// A finder that is ready for use.
#[derive(Clone)]
pub(crate) enum Method {
    /// Without [`Pins`], the program touches what is written to pinned pages.
    Userfaultfd(Arc<Tracker>, Option<Arc<Pins>>),
    Pagemap(Arc<Pagemap>),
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
                let tracker = Tracker::new().map_err(Error::system(action))?;
                Ok(Self::Userfaultfd(tracker.into(), None))
            }
            Some(Finder::Pagemap) => {
                let pagemap = Pagemap::open().map_err(Error::system("use /proc/self/pagemap"))?;
                Ok(Self::Pagemap(pagemap.into()))
            }
            None => Self::fastest().or_else(|error| {
                tracing::warn!("each commit compares the whole heap: {error}");
                Ok(Self::Compare)
            }),
        }
    }

    fn fastest() -> Result<Self> {
        match (Tracker::new(), Pins::open()) {
            (Ok(tracker), Ok(pins)) => Ok(Self::Userfaultfd(tracker.into(), Some(pins.into()))),
            _ => Self::choose(Some(Finder::Pagemap)),
        }
    }

    pub(crate) fn finder(&self) -> Finder {
        match self {
            Self::Pagemap(_) => Finder::Pagemap,
            Self::Userfaultfd(..) => Finder::Userfaultfd,
            Self::Touch => Finder::Touch,
            Self::Compare => Finder::Compare,
        }
    }
}

/// The open pages of one view.
///
/// With userfaultfd a page stays open after a commit, so a page that is written often never faults.
/// All pages are closed once comparing unchanged ones has cost more than closing does. With the
/// page map, a page is open for as long as it has a private copy.
///
/// A device writes to a pinned page without a fault. But pinning the page counts as a write, and
/// opens it. So no such write is missed if no page is closed while the process has pinned memory.
pub(crate) struct OpenPages {
    method: Method,
    pages: PageSet,
    /// Pages that the last commit changed.
    changed: usize,
    /// Comparisons that found no change, since the pages were last closed.
    wasted: usize,
    /// What the last question for pinned memory has cost, in comparisons of a page.
    pins_cost_pages: usize,
    /// The count of page faults, and the top, at the last scan.
    scanned: Option<(i64, usize)>,
    /// If freeing the copies is due: how many of them the last commit has compared in vain.
    idle_copies: Option<usize>,
    has_warned: bool,
}

impl OpenPages {
    /// For a view that equals the image.
    pub(crate) fn new(method: Method, view: &Mapping) -> Result<Self> {
        let mut open = Self {
            method,
            pages: PageSet::default(),
            changed: 0,
            wasted: 0,
            pins_cost_pages: 0,
            scanned: None,
            idle_copies: None,
            has_warned: false,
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
            Method::Userfaultfd(tracker, _) if from < view.len() => tracker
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
            Method::Pagemap(pagemap) => {
                if let Err(error) = pagemap.scan(view, top, |copied| self.pages.insert(copied)) {
                    tracing::warn!(%error, "the page map has failed, so each commit compares the whole heap");
                    self.method = Method::Compare;
                    self.pages.insert(0..top);
                }
            }
            Method::Userfaultfd(tracker, _) => {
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
        if self.finder() == Finder::Pagemap {
            let copies = self.pages.list.len();
            self.wasted += copies - changed;
            // A large commit frees its own copies, unless the one before it was large too.
            let cost = COPY_COST_PAGES * changed.min(self.changed);
            let is_due = copies > KEPT_COPIES && self.wasted + changed > cost;
            self.idle_copies = is_due.then_some(copies - changed);
            self.pages.clear();
        } else if !self.closes() {
            self.wasted += self.pages.list.len() - changed;
        } else if self.may_be_pinned() {
            self.keep_open(self.pages.list.len() - changed);
        } else {
            self.forget();
        }
        self.changed = changed;
    }

    fn may_be_pinned(&mut self) -> bool {
        let Method::Userfaultfd(_, Some(pins)) = &self.method else {
            return false;
        };
        let report = pins.report();
        self.pins_cost_pages = report.cost_pages;
        report.may_be_pinned
    }

    /// Leaves the pages in the list, `idle` of which the last commit has compared in vain.
    fn keep_open(&mut self, idle: usize) {
        self.wasted = 0;
        if idle >= WARNS_FROM_PAGES && !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                "each commit compares {} MiB that were written earlier, because this process has \
                 pinned memory: choose the finder `userfaultfd` by name if no device writes to the \
                 heap, or if the program touches what a device writes",
                (idle * PAGE_BYTES) >> 20
            );
        }
    }

    /// Whether the last commit has found that [freeing](Self::free_copies) them is worth its cost.
    pub(crate) fn has_idle_copies(&self) -> bool {
        self.idle_copies.is_some()
    }

    /// Frees the copies below `top` that equal the image, unless that could lose a write.
    pub(crate) fn free_copies(&mut self, view: &mut Mapping, image: &[u8], top: usize) {
        let (Some(idle), Method::Pagemap(pagemap)) = (self.idle_copies.take(), &self.method) else {
            return;
        };
        match writers::ensure_none().and_then(|()| free_equal_copies(pagemap, view, &image[..top])) {
            Ok(()) => self.wasted = 0,
            Err(error) if idle >= WARNS_FROM_PAGES && !self.has_warned => {
                self.has_warned = true;
                tracing::warn!(
                    "each commit compares {} MiB that were written earlier, and cannot safely free them \
                     ({error}): call `trim` after large changes unless a device writes to the heap, or \
                     allow userfaultfd",
                    (idle * PAGE_BYTES) >> 20
                );
            }
            Err(_) => {}
        }
    }

    /// Whether the next commit closes all pages.
    fn closes(&self) -> bool {
        self.finder() != Finder::Userfaultfd
            || self.wasted > FAULT_COST_PAGES * self.changed + SCAN_COST_PAGES + self.pins_cost_pages
    }

    fn forget(&mut self) {
        self.pages.clear();
        self.wasted = 0;
    }
}

fn free_equal_copies(pagemap: &Pagemap, view: &mut Mapping, image: &[u8]) -> io::Result<()> {
    let mut runs = Vec::<Range<usize>>::new();
    pagemap.scan(view, image.len(), |page| match runs.last_mut() {
        Some(run) if run.end == page.start && run.len() < FREES_BYTES => run.end = page.end,
        _ => runs.push(page),
    })?;
    let mut outcome = Ok(());
    for run in runs {
        // A thread that has ended by now may have written since the commit's comparison.
        if view.bytes()[run.clone()] == image[run.clone()] {
            outcome = outcome.and(view.drop_unlocked_copies(run));
        }
    }
    outcome.map_err(|error| io::Error::other(format!("they may be locked in memory: {error}")))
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

#[test]
fn a_copy_that_differs_from_the_image_is_not_freed() {
    let Ok(pagemap) = Pagemap::open() else {
        return eprintln!("SKIPPED: no page map");
    };
    let (image, mut view) = Mapping::twins(4 * FREES_BYTES, 0).unwrap();
    view.allow_writes().unwrap();
    view.bytes_mut().fill(0);
    view.bytes_mut()[FREES_BYTES] = 1;
    free_equal_copies(&pagemap, &mut view, image.bytes()).unwrap();
    let mut kept = 0;
    pagemap
        .scan(&view, view.len(), |page| kept += page.len())
        .unwrap();
    assert_eq!((kept, view.bytes()[FREES_BYTES]), (FREES_BYTES, 1));
}
