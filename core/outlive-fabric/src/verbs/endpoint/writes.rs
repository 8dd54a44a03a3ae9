//! Writes, whose bytes the adapter takes from their buffer if it can, or else from a copy.

use std::borrow::Cow;
use std::io::{self, IoSlice};

use super::held::HeldOp;
use super::{CHAINED_BYTES, Kind, Requester, VerbsEndpoint, WORD};
use crate::verbs::lending::{Borrowed, Buffer};
use crate::verbs::requests::{Request, RequestKind};
use crate::verbs::sys::Work;
use crate::verbs::sys::chain::Local;
use crate::verbs::totals::count_copy;
use crate::{FabricError, OpId, RemoteKey};

/// A write borrows only among its first so many sources, since each takes a place in the queue.
pub(super) const BORROWING_SOURCES: usize = 24;

/// Consecutive bytes of a write.
pub(super) enum Source<'a> {
    Borrowed(Borrowed),
    /// They pass through the staging memory.
    Staged(Cow<'a, [u8]>),
}

impl Source<'_> {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Borrowed(borrowed) => borrowed.len(),
            Self::Staged(bytes) => bytes.len(),
        }
    }

    /// The bytes of staging memory that it needs.
    pub(super) fn staged(&self) -> usize {
        match self {
            Self::Borrowed(_) => 0,
            Self::Staged(bytes) => bytes.len(),
        }
    }

    /// Replaces a caller's memory by a copy.
    pub(super) fn end_loan(&mut self) {
        if let Self::Borrowed(borrowed) = self
            && let Some(bytes) = borrowed.lent()
        {
            *self = Source::Staged(bytes.into()).into_owned();
        }
    }

    fn into_owned(self) -> Source<'static> {
        count_copy(self.staged());
        match self {
            Self::Borrowed(borrowed) => Source::Borrowed(borrowed),
            Self::Staged(bytes) => Source::Staged(bytes.into_owned().into()),
        }
    }
}

impl VerbsEndpoint {
    /// Borrows what lies in one of the `buffers`.
    pub(super) fn sources<'a>(&self, parts: &'a [IoSlice<'_>], buffers: &[Buffer]) -> Vec<Source<'a>> {
        let mut sources = Vec::new();
        for part in parts {
            let mut rest: &[u8] = part;
            while !rest.is_empty() {
                // Only a staged word is written atomically.
                let may_borrow = rest.len() > WORD && sources.len() < BORROWING_SOURCES;
                let pinner = self.pinner.as_ref().filter(|_| may_borrow);
                let borrowed = buffers.iter().find_map(|buffer| buffer.borrow(rest, pinner?));
                let source = borrowed.map_or(Source::Staged(rest.into()), Source::Borrowed);
                rest = &rest[source.len()..];
                sources.push(source);
            }
        }
        sources
    }

    pub(super) fn write(
        &mut self,
        key: RemoteKey,
        mut offset: u64,
        sources: Vec<Source<'_>>,
    ) -> Result<OpId, FabricError> {
        self.check_alive()?;
        let len: usize = sources.iter().map(Source::len).sum();
        let staged: usize = sources.iter().map(Source::staged).sum();
        if self.must_hold(staged) {
            let sources = sources.into_iter().map(Source::into_owned).collect();
            return self.hold(HeldOp::Write(key, offset, sources));
        }
        self.await_window()?;
        if let Err(refusal) = self.check(key, true, offset, len as u64) {
            return Ok(self.push(Kind::Refused(refusal), None));
        }
        let place = (staged > 0).then(|| self.place(staged)).transpose()?;
        self.post_request(Request {
            kind: RequestKind::Write,
            key,
            offset,
            len: len as u64,
        })?;
        // The staged bytes that are not posted yet. Neighbours go in one operation.
        let (mut start, mut end) = (place.unwrap_or(0), place.unwrap_or(0));
        for source in sources {
            match source {
                Source::Staged(bytes) => {
                    self.staging.store(end, &bytes);
                    end += bytes.len();
                }
                Source::Borrowed(borrowed) => {
                    offset = self.write_staged(key, offset, start, end - start)?;
                    start = end;
                    offset = self.write_from(key, offset, borrowed.local(), None)?;
                    self.borrowed.push_back((self.posted, borrowed));
                }
            }
        }
        self.write_staged(key, offset, start, end - start)?;
        let op = self.push(Kind::Write(self.placed()), place.map(|at| (at, staged)));
        if self.requester.as_ref().is_some_and(Requester::is_doorbell_due) {
            self.cover()?;
        } else if len > CHAINED_BYTES {
            self.submit()?;
        }
        Ok(op)
    }

    /// See [`Endpoint::end_loans`](crate::Endpoint::end_loans).
    pub(super) fn return_lent_memory(&mut self) -> Result<(), FabricError> {
        self.held.end_loans();
        if self
            .borrowed
            .iter()
            .all(|(_, borrowed)| borrowed.lent().is_none())
        {
            return Ok(());
        }
        // An adapter repeats a write from its memory until the other one answers.
        Err(self.halt(&io::Error::other(
            "a write from the caller's memory was not answered in time",
        )))
    }

    fn write_staged(
        &mut self,
        key: RemoteKey,
        offset: u64,
        at: usize,
        len: usize,
    ) -> Result<u64, FabricError> {
        if len == 0 {
            return Ok(offset);
        }
        let word = (len == WORD).then(|| {
            let mut word = [0; WORD];
            self.staging.load(at, &mut word);
            word
        });
        self.write_from(key, offset, self.staging.local(at, len), word)
    }

    /// Posts all of `rest` or, after an error, nothing. Returns the offset behind it. `word` has
    /// the same bytes, if they are to be written atomically.
    fn write_from(
        &mut self,
        key: RemoteKey,
        offset: u64,
        mut rest: Local,
        word: Option<[u8; WORD]>,
    ) -> Result<u64, FabricError> {
        let total = rest.len() as u64;
        for (remote, len) in self.pieces(key, offset, total)? {
            let local = rest.split_to(len);
            // An adapter may place a write before it answers a read that was posted earlier.
            let behind_reads = self.last_read > self.ended;
            let is_word = len == WORD && remote.address.is_multiple_of(WORD as u64);
            let work = match word {
                Some(value) if self.offer.publish && is_word && !behind_reads => Work::Publish { value },
                _ => Work::Write { local, behind_reads },
            };
            self.posted += 1;
            self.queue.post(work, remote, self.posted);
            self.uncovered = Some(remote);
        }
        Ok(offset + total)
    }
}
