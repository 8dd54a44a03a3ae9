//! The next span, while its snapshots are copied. The journals are followed meanwhile.

use std::collections::{HashMap, VecDeque};

use super::imaging::{Imaging, Step};
use super::now_ms;
use super::tail::Tail;
use crate::format::frame::Kind;
use crate::format::{Chain, Content, Id, Image, Part, Snapshot, Span};
use crate::source::Kept;
use crate::store::outbox::SMALL_BYTES;
use crate::store::stripes;
use crate::store::uploads::Uploads;
use crate::{Error, Progress, Result};

/// The most memory that one capture takes for snapshots which it reads ahead.
const AHEAD_BYTES: u64 = 256 << 20;

/// The latest image of each region by its suffix, whole or not.
pub(super) type Images = HashMap<String, Image>;

pub(super) struct Capture {
    /// The last one begins with the newest snapshots, the others with one that was saved before.
    pub(super) spans: Vec<Span>,
    /// The needed ones first.
    wanted: VecDeque<Wanted>,
    imaging: Option<Imaging>,
    /// The journals that were not read to their end since the snapshots were seen.
    behind: Vec<Chain>,
    trusted_from: Id,
}

struct Wanted {
    chain: Chain,
    kept: Kept,
    is_needed: bool,
}

pub(super) enum State {
    Copying,
    AwaitsJournal,
    Complete,
    /// The region has overwritten something that the span needs.
    Failed,
}

impl Capture {
    /// Begins with what the tails have last seen. `needed` is as [`crate::family::needed`] says.
    /// Images below `trusted_from` are not built on.
    pub(super) fn new(
        tails: &[Tail],
        content: Content,
        needed: &[(usize, u64)],
        current: Option<&Span>,
        trusted_from: Id,
    ) -> Self {
        let (mut parts, mut wanted) = (Vec::new(), Vec::new());
        for (at, tail) in tails.iter().enumerate() {
            let chain = tail.track.chain;
            let before = current
                .iter()
                .flat_map(|span| &span.parts)
                .filter(|part| part.chain.region == chain.region);
            let stored: Vec<_> = before.flat_map(|part| &part.snapshots).collect();
            let mut snapshots = Vec::new();
            for kept in &tail.look.kept {
                let is_needed = needed.contains(&(at, kept.mark().sequence));
                if !is_needed && content.sums_up() {
                    continue;
                }
                let stored = stored
                    .iter()
                    .find(|stored| stored.mark == kept.mark() && stored.image.stored() >= trusted_from);
                wanted.extend(stored.is_none().then(|| Wanted {
                    chain,
                    kept: kept.clone(),
                    is_needed,
                }));
                snapshots.push(Snapshot {
                    mark: kept.mark(),
                    label: kept.label().to_owned(),
                    is_pinned: kept.is_pinned,
                    bytes: stored.map_or(0, |stored| stored.bytes),
                    image: stored.map_or(Id::NONE, |stored| stored.image),
                });
            }
            parts.push(part(tail, snapshots, content));
        }
        // Newest first, since a region overwrites its oldest snapshot next.
        wanted.reverse();
        wanted.sort_by_key(|wanted| !wanted.is_needed);
        let mut spans = match (tails, &parts[..]) {
            ([tail], [newest]) if content == Content::Sets => earlier_spans(tail, newest, current),
            _ => Vec::new(),
        };
        spans.push(span(parts, content));
        Self {
            spans,
            wanted: wanted.into(),
            imaging: None,
            trusted_from,
            behind: tails.iter().map(|tail| tail.track.chain).collect(),
        }
    }

    /// Takes the needed snapshots into memory, so that none is overwritten while another one is
    /// sent to the store. Returns false if one is gone already.
    pub(super) fn read_ahead(&mut self, tails: &mut [Tail]) -> Result<bool> {
        let mut needed: Vec<_> = self.wanted.iter_mut().filter(|it| it.is_needed).collect();
        // A rank keeps a large base for longer than the changes to it.
        needed.sort_by_key(|it| (it.kept.length(), it.kept.mark().time_ns));
        let mut bytes = 0;
        for Wanted { chain, kept, .. } in needed {
            bytes += kept.length();
            if bytes <= AHEAD_BYTES
                && let Some(tail) = tails.iter_mut().find(|tail| tail.track.chain == *chain)
                && kept.read_ahead(tail.region()?)?.is_none()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Call this after each read of a journal.
    pub(super) fn note_read(&mut self, tail: &Tail) {
        let Some(at) = self
            .behind
            .iter()
            .position(|chain| tail.is_at_end && *chain == tail.track.chain)
        else {
            return;
        };
        self.behind.swap_remove(at);
        // A directory's snapshot has bytes of the changes that were made while it was saved. It is
        // a state only together with all of them, and they were committed before its seal.
        for span in self
            .spans
            .iter_mut()
            .filter(|span| span.content == Content::Directory)
        {
            span.parts[0].needed = tail.track.last.sequence;
            span.from_ms = span.from_ms.max(tail.track.last.time_ms().min(now_ms()));
        }
    }

    /// Whether the next steps may need the memory for whole stripes.
    pub(super) fn is_large(&self) -> bool {
        let has_files = self.spans[0].content == Content::Directory;
        self.wanted
            .iter()
            .any(|wanted| has_files || wanted.kept.length() > SMALL_BYTES as u64)
    }

    /// Copies one stripe.
    pub(super) fn step(
        &mut self,
        tails: &mut [Tail],
        (images, current): (&mut Images, Option<&Span>),
        uploads: &mut Uploads,
        progress: Progress<'_>,
    ) -> Result<State> {
        let Some(wanted) = self.wanted.front() else {
            return Ok(self.state_of_journals(tails));
        };
        let Some(tail) = tails
            .iter_mut()
            .find(|tail| tail.track.chain.region == wanted.chain.region)
        else {
            return Ok(State::Failed);
        };
        let is_directory = self.spans[0].content == Content::Directory;
        let image = latest_image(images, &tail.track.suffix, (current, self.trusted_from), uploads)?;
        let region = tail.region()?;
        let imaging = match &mut self.imaging {
            Some(imaging) => imaging,
            none => {
                // The layers of the last image are about to be read.
                uploads.finish()?;
                none.insert(Imaging::new(wanted.kept.clone(), region, is_directory)?)
            }
        };
        let mark = wanted.kept.mark();
        match imaging.step(region, image, uploads)? {
            Step::Advanced(bytes) => {
                progress(bytes);
                return Ok(State::Copying);
            }
            Step::Done(bytes) => {
                let id = uploads.add_record(Kind::Image, image)?;
                let parts = self.spans.iter_mut().flat_map(|span| &mut span.parts);
                let snapshots = parts
                    .filter(|part| part.chain == wanted.chain)
                    .flat_map(|part| &mut part.snapshots);
                snapshots
                    .filter(|it| it.mark == mark)
                    .for_each(|it| (it.image, it.bytes) = (id, bytes));
            }
            // Nothing overwrites the newest snapshot.
            Step::Overwritten
                if is_directory
                    && region
                        .snapshots()?
                        .pop()
                        .is_some_and(|it| it.sequence == mark.sequence) =>
            {
                return Err(Error::SourceDamaged(tail.name.clone()));
            }
            Step::Overwritten if wanted.is_needed => return Ok(State::Failed),
            Step::Overwritten => {}
        }
        self.imaging = None;
        self.wanted.pop_front();
        Ok(State::Copying)
    }

    /// Goes on without the snapshot that is being copied, unless the span needs it.
    pub(super) fn skip(&mut self) -> bool {
        self.imaging = None;
        self.wanted.pop_front_if(|wanted| !wanted.is_needed).is_some()
    }

    fn state_of_journals(&self, tails: &[Tail]) -> State {
        let Span { content, parts, .. } = &self.spans[0];
        if tails.iter().any(|tail| self.behind.contains(&tail.track.chain)) {
            State::AwaitsJournal
        } else if *content == Content::Directory
            && (!self.behind.is_empty() || parts[0].reach.sequence < parts[0].needed)
        {
            State::Failed
        } else {
            State::Complete
        }
    }

    /// The spans, without the snapshots that were overwritten too soon.
    pub(super) fn finish(mut self) -> Vec<Span> {
        self.spans.retain(|span| {
            span.parts[0]
                .snapshots
                .last()
                .is_none_or(|base| base.image != Id::NONE)
        });
        for part in self.spans.iter_mut().flat_map(|span| &mut span.parts) {
            part.snapshots.retain(|snapshot| snapshot.image != Id::NONE);
        }
        self.spans
    }
}

/// A span for each older snapshot that was saved since the current span's base.
fn earlier_spans(tail: &Tail, newest: &Part, current: Option<&Span>) -> Vec<Span> {
    let known = current.and_then(|span| span.parts.first());
    let known = known
        .filter(|part| part.chain.region == newest.chain.region)
        .map_or(0, |part| part.base().sequence);
    let is_new = |count: &usize| {
        let base = newest.snapshots[count - 1].mark;
        base.sequence > known && base.time_ms() >= newest.chain.since_ms
    };
    let with = |count| {
        span(
            vec![part(tail, newest.snapshots[..count].to_vec(), Content::Sets)],
            Content::Sets,
        )
    };
    (1..newest.snapshots.len()).filter(is_new).map(with).collect()
}

fn part(tail: &Tail, snapshots: Vec<Snapshot>, content: Content) -> Part {
    let mut part = Part {
        suffix: tail.track.suffix.clone(),
        chain: tail.track.chain,
        snapshots,
        ..Part::default()
    };
    part.reach = part.base();
    tail.advance(&mut part, content);
    part
}

fn span(parts: Vec<Part>, content: Content) -> Span {
    let begins = parts
        .iter()
        .map(|part| part.base().time_ms().max(part.chain.since_ms));
    Span {
        from_ms: begins.max().unwrap_or(0).min(now_ms()),
        until_ms: 0,
        content,
        parts,
    }
}

fn latest_image<'a>(
    images: &'a mut Images,
    suffix: &str,
    (current, trusted_from): (Option<&Span>, Id),
    uploads: &Uploads,
) -> Result<&'a mut Image> {
    let part = current.and_then(|span| span.parts.iter().find(|part| part.suffix == suffix));
    if let Some(base) = part
        .and_then(|part| part.snapshots.last())
        .filter(|base| base.image.stored() >= trusted_from && !images.contains_key(suffix))
    {
        match stripes::image(&uploads.store, base.image) {
            Err(error @ Error::Damaged(_)) => tracing::warn!(%error, "the whole snapshot is sent again"),
            image => drop(images.insert(suffix.to_owned(), image?)),
        }
    }
    Ok(images.entry(suffix.to_owned()).or_default())
}
