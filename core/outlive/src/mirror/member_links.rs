//! A reader's connections to the members of a region: reads their views concurrently, and
//! reconnects to missing members.

use std::sync::mpsc::{Receiver, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use outlive_layout::UnitId;
use outlive_layout::bugs::is_made;

use super::arrival::{Arrival, MemberEvent, dial_all};
use super::timeouts::{LATE, LONG_SILENCE, SILENCE};
use crate::link::FirstReads;
use crate::status::{RegionId, RegionMember};
use crate::{Result, Session};

/// How long one member is waited for before the others are polled again.
const TURN: Duration = Duration::from_millis(1);
/// How often the manager is asked for members that are missing.
const SEEK_EVERY: Duration = Duration::from_millis(500);

/// See the module.
pub(super) struct MemberLinks {
    pub(super) members: Vec<Arrival>,
    /// Delivers members that answered late, or were reconnected.
    late: Receiver<MemberEvent>,
    sender: Sender<MemberEvent>,
    /// The last search for members, and when it began.
    seeker: Option<JoinHandle<()>>,
    sought: Instant,
    /// When the reader last considered a nearer mirror.
    pub(super) compared: Option<Instant>,
}

impl MemberLinks {
    pub(super) fn new(
        members: Vec<Arrival>,
        sender: Sender<MemberEvent>,
        late: Receiver<MemberEvent>,
    ) -> Self {
        Self {
            members,
            late,
            sender,
            seeker: None,
            sought: Instant::now(),
            compared: None,
        }
    }

    /// Adds the members that have arrived, except for `read`, to which the reader has a connection
    /// of its own. A new connection replaces the one that a restarted host has forgotten.
    pub(super) fn take_late(&mut self, read: Option<UnitId>) {
        while let Ok(news) = self.late.try_recv() {
            self.take(news, read);
        }
    }

    /// The same, and waits for up to [`SILENCE`] until there are `count` members.
    pub(super) fn await_late(&mut self, read: UnitId, count: usize) {
        let deadline = Instant::now() + SILENCE;
        while self.members.len() < count
            && let Ok(news) = self
                .late
                .recv_timeout(deadline.saturating_duration_since(Instant::now()))
        {
            self.take(news, Some(read));
        }
    }

    fn take(&mut self, news: MemberEvent, read: Option<UnitId>) {
        if let MemberEvent::Dialled(Ok(arrival)) = news
            && Some(arrival.unit) != read
        {
            self.members.retain(|known| known.unit != arrival.unit);
            self.members.push(arrival);
        }
    }

    /// Asks all members for their views, until enough have answered, or no more answers can be
    /// expected. Returns how many have: they are the first of [`Self::members`].
    pub(super) fn ask(&mut self, is_enough: impl Fn(&[Arrival]) -> bool) -> usize {
        let begun = Instant::now();
        self.members.iter_mut().for_each(Arrival::forget_question);
        let (mut answered, mut patience) = (0, Duration::ZERO);
        loop {
            // Only the first member is awaited, and so timed exactly. That matters most for the
            // nearest mirror, unless it is silent.
            self.members[answered..].sort_by_cached_key(|member| {
                (
                    member.endpoint.silent_for().max(LATE),
                    !member.is_mirror(),
                    member.round_trip,
                )
            });
            let mut index = answered;
            while let Some(member) = self.members.get_mut(index) {
                match member.ask_for_view(std::mem::take(&mut patience)) {
                    Ok(true) => {
                        self.members.swap(answered, index);
                        (answered, index) = (answered + 1, index + 1);
                    }
                    Ok(false) => index += 1,
                    Err(error) => {
                        tracing::debug!(address = member.address, ?error, "lost a member");
                        self.members.remove(index);
                    }
                }
            }
            let (heard, open) = self.members.split_at(answered);
            let is_hopeless = begun.elapsed() >= LONG_SILENCE || open.iter().all(is_gone);
            let is_done = is_enough(heard) || is_hopeless;
            if open.is_empty() || is_done && !is_made("reader-awaits-silent-member") {
                return answered;
            }
            patience = TURN;
        }
    }

    /// The members that have not been silent for long.
    pub(super) fn answering(&self) -> impl Iterator<Item = UnitId> {
        let heard = self.members.iter().filter(|member| !is_gone(member));
        heard.map(|member| member.unit)
    }

    /// Whether a member answers and, if it is a mirror, its connection reaches `len` bytes.
    pub(super) fn has(&self, unit: UnitId, len: u64) -> bool {
        let mut heard = self.members.iter().filter(|member| !is_gone(member));
        heard.any(|member| member.unit == unit && (!member.is_mirror() || member.data.len >= len))
    }

    /// Has a thread connect to the `missing` members, as soon as the manager reaches them.
    /// Otherwise the death of the next host would leave this reader without a majority or a mirror.
    pub(super) fn seek(&mut self, missing: Vec<UnitId>, session: &Session, (name, id): (&str, RegionId)) {
        let is_seeking = self.seeker.as_ref().is_some_and(|seeker| !seeker.is_finished());
        if missing.is_empty() || is_seeking || self.sought.elapsed() < SEEK_EVERY {
            return;
        }
        self.sought = Instant::now();
        let (session, name, sender) = (session.clone(), name.to_owned(), self.sender.clone());
        let voters: Vec<_> = self.answering().collect();
        let seek = move || {
            if let Err(error) = dial_missing(&session, (&name, id), (&missing, &voters), &sender) {
                tracing::debug!(region = name, %error, "cannot connect to the missing members now");
            }
        };
        let thread = thread::Builder::new().name("outlive-members".to_owned());
        // Without a thread, the next call tries again.
        self.seeker = thread.spawn(seek).ok();
    }
}

fn is_gone(member: &Arrival) -> bool {
    member.endpoint.silent_for() >= LONG_SILENCE
}

/// A missing member that is among the `voters` is a short mirror, and is dialled when it has grown.
fn dial_missing(
    session: &Session,
    (name, id): (&str, RegionId),
    (missing, voters): (&[UnitId], &[UnitId]),
    to: &Sender<MemberEvent>,
) -> Result<()> {
    let is_missing = |unit: &[u8]| missing.iter().any(|missing| missing == unit);
    // A grant costs tickets and a line of the audit log, and a host may be unreachable for days.
    let members = session.describe(name)?.members;
    let is_of_use = |member: &RegionMember| {
        let stays_short = member.missing_bytes > 0 && voters.iter().any(|unit| *unit == *member.unit);
        member.reachable && is_missing(&member.unit) && !stays_short
    };
    if !members.iter().any(is_of_use) {
        return Ok(());
    }
    let mut opened = session.reader_grant(name, Duration::ZERO)?;
    if opened.region.as_ref().is_some_and(|region| region.id == id.0) {
        let mut members = super::arrival::members_of(&mut opened);
        members.retain(|member| is_missing(&member.unit));
        let transport = session.control().transport();
        dial_all(transport, members, Vec::new(), &FirstReads::default(), to);
    }
    Ok(())
}
