//! The one writer of a store. It reads the journals and copies snapshots in turns, so that a large
//! snapshot does not hold the journal back.

use std::time::{Duration, Instant};

use outlive::group::Manifest;
use outlive_layout::recognise::{self, FILE_LIST, SNAPSHOT_HEAD_BYTES};

use super::capture::{Capture, Images, State};
use super::clock::Clock;
use super::report::Report;
use super::sweep::{Sweep, Swept};
use super::tail::{Break, Tail};
use super::{Event, Job, Summary, now_ms};
use crate::family::{self, Member};
use crate::format::frame::Kind;
use crate::format::{Content, Entry, Head, History, Id, Part, Track};
use crate::store::uploads::Uploads;
use crate::store::{heads, index};
use crate::{Error, Result};

/// Longest turn of the journals, and of the snapshots.
const TURNS: (Duration, Duration) = (Duration::from_millis(400), Duration::from_millis(100));
/// A snapshot that only sums the journal up is copied once the journal is this part of the base.
/// That bounds the work of a restore, and spares small changes from travelling twice.
const JOURNAL_SHARE: u64 = 8;
/// It is also copied after this time, because only whole spans expire.
const LONGEST_SPAN_MS: u64 = 24 * 3600 * 1000;
/// Captures that may fail in a row before that is an error.
const MOST_FAILURES: u32 = 16;

pub(super) struct Writer<'a> {
    job: &'a Job<'a>,
    report: &'a Report,
    clock: Clock,
    number: u64,
    head: Head,
    uploads: Uploads,
    /// The named region first.
    tails: Vec<Tail>,
    capture: Option<Capture>,
    images: Images,
    failures: u32,
    /// The next object's id at the last commit.
    committed: Id,
    /// Damage was found below this id, so no new span builds on those objects.
    trusted_from: Id,
    has_checked: bool,
}

/// The result of one round.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Round {
    /// More work is waiting.
    Busy,
    /// A new span is committed.
    Captured,
    /// The current span has everything that the regions had.
    CaughtUp,
}

impl<'a> Writer<'a> {
    /// Fences the store's last writer, and goes on where that one was.
    pub(super) fn claim(job: &'a Job<'a>, report: &'a Report) -> Result<Self> {
        job.refuse_rival()?;
        let clock = Clock::checked(job)?;
        let (number, mut head) = heads::claim(job.store, job.name, now_ms)?;
        report.committed(&head);
        if head.tracks.is_empty() {
            head.tracks.push(Track::default());
        }
        let uploads = Uploads::new(job.store, number);
        Ok(Self {
            tails: head
                .tracks
                .drain(..)
                .map(|track| Tail::new(job.session, job.name, track))
                .collect(),
            committed: uploads.next_id(),
            job,
            report,
            clock,
            number,
            head,
            uploads,
            capture: None,
            images: Images::new(),
            failures: 0,
            trusted_from: Id::NONE,
            has_checked: false,
        })
    }

    /// What the backup has, if this is called right after a commit.
    pub(super) fn summary(&self) -> Option<Summary> {
        let span = self.head.current.as_ref()?;
        Some(Summary {
            until_ms: span.until_ms,
            regions: span.parts.len(),
        })
    }

    /// Stops reporting the commits that the region has lost.
    pub(super) fn accept_loss(&mut self) {
        self.head.history.forget_loss_before(u64::MAX);
    }

    pub(super) fn kept_from_ms(&self) -> u64 {
        self.head.kept_from_ms
    }

    /// The size of the journal, if all changes pass through it. Otherwise 0.
    pub(super) fn buffered_bytes(&self) -> u64 {
        let span = self.head.current.as_ref().filter(|span| span.content.sums_up());
        span.map_or(0, |_| self.tails[0].shape.journal_bytes)
    }

    pub(super) fn has_news(&self) -> bool {
        self.uploads.next_id() != self.committed || self.tails.iter().any(Tail::has_unstored)
    }

    pub(super) fn round(&mut self) -> Result<Round> {
        let began = Instant::now();
        while !self.read_journals()? && began.elapsed() < TURNS.0 {}
        if self.capture.is_none() && self.wants_span()? {
            self.capture = self.begin_capture()?;
        } else if self.capture.is_none() && self.tails.iter().all(|tail| tail.is_at_end) {
            return Ok(Round::CaughtUp);
        }
        self.copy()
    }

    pub(super) fn commit(&mut self) -> Result<()> {
        self.flush()?;
        self.uploads.finish()?;
        self.clock.recheck(self.job)?;
        self.head.tracks = self.tails.iter().map(|tail| tail.track.clone()).collect();
        let committed = heads::commit(self.job.store, self.number + 1, &self.head);
        if matches!(committed, Err(Error::Damaged(_))) && heads::are_gone(self.job.store) {
            self.remove_uncommitted()?;
        }
        committed?;
        self.report.committed(&self.head);
        (self.number, self.committed) = (self.number + 1, self.uploads.next_id());
        Ok(())
    }

    /// In a store that was emptied, these objects would pass for half of another backup.
    fn remove_uncommitted(&self) -> Result<()> {
        let (first, store) = (self.committed, self.job.store);
        let numbers = first.number..self.uploads.next_id().number;
        let objects: Vec<_> = numbers.map(|number| Id { number, ..first }).collect();
        store.wait(store.objects().delete(&objects))
    }

    /// Commits for the last time.
    pub(super) fn close(&mut self) -> Result<()> {
        self.head.is_closed = true;
        self.commit()
    }

    /// Commits for the last time, and removes what has expired.
    pub(super) fn close_and_sweep(&mut self) -> Result<Swept> {
        self.head.is_closed = true;
        self.expire()?.run()
    }

    /// Takes a sweep's findings for the next commit. Returns whether the present state is damaged,
    /// so that the next rounds copy all of it anew.
    pub(super) fn heed(&mut self, swept: Swept) -> bool {
        (self.head.checked, self.has_checked) = (swept.checked, true);
        let Some((_, what)) = swept.present.filter(|(id, _)| *id >= self.trusted_from) else {
            return false;
        };
        (self.job.tell)(Event::Renewing(what));
        (self.capture, self.images) = Default::default();
        self.trusted_from = self.uploads.next_id();
        self.tails.iter_mut().for_each(|tail| tail.must_begin = true);
        true
    }

    /// Commits without the expired spans. Returns the work of removing what is no longer needed.
    pub(super) fn expire(&mut self) -> Result<Sweep> {
        if let (Some(keep_for), Some(current)) = (self.job.keep_for, &self.head.current) {
            // The owner's clock must agree, so that one wrong clock cannot remove the past.
            let commit_ms = current
                .parts
                .iter()
                .map(|part| part.reach.time_ms())
                .max()
                .unwrap_or(0);
            let limit_ms = now_ms()
                .min(commit_ms)
                .saturating_sub(u64::try_from(keep_for.as_millis()).unwrap_or(u64::MAX));
            // The last state before the limit stays, also if a gap follows it.
            let times = self.head.kept_from_ms..=limit_ms;
            let old = match index::leaves(self.job.store, &self.head.earlier, &times) {
                // The sweep reports the damage. It must not stop new commits, and can expire, too.
                Err(Error::Damaged(_)) => self.head.earlier.clone(),
                old => old?,
            };
            let begins = old.iter().map(|span| span.first).chain([current.from_ms]);
            let kept_from_ms = begins
                .filter(|from_ms| *from_ms <= limit_ms)
                .fold(self.head.kept_from_ms, u64::max);
            self.head.earlier.retain(|entry| entry.last >= kept_from_ms);
            self.head.lost.retain(|(_, last)| *last >= kept_from_ms);
            self.head.doubts.retain(|(_, last, _)| *last >= kept_from_ms);
            self.head.history.forget_loss_before(kept_from_ms);
            self.head.kept_from_ms = kept_from_ms;
        }
        self.commit()?;
        Ok(Sweep {
            store: self.job.store.clone(),
            head: self.head.clone(),
            drafts: self
                .capture
                .iter()
                .flat_map(|capture| capture.spans.clone())
                .collect(),
            images: self.images.values().cloned().collect(),
            below: self.committed,
            is_first: !self.has_checked,
        })
    }

    /// Reads a batch of each journal. Returns whether all are at their end.
    fn read_journals(&mut self) -> Result<bool> {
        self.read_from(0)?;
        Ok(self.tails.iter().all(|tail| tail.is_at_end))
    }

    fn read_from(&mut self, mut at: usize) -> Result<()> {
        while at < self.tails.len() {
            match self.read(at) {
                Err(Error::Region(outlive::Error::NoSuchRegion { .. })) if at > 0 => {
                    self.flush()?;
                    self.tails.remove(at);
                }
                read => at += read.map(|()| 1)?,
            }
        }
        Ok(())
    }

    fn read(&mut self, at: usize) -> Result<()> {
        let mut parts = self.head.current.iter().flat_map(|span| &span.parts);
        let own = parts.find(|part| part.chain == self.tails[at].track.chain);
        if let Some(why) = self.tails[at].read(own.map_or(0, |part| part.until_ms))? {
            self.flush()?;
            let tail = &mut self.tails[at];
            let was_known = at == 0 && self.head.current.is_some();
            if let (0, Some(span)) = (at, &self.head.current) {
                let history = &mut self.head.history;
                if why == Break::OtherRegion {
                    *history = History::default();
                } else if why == Break::Diverged && tail.region()?.relate(&history.committed())?.is_missing()
                {
                    history.lose(span.until_ms);
                }
            }
            tail.begin(why)?;
            match why {
                Break::OtherRegion if was_known => (self.job.tell)(Event::Replaced),
                Break::Diverged if was_known => (self.job.tell)(Event::WentBack),
                _ => {}
            }
        }
        if at == 0
            && let Some(commits) = self.tails[0].look.commits()
        {
            self.head.history.observe(&commits);
        }
        self.note_losses(at);
        if self.tails[at].is_full(self.tails.len()) {
            self.tails[at].flush(&mut self.uploads)?;
        }
        self.advance(at);
        if let Some(capture) = &mut self.capture {
            capture.note_read(&self.tails[at]);
        }
        Ok(())
    }

    /// Makes a gap of what a region has given up, and notes what is in doubt. Call this before the
    /// spans advance over it.
    fn note_losses(&mut self, at: usize) {
        let known_ms = self.head.current.as_ref().map_or(0, |span| span.until_ms);
        for doubt in self.tails[at].doubts.drain(..) {
            self.head.doubt(known_ms + 1, now_ms(), doubt);
        }
        for (before_ms, after_ms) in self.tails[at].losses.drain(..) {
            let before_ms = before_ms.max(known_ms);
            if before_ms > 0 && before_ms + 1 < after_ms {
                self.head.lost.push((before_ms + 1, after_ms - 1));
                self.head.lost.sort_unstable();
                (self.job.tell)(Event::Gap(before_ms, after_ms));
            }
        }
    }

    /// Stores the sets that were read, so that every span has the journal that it claims.
    fn flush(&mut self) -> Result<()> {
        for at in 0..self.tails.len() {
            if self.tails[at].has_unstored() {
                self.tails[at].flush(&mut self.uploads)?;
                self.advance(at);
            }
        }
        Ok(())
    }

    fn advance(&mut self, at: usize) {
        let drafts = self.capture.iter_mut().flat_map(|capture| &mut capture.spans);
        for span in drafts.chain(&mut self.head.current) {
            span.parts
                .iter_mut()
                .for_each(|part| self.tails[at].advance(part, span.content));
            span.extend();
        }
    }

    fn wants_span(&mut self) -> Result<bool> {
        // A rank creates its region with its first save, which may follow that of rank 0.
        if self.tails[0]
            .look
            .kept
            .last()
            .is_some_and(|kept| family::ranks(kept.label()) > self.tails.len())
        {
            self.find_members(None)?;
        }
        let Some(span) = self
            .head
            .current
            .as_ref()
            .filter(|span| span.parts.len() == self.tails.len())
        else {
            return Ok(true);
        };
        let is_old = span.until_ms.saturating_sub(span.from_ms) >= LONGEST_SPAN_MS;
        let is_outdated = |(part, Tail { track, .. }): (&Part, &Tail)| {
            let base_bytes = part.snapshots.last().map_or(0, |base| base.bytes);
            // A new owner may have saved a state that the journal does not lead to.
            let has_new_owner = track.newest.generation != part.base().generation;
            let is_due = is_old || has_new_owner || track.bytes >= base_bytes / JOURNAL_SHARE;
            // Only the journal shows whether a snapshot sums it up.
            let is_known = self.tails[0].is_at_end || !span.content.sums_up();
            part.chain != track.chain
                || track.newest != part.base()
                    && (is_due || is_known && !part.is_current(span.content, track.newest))
        };
        Ok(span.parts.iter().zip(&self.tails).any(is_outdated))
    }

    fn begin_capture(&mut self) -> Result<Option<Capture>> {
        let (name, first) = (self.job.name, &self.tails[0]);
        // An empty region gets no span, so that it never makes the last real state expire.
        if first.look.kept.is_empty() && first.track.began.is_none() {
            return if first.is_at_end {
                Err(Error::Empty(name.to_owned()))
            } else {
                Ok(None)
            };
        }
        let Some((content, manifest)) = stored_as(&mut self.tails[0])? else {
            return self.fail(Error::Outpaced).map(|()| None);
        };
        let Some(files) = file_list(&mut self.tails[0])? else {
            return self.fail(Error::Outpaced).map(|()| None);
        };
        if content.sums_up() {
            self.flush()?;
            self.tails.truncate(1);
        } else {
            self.find_members(manifest.as_ref())?;
        }
        let members = self.tails.iter().map(|tail| Member {
            suffix: &tail.track.suffix,
            snapshots: tail
                .look
                .kept
                .iter()
                .map(|kept| (kept.mark().sequence, kept.label()))
                .collect(),
        });
        let members: Vec<_> = members.collect();
        let needed =
            family::needed(name, &members, manifest.as_ref()).filter(|_| family::has_files(&members, &files));
        let Some(needed) = needed.filter(|_| self.tails.iter().all(Tail::has_looked)) else {
            self.job.store.pause(TURNS.1);
            return self.fail(Error::Incomplete).map(|()| None);
        };

        Ok(Some(Capture::new(
            &self.tails,
            content,
            &needed,
            self.head.current.as_ref(),
            self.trusted_from,
        )))
    }

    /// Follows just the regions that belong to the named one, and reads them after it.
    fn find_members(&mut self, manifest: Option<&Manifest>) -> Result<()> {
        let Job { session, name, .. } = *self.job;
        let regions = session.regions()?;
        let suffixes: Vec<_> = regions
            .iter()
            .filter_map(|it| family::suffix_of(name, &it.name, manifest))
            .collect();
        self.flush()?;
        self.tails
            .retain(|Tail { track, .. }| track.suffix.is_empty() || suffixes.contains(&&*track.suffix));
        for suffix in suffixes.into_iter().map(str::to_owned) {
            if self.tails.iter().all(|tail| tail.track.suffix != suffix) {
                self.tails.push(Tail::new(
                    session,
                    name,
                    Track {
                        suffix,
                        ..Track::default()
                    },
                ));
            }
        }
        self.read_from(1)
    }

    fn copy(&mut self) -> Result<Round> {
        let (began, tell) = (Instant::now(), self.job.tell);
        while let Some(capture) = &mut self.capture {
            let earlier = (&mut self.images, self.head.current.as_ref());
            match capture.step(&mut self.tails, earlier, &mut self.uploads, &|bytes| {
                tell(Event::Read(bytes))
            }) {
                Ok(State::Copying) if began.elapsed() < TURNS.1 => {}
                Ok(State::Copying | State::AwaitsJournal) => break,
                Ok(State::Complete) => return self.complete().map(|()| Round::Captured),
                Ok(State::Failed) => self.fail(Error::Outpaced)?,
                Err(Error::Region(error @ outlive::Error::Corrupt { .. })) if capture.skip() => {
                    tell(Event::Skipped(error.to_string()));
                }
                Err(error) => {
                    self.capture = None;
                    return Err(error);
                }
            }
        }
        Ok(Round::Busy)
    }

    /// Gives a capture up. The next round begins another one.
    fn fail(&mut self, error: fn(String) -> Error) -> Result<()> {
        (self.capture, self.failures) = (None, (self.failures + 1) % MOST_FAILURES);
        match self.failures {
            0 => Err(error(self.job.name.to_owned())),
            _ => Ok(()),
        }
    }

    fn complete(&mut self) -> Result<()> {
        self.flush()?;
        let (is_first, mut gaps) = (self.head.current.is_none(), Vec::new());
        for mut next in self.capture.take().map(Capture::finish).unwrap_or_default() {
            next.extend();
            if let Some(mut last) = self.head.current.take() {
                last.hand_over(&mut next);
                if !is_first && next.from_ms > last.until_ms + 1 {
                    gaps.push(Event::Gap(last.until_ms, next.from_ms));
                }
                let object = self.uploads.add_record(Kind::Span, &last)?;
                let entry = Entry {
                    object,
                    level: 0,
                    first: last.from_ms,
                    last: last.until_ms,
                    bytes: 0,
                };
                index::push(&mut self.head.earlier, entry, &mut self.uploads)?;
            }
            self.head.current = Some(next);
        }
        for part in self.head.current.iter().flat_map(|span| &span.parts) {
            self.tails.iter_mut().for_each(|tail| tail.rebase(part));
        }
        (self.images, self.failures) = Default::default();
        self.commit()?;
        gaps.into_iter().for_each(self.job.tell);
        Ok(())
    }
}

/// The list of a Lightning run, or no bytes. `None` if the snapshot was just overwritten.
fn file_list(tail: &mut Tail) -> Result<Option<Vec<u8>>> {
    let Some(newest) = tail.look.kept.last().cloned() else {
        return Ok(Some(Vec::new()));
    };
    match newest.read(tail.region()?, 0, FILE_LIST.len())? {
        Some(head) if head == FILE_LIST => newest.read(tail.region()?, head.len(), usize::MAX),
        head => Ok(head.map(|_| Vec::new())),
    }
}

/// How a region is stored, and a group's manifest. `None` if its snapshot was just overwritten.
fn stored_as(tail: &mut Tail) -> Result<Option<(Content, Option<Manifest>)>> {
    let Some(newest) = tail.look.kept.last().cloned() else {
        return Ok(tail.track.began.map(|content| (content, None)));
    };
    if tail.shape.raw_bytes > 0 {
        return Ok(Some((Content::Directory, None)));
    }
    let Some(head) = newest.read(tail.region()?, 0, SNAPSHOT_HEAD_BYTES)? else {
        return Ok(None);
    };
    // Without the label, because a part of a group is stored as plain sets.
    Ok(match recognise::snapshot(&head, newest.length(), "") {
        outlive::Content::Group if !head.starts_with(FILE_LIST) => {
            let decoded = newest
                .read(tail.region()?, 0, usize::MAX)?
                .map(|bytes| Manifest::decode(&bytes));
            let unknown = |error| {
                Error::Refused(format!(
                    "region {} holds a group that this release cannot read ({error}): upgrade",
                    tail.name
                ))
            };
            decoded
                .transpose()
                .map_err(unknown)?
                .map(|manifest| (Content::Group, Some(manifest)))
        }
        outlive::Content::Pair => Some((Content::Pair, None)),
        _ => Some((Content::Sets, None)),
    })
}
