//! Asks Linux which pages of a private mapping have a copy; see proc_pid_pagemap(5).
//!
//! Every write makes such a copy first, also one by the kernel or by another process, and so does
//! pinning a page for a device. A page without a copy is the image's own page, and cannot differ.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use zerocopy::IntoBytes;

use crate::format::GRAIN_BYTES;
use crate::sys::Mapping;

const PRESENT: u64 = 1 << 63;
/// Also set while the kernel moves a page.
const SWAPPED: u64 = 1 << 62;
const OF_FILE: u64 = 1 << 61;
/// Entries that one call reads. Each describes one page.
const READ_ENTRIES: usize = 8192;
/// The part of the sample that is written. The part before it is read, and the first is left alone.
const WRITTEN: Range<usize> = 2 * GRAIN_BYTES..3 * GRAIN_BYTES;

/// The page map of this process.
pub(crate) struct Pagemap {
    file: File,
    /// A mapping whose copies are known. A sandbox may offer the file with made-up entries.
    sample: Mapping,
}

impl Pagemap {
    pub(crate) fn open() -> io::Result<Self> {
        Self::probe(File::open("/proc/self/pagemap")?)
    }

    fn probe(file: File) -> io::Result<Self> {
        let sample = Mapping::private(WRITTEN.end, 0)?;
        sample.allow_writes()?;
        let mut pagemap = Self { file, sample };
        std::hint::black_box(pagemap.sample.bytes()[GRAIN_BYTES]);
        pagemap.expect_copies(0..WRITTEN.end, 0)?;
        pagemap.sample.bytes_mut()[WRITTEN].fill(1);
        pagemap.expect_copies(0..WRITTEN.start, 0)?;
        pagemap.expect_copies(WRITTEN, WRITTEN.len())?;
        Ok(pagemap)
    }

    /// Reports the pages below the offset `top` that may have a copy.
    pub(crate) fn scan(
        &self,
        view: &Mapping,
        top: usize,
        report: impl FnMut(Range<usize>),
    ) -> io::Result<()> {
        self.read(view, 0..top, report)?;
        // The program may have closed the descriptor, whose number then belongs to another file.
        self.expect_copies(WRITTEN, WRITTEN.len())
    }

    fn expect_copies(&self, part: Range<usize>, expected_bytes: usize) -> io::Result<()> {
        let mut bytes = 0;
        self.read(&self.sample, part, |page| bytes += page.len())?;
        match bytes == expected_bytes {
            true => Ok(()),
            false => Err(io::Error::other("it does not show which pages were written")),
        }
    }

    fn read(
        &self,
        mapping: &Mapping,
        part: Range<usize>,
        mut report: impl FnMut(Range<usize>),
    ) -> io::Result<()> {
        let page_bytes = rustix::param::page_size();
        let mut entries = vec![0_u64; READ_ENTRIES.min(part.len() / page_bytes)];
        let mut offset = part.start;
        while offset < part.end {
            entries.truncate((part.end - offset) / page_bytes);
            let position = (mapping.address() + offset) / page_bytes * size_of::<u64>();
            self.file.read_exact_at(entries.as_mut_bytes(), position as u64)?;
            for entry in &entries {
                if may_be_copy(*entry) {
                    report(offset..offset + page_bytes);
                }
                offset += page_bytes;
            }
        }
        Ok(())
    }
}

fn may_be_copy(entry: u64) -> bool {
    entry & SWAPPED != 0 || entry & (PRESENT | OF_FILE) == PRESENT
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Finder;
    use crate::finder::{Method, OpenPages};
    use crate::format::PAGE_BYTES;

    const FALSE_MAPS: [&str; 3] = ["/dev/null", "/dev/zero", "/dev/urandom"];

    #[test]
    fn only_an_absent_page_or_one_of_the_file_is_passed_over() {
        assert!([PRESENT, SWAPPED, SWAPPED | OF_FILE].into_iter().all(may_be_copy));
        assert!(![0, PRESENT | OF_FILE].into_iter().any(may_be_copy));
    }

    #[test]
    fn a_map_that_says_nothing_true_is_refused() {
        for path in FALSE_MAPS {
            assert!(Pagemap::probe(File::open(path).unwrap()).is_err(), "{path}");
        }
    }

    #[test]
    fn everything_is_compared_once_the_map_fails() {
        for path in &FALSE_MAPS[..2] {
            let Ok(mut pagemap) = Pagemap::open() else {
                return eprintln!("SKIPPED: no page map");
            };
            pagemap.file = File::open(path).unwrap();
            let view = Mapping::private(GRAIN_BYTES, 0).unwrap();
            let mut open = OpenPages::new(Method::Pagemap(pagemap.into()), &view).unwrap();
            assert_eq!(
                open.find(&view, GRAIN_BYTES).unwrap().count(),
                GRAIN_BYTES / PAGE_BYTES
            );
            assert_eq!(open.finder(), Finder::Compare);
        }
    }

    #[test]
    fn it_shows_the_written_pages_and_not_those_that_were_read() {
        let Ok(pagemap) = Pagemap::open() else {
            return eprintln!("SKIPPED: no page map");
        };
        let border = READ_ENTRIES * PAGE_BYTES;
        let (mut image, mut view) = Mapping::twins(border + 2 * GRAIN_BYTES, 0).unwrap();
        view.allow_writes().unwrap();
        image.bytes_mut().fill(1);
        assert!(view.bytes() == image.bytes());
        let written = [0, border - GRAIN_BYTES, border, border + GRAIN_BYTES];
        for offset in written {
            view.bytes_mut()[offset] = 2;
        }
        let mut found = Vec::new();
        pagemap
            .scan(&view, view.len(), |page| found.push(page.start))
            .unwrap();
        assert_eq!(found, written);
    }
}
