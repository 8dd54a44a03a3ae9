//! Lends a caller's memory while a save passes through it.

use std::cell::OnceCell;
use std::ops::Range;

use bytes::Bytes;

use super::{Buffer, COPIED_BYTES, Registered, segments};

/// The buffers of one save. It holds only those of the last write, so a segment is deregistered as
/// soon as the adapters have sent it.
#[derive(Default)]
pub struct Lender {
    buffers: Vec<Buffer>,
    /// The process's private mappings of files; `None` if the system does not tell.
    files: OnceCell<Option<Vec<Range<usize>>>>,
}

impl Lender {
    /// The buffers for a write of these ranges. Memory that is better copied has none.
    pub fn lend<'a>(&mut self, ranges: impl IntoIterator<Item = (&'a Bytes, Range<usize>)>) -> &[Buffer] {
        let last = std::mem::take(&mut self.buffers);
        for (whole, range) in ranges {
            for segment in segments(whole, range) {
                let known = last.iter().find(|buffer| buffer.contains(&segment)).cloned();
                let buffer = known.or_else(|| Registered::find(&segment)).or_else(|| {
                    let is_worth_it = whole.len() > COPIED_BYTES && !self.may_be_private_file(&segment);
                    is_worth_it.then(|| Buffer::lent(segment, false))
                });
                self.buffers.extend(buffer);
            }
        }
        &self.buffers
    }

    /// To pin a page of such a mapping, Linux replaces it by a private copy, which stays. A large
    /// file could use up the memory that way.
    fn may_be_private_file(&self, bytes: &[u8]) -> bool {
        let files = self.files.get_or_init(|| {
            let listed = std::fs::read("/proc/self/maps").ok()?;
            Some(
                String::from_utf8_lossy(&listed)
                    .lines()
                    .filter_map(private_file)
                    .collect(),
            )
        });
        let start = bytes.as_ptr().addr();
        let overlaps = |file: &Range<usize>| file.start < start + bytes.len() && start < file.end;
        files.as_ref().is_none_or(|files| files.iter().any(overlaps))
    }
}

/// The addresses in a line of proc_pid_maps(5), if it is a private mapping with an inode.
fn private_file(line: &str) -> Option<Range<usize>> {
    let mut fields = line.split_ascii_whitespace();
    let (start, end) = fields.next()?.split_once('-')?;
    let address = |text| usize::from_str_radix(text, 16).ok();
    (fields.next()?.ends_with('p') && fields.nth(2)? != "0").then_some(address(start)?..address(end)?)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::SEGMENT_BYTES;
    use super::*;

    #[test]
    fn a_segment_is_lent_once_and_only_while_it_is_written() {
        let (whole, mut lender) = (Bytes::from(vec![0; SEGMENT_BYTES + 9]), Lender::default());
        let first = Arc::downgrade(&lender.lend([(&whole, 0..9)])[0].0);
        assert_eq!(lender.lend([(&whole, 9..SEGMENT_BYTES + 1)]).len(), 2);
        assert_eq!(first.strong_count(), 1);
        assert_eq!(lender.lend([(&whole, SEGMENT_BYTES + 1..whole.len())]).len(), 1);
        assert_eq!(first.strong_count(), 0);
        drop(lender);
        assert!(whole.is_unique());
    }

    #[test]
    fn short_memory_and_private_mappings_of_files_are_not_lent() {
        static IN_PROGRAM: [u8; COPIED_BYTES + 1] = [1; COPIED_BYTES + 1];
        for whole in [
            Bytes::from(vec![1; COPIED_BYTES]),
            Bytes::from_static(&IN_PROGRAM),
        ] {
            assert!(Lender::default().lend([(&whole, 0..9)]).is_empty());
        }
    }
}
