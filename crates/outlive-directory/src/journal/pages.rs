//! Shortens the record of a write to the bytes that it changes. No system call is made here.
//!
//! Databases rewrite a whole page of their log for a few new bytes. So the owner remembers the
//! pages that it has recorded last, and records only where a write differs from them.
//!
//! Every remembered byte is in a record that follows the beginning of the newest snapshot, and no
//! later record has changed it. Each reader applies that record before the shortened one. So the
//! result depends neither on this host's disk, nor on the moment at which a snapshot read the file.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::change::{Change, FileId};

const PAGE_BYTES: usize = 4096;
/// Pages in each of the two generations: 8 MiB in all.
const GENERATION_PAGES: usize = 1024;
/// A longer write is recorded whole and not remembered, so that bulk data is not copied again.
const LONGEST_WRITE_BYTES: usize = 32 << 10;
/// Bytes are compared in steps of this size. Leaving out fewer would not pay for another record.
const STEP_BYTES: usize = 32;

/// The known beginning of each page, by file and number of the page.
type Generation = BTreeMap<(FileId, u64), Vec<u8>>;

/// The pages that were recorded last. When the young generation is full, it replaces the old one.
#[derive(Default)]
pub(super) struct Pages {
    young: Generation,
    old: Generation,
}

impl Pages {
    /// Call this for each change that is recorded, in their order. Returns records that have the
    /// same effect and take less room, if there are any. None of them spans two pages.
    pub(super) fn shorten<'a>(&mut self, change: &Change<'a>) -> Option<Vec<Change<'a>>> {
        match *change {
            Change::Write {
                file,
                offset,
                bytes,
                time,
            } if (1..=LONGEST_WRITE_BYTES).contains(&bytes.len()) => {
                let mut changed = self.overwrite(file, offset, bytes);
                if changed.is_empty() {
                    // The file's time changes all the same.
                    changed.push(0..1);
                }
                let parts = changed.into_iter().map(|range| Change::Write {
                    file,
                    offset: offset + range.start as u64,
                    bytes: &bytes[range],
                    time,
                });
                let parts: Vec<_> = parts.collect();
                let room: usize = parts.iter().map(Change::record_bytes).sum();
                return (room < change.record_bytes()).then_some(parts);
            }
            Change::Write {
                file, offset, bytes, ..
            } => self.forget(file, offset..offset + bytes.len() as u64),
            Change::Zero {
                file, offset, length, ..
            } => self.forget(file, offset..offset + length),
            Change::Size { file, size, .. } => self.forget(file, size..u64::MAX),
            // These change no contents, and an owner never uses a file's number again.
            Change::Create { .. }
            | Change::Link { .. }
            | Change::Remove { .. }
            | Change::Rename { .. }
            | Change::Permissions { .. }
            | Change::Times { .. }
            | Change::Attribute { .. } => {}
        }
        None
    }

    /// Remembers a write. Returns the ranges of `bytes` that were not known to be there.
    fn overwrite(&mut self, file: FileId, offset: u64, bytes: &[u8]) -> Vec<Range<usize>> {
        let (mut changed, mut done) = (Vec::new(), 0);
        while done < bytes.len() {
            let at = offset + done as u64;
            let start = usize::try_from(at % PAGE_BYTES as u64).expect("less than a page");
            let new = &bytes[done..bytes.len().min(done + PAGE_BYTES - start)];
            let page = self.page(file, at / PAGE_BYTES as u64);
            let ranges = differences(page.get(start..).unwrap_or_default(), new);
            changed.extend(ranges.into_iter().map(|it| done + it.start..done + it.end));
            if start <= page.len() {
                let (within, behind) = new.split_at(new.len().min(page.len() - start));
                page[start..][..within.len()].copy_from_slice(within);
                page.reserve_exact(PAGE_BYTES - page.len());
                page.extend_from_slice(behind);
            }
            done += new.len();
        }
        changed
    }

    /// What is known of a page, which is in the young generation afterwards.
    fn page(&mut self, file: FileId, number: u64) -> &mut Vec<u8> {
        if self.young.len() >= GENERATION_PAGES {
            self.old = std::mem::take(&mut self.young);
        }
        let entry = self.young.entry((file, number));
        entry.or_insert_with_key(|key| self.old.remove(key).unwrap_or_default())
    }

    /// Forgets the pages that these bytes touch.
    fn forget(&mut self, file: FileId, bytes: Range<u64>) {
        let pages = (file, bytes.start / PAGE_BYTES as u64)..(file, bytes.end.div_ceil(PAGE_BYTES as u64));
        for generation in [&mut self.young, &mut self.old] {
            generation.extract_if(pages.clone(), |_, _| true).for_each(drop);
        }
    }
}

/// The ranges in which `new` differs from `old`, or goes beyond it.
fn differences(old: &[u8], new: &[u8]) -> Vec<Range<usize>> {
    let known = old.len().min(new.len());
    let steps = (0..known)
        .step_by(STEP_BYTES)
        .map(|at| at..known.min(at + STEP_BYTES));
    let differing = steps.filter(|step| old[step.clone()] != new[step.clone()]);
    let mut ranges: Vec<Range<usize>> = Vec::new();
    for range in differing.chain((known < new.len()).then_some(known..new.len())) {
        match ranges.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => ranges.push(range),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::Time;

    fn write(file: usize, offset: usize, bytes: &[u8]) -> Change<'_> {
        Change::Write {
            file: FileId(file as u64),
            offset: offset as u64,
            bytes,
            time: Time::default(),
        }
    }

    fn apply(contents: &mut Vec<u8>, change: &Change<'_>) {
        let index = |number| usize::try_from(number).unwrap();
        let (start, bytes) = match *change {
            Change::Write { offset, bytes, .. } => (index(offset), bytes.to_vec()),
            Change::Zero { offset, length, .. } => (index(offset), vec![0; index(length)]),
            Change::Size { size, .. } => return contents.resize(index(size), 0),
            _ => unreachable!("only contents change"),
        };
        contents.resize(contents.len().max(start + bytes.len()), 0);
        contents[start..][..bytes.len()].copy_from_slice(&bytes);
    }

    #[test]
    fn shortened_records_have_the_same_effect_on_any_earlier_contents() {
        let mut shortened = 0;
        for seed in 0..40 {
            let (mut random, mut pages) = (fastrand::Rng::with_seed(seed), Pages::default());
            let mut whole = [(); 2].map(|()| vec![random.u8(..); random.usize(..20_000)]);
            let mut short = whole.clone();
            for step in 0..200 {
                let (number, time) = (random.usize(..2), Time::default());
                let at = random.usize(..4) * PAGE_BYTES + random.usize(..2) * random.usize(..PAGE_BYTES);
                let lengths = [PAGE_BYTES, 2 * PAGE_BYTES, random.usize(1..9000), 40_000];
                let mut bytes = vec![7; lengths[random.usize(..4)]];
                *random.choice(&mut bytes).unwrap() = random.u8(6..9);
                let (file, offset, length) = (FileId(number as u64), at as u64, random.u64(..5000));
                let change = match random.u8(..10) {
                    0 => Change::Size {
                        file,
                        size: offset,
                        time,
                    },
                    1 => Change::Zero {
                        file,
                        offset,
                        length,
                        time,
                    },
                    _ => write(number, at, &bytes),
                };
                apply(&mut whole[number], &change);
                let parts = pages.shorten(&change).inspect(|_| shortened += 1);
                for part in parts.unwrap_or(vec![change]) {
                    apply(&mut short[number], &part);
                }
                assert!(short == whole, "seed {seed}, step {step}");
            }
        }
        assert!(shortened > 1000, "{shortened}");
    }

    #[test]
    fn a_page_in_use_stays_while_others_pass_through_bounded_memory() {
        let (mut pages, bytes) = (Pages::default(), [7; PAGE_BYTES]);
        assert_eq!(pages.shorten(&write(2, 0, &bytes)), None);
        for page in 0..5 * GENERATION_PAGES {
            assert_eq!(pages.shorten(&write(3, page * PAGE_BYTES, &bytes)), None);
            assert!(pages.young.len() + pages.old.len() <= 2 * GENERATION_PAGES);
            if page % 500 == 0 {
                assert_eq!(pages.shorten(&write(2, 0, &bytes)), Some(vec![write(2, 0, &[7])]));
            }
        }
        let (file, size, time) = (FileId(3), 0, Time::default());
        pages.shorten(&Change::Size { file, size, time });
        assert_eq!(pages.young.len() + pages.old.len(), 1);
    }
}
