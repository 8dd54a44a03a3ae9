//! A backup's read connection. It reconnects when the connection is lost.

use std::sync::Arc;
use std::time::{Duration, Instant};

use outlive_fabric::Pulse;
use outlive_layout::heartbeat::{FLOOR_BYTES, FLOOR_OFFSET, FloorRecord};
use outlive_layout::{Cursor, MetadataPage, ReadError, Reader};

use crate::control::{Backoff, StandbyReader};
use crate::layers::Content;
use crate::link::{FirstReads, Link, LinkError};
use crate::mirror::{self, Detached, ViewCheck, read_around_damage};
use crate::session::Reach;
use crate::status::RegionView;
use crate::{Error, Result, Session};

/// How often one read switches to another mirror without a pause, before that counts as a retry.
const TURNS: u32 = 4;
/// A reader asks the other members for their views with its first read after this time, if it has
/// no earlier reason. An owner that has lost the mirror cannot write a newer view to it.
const ASK_OTHERS_AFTER: Duration = Duration::from_millis(500);

/// A link and the layout's reader over it. Each new link gets a new reader, because the region may
/// have grown or got a new layout in between.
pub(super) struct Connection {
    session: Session,
    name: String,
    retry_for: Duration,
    link: Option<Link>,
    /// The connections to a mirrored region's members while none of them is read.
    detached: Option<Detached>,
    /// Set for a standby backup.
    standby: Option<StandbyReader>,
    /// Where a standby backup records which members answer it.
    reach: Option<Arc<Reach>>,
    reader: Option<Reader>,
    region: RegionView,
    incarnation: u64,
    is_volatile: bool,
    /// Copies that had every committed set when the link was made.
    copies: u32,
    /// Bytes of the region that this connection has access to.
    len: u64,
    /// When the other members were last asked for their views. `None`: the next read asks them.
    others_asked: Option<Instant>,
}

impl Connection {
    pub(super) fn open(session: &Session, name: &str, retry_for: Duration) -> Result<Self> {
        let mut connection = Self {
            session: session.clone(),
            name: name.to_owned(),
            retry_for,
            link: None,
            detached: None,
            standby: None,
            reach: None,
            reader: None,
            region: session.describe(name)?,
            incarnation: 0,
            is_volatile: false,
            copies: 1,
            len: 0,
            others_asked: None,
        };
        connection.with(|_, _| Ok(()))?;
        Ok(connection)
    }

    /// Another connection to the same region, which has no link yet.
    pub(super) fn sibling(&self) -> Self {
        Self {
            session: self.session.clone(),
            name: self.name.clone(),
            link: None,
            detached: None,
            standby: None,
            reach: None,
            reader: None,
            region: self.region.clone(),
            ..*self
        }
    }

    /// From now on, tries this ticket first to replace a lost link.
    pub(super) fn stand_by(&mut self, ticket: StandbyReader) {
        self.standby = Some(ticket);
    }

    /// From now on, notes in `reach` which members answer.
    pub(super) fn show_reach(&mut self, reach: Arc<Reach>) {
        self.reach = Some(reach);
        self.note_reach(self.link.as_ref());
    }

    fn note_reach(&self, link: Option<&Link>) {
        if let Some(reach) = &self.reach {
            let view_check = link.and_then(|link| link.view_check.as_ref());
            reach.set(view_check.into_iter().flat_map(ViewCheck::answering));
        }
    }

    /// The region's metadata page, if it can be read immediately and without the manager.
    pub(super) fn page_at_unit(&mut self) -> Option<MetadataPage> {
        if self.link.is_none() {
            let link = self.connect_without_manager()?;
            self.link = self.adopt(link).ok();
        }
        let link = self.link.as_mut()?;
        let page = link.read_metadata();
        let is_useless =
            |error| matches!(error, &LinkError::Lost(_)) || link.reason_to_leave(error).is_some();
        if page.as_ref().is_err_and(is_useless) {
            self.detached = self.link.take().and_then(Detached::of);
        }
        page.ok()
    }

    /// Makes a link, without retries.
    pub(super) fn connect_once(&mut self) -> Result<()> {
        self.link = Some(self.connect(Duration::ZERO)?);
        Ok(())
    }

    /// What the region's bytes say about its content.
    pub(super) fn recognise(&mut self) -> Result<Option<Content>> {
        self.with(|reader, link| {
            let id = link.layout_id();
            outlive_layout::recognise::region(reader, link, id)
        })
    }

    pub(super) fn region(&self) -> RegionView {
        self.region.clone()
    }

    pub(super) fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// The incarnations of all members that the link is connected to.
    pub(super) fn incarnations(&self) -> impl Iterator<Item = u64> + Clone {
        let view_check = self.link.iter().filter_map(|link| link.view_check.as_ref());
        std::iter::once(self.incarnation).chain(view_check.flat_map(ViewCheck::incarnations))
    }

    pub(super) fn await_units(&mut self) {
        let reachable = self.region.members.iter().filter(|it| it.reachable).count();
        if let Some(view_check) = self.link.as_mut().and_then(|link| link.view_check.as_mut()) {
            view_check.await_members(reachable);
        }
    }

    /// The incarnation whose end gives the primary time to connect again; 0 for a region with
    /// copies on several units, whose primary stays connected to the others.
    pub(super) fn incarnation_of_primary(&self) -> u64 {
        match self.region.members.is_empty() {
            true => self.incarnation,
            false => 0,
        }
    }

    pub(super) fn copies(&self) -> u32 {
        self.copies
    }

    pub(super) fn is_volatile(&self) -> bool {
        self.is_volatile
    }

    /// The link, if there is one, for a takeover that reuses it. If the takeover takes it out, the
    /// next read connects again.
    pub(super) fn link(&mut self) -> &mut Option<Link> {
        &mut self.link
    }

    /// Makes a takeover over this link prefetch the sets after `cursor`.
    pub(super) fn plan_first_reads(&mut self, cursor: &Cursor) {
        if let (Some(link), Some(reader)) = (&mut self.link, &self.reader) {
            link.first_reads = FirstReads::behind(reader, cursor);
        }
    }

    /// The reader of the last read.
    pub(super) fn reader(&self) -> Option<&Reader> {
        self.reader.as_ref()
    }

    /// The reader, if it was opened in this incarnation and for a region of `len` bytes.
    pub(super) fn reader_of(&mut self, incarnation: u64, len: u64) -> Option<&mut Reader> {
        let knows = self.incarnation == incarnation && self.len == len;
        self.reader.as_mut().filter(|_| knows)
    }

    /// Runs `read`. Repeats it on a new connection if the connection is lost, the region has grown,
    /// or its mirror has failed or may not have been in sync any more. What is damaged is read
    /// from another mirror.
    pub(super) fn with<T>(
        &mut self,
        mut read: impl FnMut(&mut Reader, &mut Link) -> std::result::Result<T, ReadError<LinkError>>,
    ) -> Result<T> {
        let mut backoff = Backoff::new(self.retry_for);
        let mut turns = 0;
        // Before the read, so that no read is repeated only for the sake of distance.
        if let Some(detached) = mirror::leave_for_nearer(&mut self.link) {
            self.detached = Some(detached);
        }
        loop {
            let mut link = match self.link.take() {
                Some(link) => link,
                None => self.connect(self.retry_for.saturating_sub(backoff.tried()))?,
            };
            if let Some(view_check) = &link.view_check {
                // The timeout grows with each attempt, or a read that always takes long would never
                // end.
                link.endpoint.set_timeout(view_check.patience() * (1 << turns));
            }
            let (session, reader) = (&self.session, &mut self.reader);
            let done = read_around_damage(session, &mut link, |link| read(opened(reader, link)?, link));
            // Damage also counts only in a mirror that is in sync.
            let done = match link.is_current() {
                Ok(true) if !self.is_confirmed(&mut link) => Ok(None),
                Ok(true) => done.map(Some),
                Ok(false) => Ok(None),
                Err(source) => done.and(Err(failed(source))),
            };
            let reason = match done {
                Ok(Some(done)) => {
                    self.link = Some(link);
                    return Ok(done);
                }
                Ok(None) => "the region's other units do not confirm that its mirror is in sync".to_owned(),
                Err(ReadError::Source { source, .. }) if let Some(reason) = link.reason_to_leave(&source) => {
                    reason
                }
                Err(ReadError::NotACheckpoint) if self.session.has_grown(&self.name, link.len())? => {
                    // Only new connections reach all of it.
                    link.view_check = None;
                    "the region has grown".to_owned()
                }
                Err(error) => {
                    let is_lost = matches!(
                        error,
                        ReadError::Source {
                            source: LinkError::Lost(_),
                            ..
                        }
                    );
                    let error = link.read_error(error);
                    self.link = (!is_lost).then_some(link);
                    return Err(error);
                }
            };
            self.leave(link, &mut turns, &mut backoff, &reason)?;
        }
    }

    /// Has a majority confirm that the next read misses nothing that was committed before it.
    pub(super) fn doubt(&mut self) {
        self.others_asked = None;
    }

    /// Whether the other members have recently confirmed the link's mirror, or do so now.
    fn is_confirmed(&mut self, link: &mut Link) -> bool {
        let is_recent = |at: Instant| at.elapsed() < ASK_OTHERS_AFTER;
        link.view_check.is_none() || self.others_asked.is_some_and(is_recent) || self.ask_others(link)
    }

    /// Returns whether the link's mirror is still in sync.
    fn ask_others(&mut self, link: &mut Link) -> bool {
        let Some(view_check) = &mut link.view_check else {
            return true;
        };
        let asked = Instant::now();
        view_check.seek_members(&self.session, (&self.name, self.region.id));
        self.others_asked = view_check.check_others().then_some(asked);
        self.others_asked.is_some()
    }

    /// Like [`with`](Self::with), for operations that do not need the layout.
    pub(super) fn with_link<T>(
        &mut self,
        mut act: impl FnMut(&mut Link) -> std::result::Result<T, LinkError>,
    ) -> Result<T> {
        self.with(|_, link| act(link).map_err(failed))
    }

    /// Notes which members answer, and has the next read look for those that do not.
    pub(super) fn count_members(&mut self) {
        self.note_reach(self.link.as_ref());
        let view_check = self.link.as_ref().and_then(|link| link.view_check.as_ref());
        if view_check.is_some_and(ViewCheck::misses_member) {
            self.doubt();
        }
    }

    /// `None` if it is torn.
    pub(super) fn floor_record(&mut self) -> Result<Option<FloorRecord>> {
        let mut bytes = [0; FLOOR_BYTES];
        self.with_link(|link| {
            link.read(FLOOR_OFFSET, &mut bytes)?;
            Ok(FloorRecord::decode(link.layout_id(), &bytes))
        })
    }

    /// See [`ViewCheck::heartbeats_ns`].
    pub(super) fn heartbeats_elsewhere(&self) -> Vec<u64> {
        let view_check = self.link.iter().filter_map(|link| link.view_check.as_ref());
        view_check.flat_map(ViewCheck::heartbeats_ns).collect()
    }

    /// See [`Link::pulse`].
    pub(super) fn pulse(&mut self) -> Result<Option<Pulse>> {
        self.with_link(Link::pulse)
    }

    fn connect(&mut self, left: Duration) -> Result<Link> {
        // The manager comes last: it may have died with the same host as the mirror.
        let link = match self.connect_without_manager() {
            Some(link) => link,
            None => {
                self.note_reach(None);
                self.session
                    .reconnect_reader(&self.name, self.region.id, left)?
                    .link
            }
        };
        self.adopt(link)
    }

    /// Over the connections that are left, or over new ones with the standby ticket.
    fn connect_without_manager(&mut self) -> Option<Link> {
        if let Some(link) = mirror::choose_again(&mut self.detached) {
            return Some(link);
        }
        let mut opened = self.standby.as_ref()?.ticket()?;
        // Another region may have this name by now.
        let region = opened
            .region
            .as_mut()
            .filter(|region| region.id == self.region.id.0)?;
        // The ticket may be older than the last link. It is void if its unit was restarted, so the
        // unit has no older state than that.
        region.generation = region.generation.max(self.region.generation);
        let transport = self.session.control().transport();
        let granted = Link::connect_once(&mut None, transport, &self.name, opened);
        let granted = granted.inspect_err(|error| {
            tracing::debug!(region = self.name, %error, "cannot read again without the manager");
        });
        Some(granted.ok()?.link)
    }

    fn adopt(&mut self, link: Link) -> Result<Link> {
        // A majority has just named this mirror.
        (self.detached, self.others_asked) = (None, Some(Instant::now()));
        if link.region.generation < self.region.generation {
            // Generations only rise, so this unit serves an older state of the region.
            return Err(Error::Older {
                region: self.name.clone(),
                known: self.region.generation,
                found: link.region.generation,
            });
        }
        self.region = link.region.clone();
        self.incarnation = link.incarnation;
        self.is_volatile = link.is_volatile;
        self.copies = link.view_check.as_ref().map_or(1, ViewCheck::copies);
        self.len = link.len();
        self.reader = None;
        Ok(link)
    }

    /// Drops a link. Pauses, unless another mirror can serve immediately.
    fn leave(&mut self, link: Link, turns: &mut u32, backoff: &mut Backoff, reason: &str) -> Result<()> {
        self.detached = Detached::of(link);
        if self.detached.is_some() && *turns < TURNS {
            *turns += 1;
            return Ok(());
        }
        self.pause(backoff, reason)
    }

    fn pause(&self, backoff: &mut Backoff, reason: &str) -> Result<()> {
        let Some(pause) = backoff.next() else {
            return Err(Error::Unreachable {
                what: crate::control::UNIT_OF_MANAGER,
                address: self.session.control().address().to_owned(),
                tried: backoff.tried(),
                reason: reason.to_owned(),
            });
        };
        std::thread::sleep(pause);
        Ok(())
    }
}

/// The error of an operation that is not about one range.
pub(super) fn failed(source: LinkError) -> ReadError<LinkError> {
    ReadError::Source {
        offset: 0,
        len: 0,
        source,
    }
}

/// The reader over this link. Opens one if the link is new.
fn opened<'a>(
    known: &'a mut Option<Reader>,
    link: &mut Link,
) -> std::result::Result<&'a mut Reader, ReadError<LinkError>> {
    let reader = match known.take() {
        Some(reader) => reader,
        None => {
            let (id, len) = (link.layout_id(), link.len());
            Reader::open(link, id, len)?
        }
    };
    Ok(known.insert(reader))
}
