//! Small stores that stay in memory, so that repeating them gives the disk no work.
//!
//! Loads see them like any other store. They reach the backend before anything else changes or
//! persists their bytes, and are lost if the process ends before that.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use crate::locks::lock;
use crate::{Media, MediaError};

/// Four for each connection that a unit admits by default. Further stores go to the backend.
const MOST_STORES: usize = 4096;

/// By the address of the first byte. No two overlap.
type Stores = BTreeMap<u64, Arc<[u8]>>;

#[derive(Default)]
pub(crate) struct Deferred {
    /// Never locked during a call to the backend.
    stores: Mutex<Stores>,
    /// Held while stores go to the backend, so that none of them overwrites a later store there.
    writing: Mutex<()>,
    /// Spares the lock while there are no stores.
    is_used: AtomicBool,
}

impl Deferred {
    /// Returns false if the store must go to the backend instead.
    pub(crate) fn keep(&self, at: u64, bytes: &[u8]) -> bool {
        let mut stores = lock(&self.stores);
        let fits = match overlapping(&stores, span(at, bytes)).next() {
            Some((start, kept)) => span(*start, kept) == span(at, bytes),
            None => !bytes.is_empty() && stores.len() < MOST_STORES,
        };
        if fits {
            stores.insert(at, bytes.into());
            self.is_used.store(true, Ordering::Release);
        }
        fits
    }

    pub(crate) fn load(&self, media: &dyn Media, at: u64, into: &mut [u8]) -> Result<(), MediaError> {
        // Before the backend is read, because a store may move there meanwhile.
        let stores = self.within(span(at, into));
        let covers = |kept: Range<u64>| kept.start <= at && span(at, into).end <= kept.end;
        if !stores.iter().any(|(start, kept)| covers(span(*start, kept))) {
            media.load(at, into)?;
        }
        let index = |offset| usize::try_from(offset).expect("inside a buffer");
        for (start, kept) in stores {
            let from = &kept[index(at.saturating_sub(start))..];
            let to = &mut into[index(start.saturating_sub(at))..];
            let len = from.len().min(to.len());
            to[..len].copy_from_slice(&from[..len]);
        }
        Ok(())
    }

    /// Moves the stores that touch `range` to the backend.
    pub(crate) fn write_out(&self, media: &dyn Media, range: Range<u64>) -> Result<(), MediaError> {
        if self.within(range.clone()).is_empty() {
            return Ok(());
        }
        let _writing = lock(&self.writing);
        for (at, kept) in self.within(range) {
            media.store(at, &kept)?;
            let mut stores = lock(&self.stores);
            if stores.get(&at) == Some(&kept) {
                stores.remove(&at);
                self.is_used.store(!stores.is_empty(), Ordering::Release);
            }
        }
        Ok(())
    }

    fn within(&self, range: Range<u64>) -> Vec<(u64, Arc<[u8]>)> {
        if !self.is_used.load(Ordering::Acquire) {
            return Vec::new();
        }
        let stores = lock(&self.stores);
        let found = overlapping(&stores, range).map(|(at, kept)| (*at, Arc::clone(kept)));
        found.collect()
    }
}

fn overlapping(stores: &Stores, range: Range<u64>) -> impl Iterator<Item = (&u64, &Arc<[u8]>)> {
    let earlier = stores.range(..range.end).rev();
    earlier.take_while(move |(at, kept)| span(**at, kept).end > range.start)
}

fn span(at: u64, bytes: &[u8]) -> Range<u64> {
    at..at.saturating_add(bytes.len() as u64)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use crate::superblock::MIN_MEDIA_LEN;
    use crate::{FileMedia, Medium};

    #[test]
    fn a_deferred_store_is_read_like_any_other_and_reaches_the_file_only_when_it_must() {
        const AT: u64 = 1 << 16;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("m");
        let medium = Medium::new(Box::new(FileMedia::open(&path, Some(MIN_MEDIA_LEN)).unwrap().0));
        let file = std::fs::File::open(&path).unwrap();
        let expect = |loaded: &[u8; 6], in_file: &[u8; 6]| {
            let mut found = [0; 6];
            file.read_exact_at(&mut found, AT).unwrap();
            assert_eq!(&found, in_file);
            for part in (0..6).flat_map(|start| (start..=6).map(move |end| start..end)) {
                let mut found = vec![b'?'; part.len()];
                medium.load(AT + part.start as u64, &mut found).unwrap();
                assert_eq!(found, loaded[part]);
            }
        };
        medium.store(AT, b"......").unwrap();
        for (at, bytes) in [(1, b"xx"), (1, b"ab"), (4, b"cd")] {
            medium.store_deferred(AT + at, bytes).unwrap();
        }
        medium.store(AT + 3, b"-").unwrap();
        expect(b".ab-cd", b"...-..");
        medium.store_deferred(AT + 2, b"ef").unwrap();
        expect(b".aefcd", b".aef..");
        medium.zero(AT + 5, 1).unwrap();
        expect(b".aefc\0", b".aefc\0");
        medium.store_deferred(AT, b"g").unwrap();
        medium.settle().unwrap();
        expect(b"gaefc\0", b"gaefc\0");
        assert!(medium.store_deferred(MIN_MEDIA_LEN, b"h").is_err());
    }
}
