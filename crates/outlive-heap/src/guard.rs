//! Refuses a commit whose changes hold a C++ container that allocates outside the heap.

use std::ops::Range;

use zerocopy::FromBytes;

use crate::arena::Arena;
use crate::containers::{Recogniser, WORDS};
use crate::format::{Changes, HEADER_BYTES, WORD_BYTES, each_run};
use crate::memory::View;
use crate::sys::program_break;
use crate::{Error, Result, check};

/// See the module.
pub(crate) struct Guard {
    resource: usize,
    /// Where the memory from brk(2) begins.
    data_start: usize,
}

/// The search in one commit.
struct Search<'a> {
    recogniser: Recogniser,
    words: &'a [usize],
    /// Offsets and kinds.
    found: Vec<(usize, &'static str)>,
}

impl Guard {
    pub(crate) fn new(resource: usize) -> Self {
        let stat = outlive_procfs::read::<outlive_procfs::Stat>("self", "stat");
        Self {
            resource,
            data_start: stat
                .ok()
                .and_then(|it| it.start_brk?.try_into().ok())
                .unwrap_or(usize::MAX),
        }
    }

    /// Checks a commit that is an update.
    pub(crate) fn check_changes(&mut self, view: &mut View, changes: &Changes) -> Result<()> {
        let top = view.top;
        self.check(view, |search| {
            let runs = &changes.payload()[HEADER_BYTES..];
            each_run(runs, top, |at, bytes| search.within(at..at + bytes.len()))
                .expect("these runs were just made");
        })
    }

    /// Checks a commit that is a snapshot. `image` has the commit before it.
    pub(crate) fn check_pages(&mut self, view: &mut View, image: &[u8]) -> Result<()> {
        let pages = view.open.find(&view.mapping, view.top)?;
        let changed: Vec<_> = pages
            .filter(|page| view.mapping.bytes()[page.clone()] != image[page.clone()])
            .collect();
        self.check(view, |search| {
            changed.into_iter().for_each(|page| search.within(page))
        })
    }

    fn check(&mut self, view: &mut View, look: impl FnOnce(&mut Search<'_>)) -> Result<()> {
        let mut search = Search {
            recogniser: Recogniser {
                resource: self.resource,
                heap: view.mapping.address()..view.mapping.address() + view.mapping.len(),
                data: self.data_start..program_break(),
                peeks: 0,
            },
            words: <[usize]>::ref_from_bytes(&view.mapping.bytes()[..view.top]).expect("whole pages"),
            found: Vec::new(),
        };
        look(&mut search);
        let mut found = search.found;
        Arena(view).keep_used(&mut found);
        let Some(&(offset, container)) = found.first() else {
            return Ok(());
        };
        let at = check::locate(view, offset);
        Err(Error::Outside { container, at })
    }
}

impl Search<'_> {
    fn within(&mut self, changed: Range<usize>) {
        // A container's first word stays the same when it gets more elements.
        let start = (changed.start / WORD_BYTES).saturating_sub(1);
        for (index, word) in (start..).zip(&self.words[start..changed.end / WORD_BYTES]) {
            if self.recogniser.suspects(*word) {
                let words: [_; WORDS] =
                    std::array::from_fn(|more| *self.words.get(index + more).unwrap_or(&0));
                let offset = index * WORD_BYTES;
                let kind = self
                    .recogniser
                    .recognise(self.recogniser.heap.start + offset, words);
                self.found.extend(kind.map(|kind| (offset, kind)));
            }
        }
    }
}
