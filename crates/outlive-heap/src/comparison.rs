//! Turns the open pages into one update.

use std::ops::Range;
use std::panic::resume_unwind;
use std::sync::LazyLock;
use std::thread;

use crate::format::{Changes, Header};

/// Each thread gets at least this many pages, which take far longer than its start.
const THREAD_PAGES: usize = 4096;
/// One core cannot use the memory's bandwidth, but a few do.
const MAX_THREADS: usize = 4;

static CORES: LazyLock<usize> = LazyLock::new(|| thread::available_parallelism().map_or(1, Into::into));

/// The two sides of a commit.
pub(crate) struct Comparison<'a> {
    pub(crate) header: &'a Header,
    pub(crate) old: &'a [u8],
    pub(crate) new: &'a [u8],
    /// Bytes of the largest update.
    pub(crate) limit: u64,
}

impl Comparison<'_> {
    /// The update and the number of changed pages, unless it exceeds the limit.
    pub(crate) fn of(
        &self,
        pages: impl Iterator<Item = Range<usize>> + Clone + Send,
    ) -> Option<(Changes, usize)> {
        match pages.clone().count() / THREAD_PAGES {
            0 | 1 => self.alone(pages),
            threads => self.in_threads(pages, threads.min(*CORES).min(MAX_THREADS)),
        }
    }

    fn in_threads(
        &self,
        pages: impl Iterator<Item = Range<usize>> + Clone + Send,
        threads: usize,
    ) -> Option<(Changes, usize)> {
        let each = pages.clone().count().div_ceil(threads);
        let part = |index: usize| pages.clone().skip(index * each).take(each);
        thread::scope(|scope| {
            let start = |pages| thread::Builder::new().spawn_scoped(scope, || self.alone(pages));
            let others: Vec<_> = (1..threads).map(|index| (index, start(part(index)))).collect();
            let (mut changes, mut changed) = self.alone(part(0))?;
            for (index, other) in others {
                let (later, more) = match other {
                    Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic))?,
                    Err(_) => self.alone(part(index))?,
                };
                changes.extend(&later);
                changed += more;
            }
            self.fits(&changes).then_some((changes, changed))
        })
    }

    fn alone(&self, pages: impl Iterator<Item = Range<usize>>) -> Option<(Changes, usize)> {
        let (mut changes, mut changed) = (Changes::new(self.header), 0);
        for page in pages {
            changed += usize::from(changes.compare(page.start, &self.old[page.clone()], &self.new[page]));
            if !self.fits(&changes) {
                return None;
            }
        }
        Some((changes, changed))
    }

    fn fits(&self, changes: &Changes) -> bool {
        changes.payload().len() as u64 <= self.limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::PAGE_BYTES;

    #[test]
    fn any_number_of_threads_gives_the_same_update_and_keeps_the_limit() {
        let (old, mut new) = (vec![0; 11 * PAGE_BYTES], vec![0; 11 * PAGE_BYTES]);
        new.iter_mut().step_by(7001).for_each(|byte| *byte = 1);
        new[5 * PAGE_BYTES..7 * PAGE_BYTES].fill(2);
        let pages = (0..11).map(|page| page * PAGE_BYTES..(page + 1) * PAGE_BYTES);
        let within = |limit| Comparison {
            header: &Header::EMPTY,
            old: &old,
            new: &new,
            limit,
        };
        let (expected, changed) = within(u64::MAX).alone(pages.clone()).unwrap();
        let bytes = expected.payload().len() as u64;
        for threads in 1..=MAX_THREADS {
            let found = within(bytes).in_threads(pages.clone(), threads).unwrap();
            assert_eq!((found.0.payload(), found.1), (expected.payload(), changed));
            assert!(within(bytes - 1).in_threads(pages.clone(), threads).is_none());
        }
    }
}
