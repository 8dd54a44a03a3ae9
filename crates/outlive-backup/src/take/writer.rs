//! Builds the head of one name. It reads the journals and copies snapshots in turns, so that a
//! large snapshot does not hold the journal back.

use std::time::{Duration, Instant};

use outlive::group::Manifest;
use outlive_layout::recognise::{self, FILE_LIST, SNAPSHOT_HEAD_BYTES};

use super::capture::{Capture, Images, State};
use super::clock::Clock;
use super::ledger::Ledger;
use super::sweep::Drafts;
use super::tail::{Break, Tail};
use super::{Event, now_ms};
use crate::family::{self, Member};
use crate::format::frame::Kind;
use crate::format::{Content, Entry, Head, History, Id, Part, Track};
use crate::store::index;
use crate::store::uploads::Uploads;
use crate::{Doubt, Error, Result};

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
    ledger: &'a Ledger<'a>,
    name: &'a str,
    clock: Clock,
    head: Head,
    uploads: Uploads,
    /// The named region first.
    tails: Vec<Tail>,
    capture: Option<Capture>,
    images: Images,
    failures: u32,
    /// A step of several regions was overwritten during its copy, so later ones are read ahead.
    reads_ahead: bool,
    /// Damage was found below this id, so no new span builds on those objects.
    trusted_from: Id,
}

/// The result of one round.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Round {
    /// More work is waiting.
    Busy,
    /// A new span is published.
    Captured,
    /// The current span has everything that the regions had.
    CaughtUp,
}

impl<'a> Writer<'a> {
    /// Goes on from the head that was last published.
    pub(super) fn new(ledger: &'a Ledger<'a>, name: &'a str) -> Result<Self> {
        let mut head = Head::clone(&ledger.head(name));
        if head.tracks.is_empty() {
            head.tracks.push(Track::default());
        }
        let tail = |track| Tail::new(ledger.plan.session, name, track);
        Ok(Self {
            tails: head.tracks.drain(..).map(tail).collect(),
            ledger,
            name,
            clock: Clock::checked(ledger.plan)?,
            head,
            uploads: Uploads::new(&ledger.outbox),
            capture: None,
            images: Images::new(),
            failures: 0,
            reads_ahead: false,
            trusted_from: Id::NONE,
        })
    }

    pub(super) fn until_ms(&self) -> Option<u64> {
        self.head.until_ms()
    }

    /// The size of the journal, if all changes pass through it. Otherwise 0.
    pub(super) fn buffered_bytes(&self) -> u64 {
        let span = self.head.current.as_ref().filter(|span| span.content.sums_up());
        span.map_or(0, |_| self.tails[0].shape.journal_bytes)
    }

    pub(super) fn has_news(&self) -> bool {
        self.uploads.has_unpublished() || self.tails.iter().any(Tail::has_unstored)
    }

    pub(super) fn round(&mut self) -> Result<Round> {
        self.heed_damage();
        let began = Instant::now();
        while !self.read_journals()? && began.elapsed() < TURNS.0 {}
        if self.capture.is_none() && self.wants_span()? {
            self.capture = self.begin_capture()?;
        } else if self.capture.is_none() && self.tails.iter().all(|tail| tail.is_at_end) {
            return Ok(Round::CaughtUp);
        }
        self.copy()
    }

    /// Hands all that was read to the next commit.
    pub(super) fn publish(&mut self) -> Result<()> {
        self.flush()?;
        self.clock.recheck(self.ledger.plan)?;
        self.head.tracks = self.tails.iter().map(|tail| tail.track.clone()).collect();
        let drafts = Drafts {
            spans: self
                .capture
                .iter()
                .flat_map(|capture| capture.spans.clone())
                .collect(),
            images: self.images.values().cloned().collect(),
        };
        self.ledger.publish(&mut self.head, drafts, &mut self.uploads)
    }

    /// If a sweep has found the present state damaged, the next rounds copy all of it again.
    fn heed_damage(&mut self) {
        let damage = self.ledger.take_damage(self.name);
        if let Some((_, what)) = damage.filter(|(id, _)| *id >= self.trusted_from) {
            self.teller()(Event::Renewing(what));
            (self.capture, self.images) = Default::default();
            self.trusted_from = self.uploads.begin_new_packs();
            self.tails.iter_mut().for_each(|tail| tail.must_begin = true);
        }
    }

    fn teller(&self) -> impl Fn(Event) + use<'a> {
        let (tell, name) = (self.ledger.plan.tell, self.name);
        move |event| tell(name, event)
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
            let was_known = at == 0 && self.head.current.is_some() && !tail.track.position.is_empty();
            if let (0, Some(span)) = (at, &self.head.current) {
                let history = &mut self.head.history;
                if why == Break::OtherRegion {
                    *history = History::default();
                } else if why == Break::Diverged && tail.region()?.relate(&history.committed())?.is_missing()
                {
                    history.lose(span.until_ms);
                }
            }
            let (before, saved) = (tail.track.chain.region, tail.track.newest);
            tail.begin(why)?;
            let is_heir = why == Break::OtherRegion && was_known && tail.has_inherited(before, saved)?;
            if is_heir {
                self.head.presence.note_heir(tail.track.chain.region);
            }
            match why {
                Break::OtherRegion if is_heir && self.ledger.plan.is_site() => {}
                Break::OtherRegion if was_known => self.teller()(Event::Replaced),
                Break::Diverged if was_known => self.teller()(Event::WentBack),
                _ => {}
            }
        }
        if at == 0
            && let Some(commits) = self.tails[0].look.commits()
        {
            self.head.history.observe(&commits);
        }
        self.note_losses(at);
        if self.tails[at].is_full(self.tails.len(), self.ledger.names()) {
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
        // Each single run picks any mirror. It may have missed a promotion only before it began.
        let is_by_chance = self.tails[at].has_former_unit && !self.ledger.report.follows;
        for doubt in self.tails[at].doubts.drain(..) {
            if !(doubt == Doubt::Restart && is_by_chance) {
                self.head.doubt(known_ms + 1, now_ms(), doubt);
            } else if known_ms + 1 < self.ledger.began_ms {
                self.head.doubt(known_ms + 1, self.ledger.began_ms - 1, doubt);
            }
        }
        for (before_ms, after_ms) in std::mem::take(&mut self.tails[at].losses) {
            let before_ms = before_ms.max(known_ms);
            if before_ms > 0 && before_ms + 1 < after_ms {
                self.head.lost.push((before_ms + 1, after_ms - 1));
                self.head.lost.sort_unstable();
                // The gap before a new history is told with its first span.
                if after_ms > self.tails[at].track.chain.since_ms {
                    self.teller()(Event::Gap(before_ms, after_ms));
                }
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
        let is_outdated = |(part, Tail { track, look, .. }): (&Part, &Tail)| {
            let base_bytes = part.snapshots.last().map_or(0, |base| base.bytes);
            // A new owner may have saved a state that the journal does not lead to.
            let has_new_owner = track.newest.generation != part.base().generation;
            // A restore needs the room of the base, so a pair that has shrunk gets a new one.
            let has_shrunk = span.content == Content::Pair
                && look
                    .kept
                    .last()
                    .is_some_and(|newest| newest.length() < base_bytes / 2);
            let is_due = is_old || has_shrunk || has_new_owner || track.bytes >= base_bytes / JOURNAL_SHARE;
            // Only the journal shows whether a snapshot sums it up.
            let is_known = self.tails[0].is_at_end || !span.content.sums_up();
            part.chain != track.chain
                || track.newest != part.base()
                    && (is_due || is_known && !part.is_current(span.content, track.newest))
        };
        Ok(span.parts.iter().zip(&self.tails).any(is_outdated))
    }

    fn begin_capture(&mut self) -> Result<Option<Capture>> {
        let (name, first) = (self.name, &self.tails[0]);
        // An empty region gets no span, so that it never makes the last real state expire.
        if first.look.kept.is_empty() && first.track.began.is_none() {
            return if first.is_at_end {
                self.head
                    .presence
                    .note_empty(first.track.chain.since_ms, first.looked_ms);
                Err(Error::Empty(name.to_owned()))
            } else {
                Ok(None)
            };
        }
        self.head.presence.is_empty = false;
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
            self.ledger.store.pause(TURNS.1);
            return self.fail(Error::Incomplete).map(|()| None);
        };

        let mut capture = Capture::new(
            &self.tails,
            content,
            &needed,
            self.head.current.as_ref(),
            self.trusted_from,
        );
        if self.reads_ahead && !capture.read_ahead(&mut self.tails)? {
            return self.fail(Error::Outpaced).map(|()| None);
        }
        Ok(Some(capture))
    }

    /// Follows just the regions that belong to the named one, and reads them after it.
    fn find_members(&mut self, manifest: Option<&Manifest>) -> Result<()> {
        let (session, name) = (self.ledger.plan.session, self.name);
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
        let (ledger, is_large) = (self.ledger, self.capture.as_ref().is_some_and(Capture::is_large));
        let turn = ledger.large_copies.acquire_many(is_large.into());
        // The journal must not wait long for the copies of other regions.
        let Ok(_turn) = ledger
            .store
            .wait(async { Ok(tokio::time::timeout(TURNS.0, turn).await) })?
        else {
            return Ok(Round::Busy);
        };
        let (began, tell) = (Instant::now(), self.teller());
        while let Some(capture) = &mut self.capture {
            let earlier = (&mut self.images, self.head.current.as_ref());
            match capture.step(&mut self.tails, earlier, &mut self.uploads, &|bytes| {
                tell(Event::Read(bytes))
            }) {
                Ok(State::Copying) if began.elapsed() < TURNS.1 => {}
                Ok(State::Copying | State::AwaitsJournal) => break,
                Ok(State::Complete) => return self.complete().map(|()| Round::Captured),
                Ok(State::Failed) => {
                    self.reads_ahead = self.tails.len() > 1;
                    self.fail(Error::Outpaced)?;
                }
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
            0 => Err(error(self.name.to_owned())),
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
        self.publish()?;
        gaps.into_iter().for_each(self.teller());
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
    let Some(mut newest) = tail.look.kept.last().cloned() else {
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
        outlive::layers::Content::Group if !head.starts_with(FILE_LIST) => {
            // The manifest stays in memory, because it is overwritten sooner than its shards.
            let decoded = newest.read_ahead(tail.region()?)?.map(Manifest::decode);
            tail.look.kept.pop();
            tail.look.kept.push(newest);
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
        outlive::layers::Content::Pair => Some((Content::Pair, None)),
        _ => Some((Content::Sets, None)),
    })
}
