//! A read-only view of a medium as it will be after the replay of its redo log.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use super::batch::Entry;
use super::pieces::{Mark, Pieces};
use crate::media::check_range;
use crate::{Media, MediaError, Persistence};

pub(super) struct View {
    media: Arc<dyn Media>,
    len: u64,
    /// The bytes in the log by their offset, without overlaps.
    logged: BTreeMap<u64, Vec<u8>>,
}

impl View {
    pub(super) fn new(media: Arc<dyn Media>, len: u64, entries: &[Entry<'_>]) -> Self {
        let mut logged = BTreeMap::new();
        let mut known = Pieces::default();
        // Newest first; older entries only fill the gaps.
        for Entry { at, bytes, .. } in entries.iter().rev() {
            let end = at.saturating_add(bytes.len() as u64);
            let mut keep = |gap: Range<u64>| {
                let piece = |place: u64| usize::try_from(place - at).expect("it lies in memory");
                if !gap.is_empty() {
                    logged.insert(gap.start, bytes[piece(gap.start)..piece(gap.end)].to_vec());
                }
            };
            let mut gap = *at;
            for (part, _) in known.parts(*at..end) {
                keep(gap..part.start);
                gap = part.end;
            }
            keep(gap..end);
            known.mark(*at..end, Mark::Logged);
        }
        Self { media, len, logged }
    }
}

impl Media for View {
    fn len(&self) -> u64 {
        self.len
    }

    fn persistence(&self) -> Persistence {
        self.media.persistence()
    }

    fn describe(&self) -> String {
        self.media.describe()
    }

    fn store(&self, at: u64, bytes: &[u8]) -> Result<(), MediaError> {
        let (len, source) = (bytes.len() as u64, io::ErrorKind::ReadOnlyFilesystem.into());
        Err(MediaError::Store { at, len, source })
    }

    fn load(&self, at: u64, into: &mut [u8]) -> Result<(), MediaError> {
        let end = at.saturating_add(into.len() as u64);
        check_range(at, into.len() as u64, self.len)?;
        self.media.load(at, into)?;
        let before = self.logged.range(..at).next_back();
        for (begin, bytes) in before.into_iter().chain(self.logged.range(at..end)) {
            let known = (*begin).max(at)..(begin + bytes.len() as u64).min(end);
            if !known.is_empty() {
                let part = |from: u64| {
                    let offset = |at: u64| usize::try_from(at - from).expect("it lies in memory");
                    offset(known.start)..offset(known.end)
                };
                into[part(at)].copy_from_slice(&bytes[part(*begin)]);
            }
        }
        Ok(())
    }

    fn receive(&self, at: u64, len: u64, _: BorrowedFd<'_>) -> Result<Option<io::Result<usize>>, MediaError> {
        check_range(at, len, self.len).map(|()| None)
    }

    fn zero(&self, at: u64, _: u64) -> Result<(), MediaError> {
        self.store(at, &[])
    }

    fn flush(&self) -> io::Result<()> {
        self.media.flush()
    }
}
