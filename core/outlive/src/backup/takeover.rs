//! Turns a backup into the primary.

use std::time::{Duration, Instant};

use outlive_fabric::Refusal;
use outlive_layout::{Cursor, Finding, Reader, Recovery, Start};
use outlive_proto::events;
use outlive_proto::v1::Successor;

use super::following::clear_mark;
use super::{Backup, Follow, Marks, Overrun, TakeoverOptions, Trail};
use crate::control::Predecessor;
use crate::layers::Relation;
use crate::link::{Granted, Link, LinkError};
use crate::primary::{self, Brought, Known, Recovered};
use crate::reading::Ahead;
use crate::session::label;
use crate::{Certificate, Error, Level, OpenOptions, Primary, Result, Session, Set, SetKind};

/// The result of a takeover.
#[non_exhaustive]
pub struct TakenOver {
    /// The region's new owner.
    pub primary: Primary,
    /// The sets that the backup had not read yet, in order; see
    /// [`Fresh::sets`](crate::Fresh::sets).
    pub unread: Vec<Set>,
    /// Sets that were overwritten before they were read. `unread` then begins with a snapshot.
    pub overrun: Option<Overrun>,
    /// Sets that were read but that the region no longer holds: the unit lost them (they were only
    /// placed), and a later primary continued without them. `unread` then holds everything that the
    /// region has: it begins with the snapshot if there is one, else with a clear.
    pub diverged: Option<Overrun>,
    /// What the takeover found, and how long each step took. If it says
    /// [`ahead`](Certificate::ahead), the caller's state is newer than the unit's: save it as a
    /// snapshot before anything else.
    pub certificate: Certificate,
    /// `unread` was [left out](Backup::reread_at_most), so the caller must load the region's state.
    #[doc(hidden)]
    pub must_reload: bool,
}

/// The unread sets, and what they mean for the certificate.
struct Unread {
    sets: Vec<Set>,
    overrun: Option<Overrun>,
    diverged: Option<Overrun>,
    ahead: Option<Ahead>,
}

/// What a region that was just granted holds of the sets that a backup has read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holds {
    All,
    /// An earlier state, of which the backup needs no byte.
    Less,
    /// Only reading everything can tell.
    Unknown,
}

impl Backup {
    /// Takes the region over. The old primary is fenced, the unread sets are read and made
    /// persistent at the region's level, and this process then owns the region.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec, TakeoverOptions, RawOptions};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// let old = session.primary("r", &OpenOptions::default())?;
    /// let mut backup = session.backup("r")?;
    /// old.append(b"read")?.wait()?;
    /// assert_eq!(backup.read_new()?.sets.len(), 1);
    /// old.append(b"not read yet")?.wait()?;
    ///
    /// let taken = backup.takeover(&TakeoverOptions::owner("10.0.0.2:6379"))?;
    /// assert_eq!(taken.unread.len(), 1);
    /// println!("{}", taken.certificate);
    /// let late = old.append(b"too late").and_then(|commit| commit.wait());
    /// assert!(late.is_err_and(|error| error.is_fenced()));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::LostRace`] if another process took over first (this one is still a backup and can
    /// go on); [`Error::FenceUnconfirmed`]; [`Error::Corrupt`] unless `accept_loss` is set (then
    /// the region has no owner and can be taken over again).
    pub fn takeover(&mut self, options: &TakeoverOptions) -> Result<TakenOver> {
        let expected = self
            .liveness
            .suspected
            .unwrap_or_else(|| self.region().generation);
        self.takeover_from(expected, options)
    }

    /// Like [`takeover`](Self::takeover), for a caller that knows by itself that the owner of the
    /// generation `expected` is gone. A later owner is not disturbed.
    ///
    /// # Errors
    /// As for [`takeover`](Self::takeover).
    pub fn takeover_from(&mut self, expected: u64, options: &TakeoverOptions) -> Result<TakenOver> {
        self.session = self
            .session
            .admitted(&self.region(), || self.connection.recognise())?;
        let mut open = options.open.clone();
        open.accept_loss |= options.accept_loss;
        let retry_for = open.retry_for.unwrap_or(self.session.options().retry_for);
        let began = Instant::now();
        let detect = options.detect.unwrap_or(self.liveness.outage(began));
        let predecessor = self.watch.predecessor(self.liveness.suspected.is_some());
        self.plan_first_reads();
        let granted = self.obtain_region(expected, &open, retry_for);
        let mut granted = granted.inspect_err(|_| self.liveness.forget())?;
        let (id, generation) = (granted.link.data.region, granted.link.data.generation);
        let fence = granted.fence;
        let access = began.elapsed().saturating_sub(fence);

        // Go on from the cursor only if the region certainly holds every set that was read.
        // Otherwise read everything again.
        let incarnation = granted.link.incarnation;
        let is_vouched_for = granted.link.is_vouched_for;
        self.cursor.iter().for_each(|cursor| self.marks.note(cursor));
        let checked = self.has_what_was_read(&mut granted, expected);
        let cursor = self.cursor.clone();
        let (holds, mut opened) =
            checked.map_err(|error| primary::give_up(&self.session, &self.name, (id, generation), error))?;
        let has_read = holds == Holds::All;
        let start = match &cursor {
            None => Start::Everything,
            Some(cursor) if has_read => Start::Cursor(cursor),
            Some(cursor) => Start::Again(cursor),
        };
        let link = &mut granted.link;
        let mut only_verifies = false;
        if !matches!(start, Start::Cursor(_)) && link.len() > self.reread_bytes {
            // The recovery deals with a head that cannot be read.
            let (id, len) = (link.layout_id(), link.len());
            let reader = opened.or_else(|| Reader::open(link, id, len).ok());
            opened = reader.map(Reader::without_payloads);
            only_verifies = opened.is_some();
        }
        let reader = match &mut opened {
            Some(reader) => Some(reader),
            None => self.connection.reader_of(incarnation, granted.link.len()),
        };
        // New sets get higher sequences than all that this backup has read. Otherwise sets that the
        // unit has lost would look newer than they.
        let brought = Brought {
            sequence: cursor.as_ref().map_or(0, Cursor::sequence),
            lineage: Some(&self.trail.read),
            replaces_fork: false,
        };
        let snapshot_seen = (self.options.follow == Follow::Everything).then_some(self.snapshot_seen);
        let known = Known {
            start,
            reader,
            needs_state: true,
            unit_persists: granted.unit_persists,
            brought,
            marks: (has_read && cursor.is_some()).then_some(&self.marks),
            snapshot_seen,
        };
        let recovered = primary::recover(&self.session, granted.link, &open, known);
        let (owned, mut recovered) = recovered
            .map_err(|error| primary::give_up(&self.session, &self.name, (id, generation), error))?;
        let resumed = Instant::now();
        let primary = primary::start(&self.session, owned, &recovered, &open)?;
        let resume = recovered.resume + resumed.elapsed();

        if self.keeps_state && primary.found(&self.lineage()) == Relation::Forked {
            self.liveness.forget();
            return Err(self.went_back(Relation::Forked));
        }
        let relation = match holds {
            Holds::Less => Relation::Lost,
            Holds::All | Holds::Unknown => primary.found(&self.trail.read),
        };
        let start = match start {
            Start::Cursor(cursor) if recovered.recovery.again => Start::Again(cursor),
            start => start,
        };
        let snapshot = recovered.recovery.snapshot.as_ref();
        let snapshot = snapshot.map_or((0, 0), |set| (set.generation, set.sequence));
        self.snapshot_seen = self.snapshot_seen.max(snapshot);
        let owes_snapshot = snapshot_seen.is_some_and(|seen| snapshot > seen);
        let mut unread = unread(start, &mut recovered.recovery, relation, owes_snapshot);
        let must_reload = only_verifies && unread.leave_out(cursor.as_ref(), &recovered.recovery.cursor);
        let waiting = self.ready.drain(..);
        if unread.overrun.is_none() && unread.diverged.is_none() {
            unread.sets.splice(0..0, waiting);
        }
        self.cursor = Some(recovered.recovery.cursor.clone());
        (self.cursor_incarnation, self.confirmed_incarnation) = (incarnation, incarnation);
        let Recovery { records, cursor, .. } = &recovered.recovery;
        self.trail = Trail::settled(records.lineage(cursor.order()), cursor);
        self.marks = Marks::default();
        self.liveness.forget();
        let mut certificate = certificate(
            &unread,
            &recovered,
            Durations {
                detect,
                unheard: self.liveness.unheard,
                fence,
                read: access + recovered.read,
                persist: recovered.persist,
                resume,
            },
            (granted.fenced_generation.max(expected), generation),
            primary.region(),
        );
        certificate.is_vouched_for = is_vouched_for;
        announce(&self.session, &self.name, predecessor, &open.owner, &certificate);
        Ok(TakenOver {
            primary,
            unread: unread.sets,
            overrun: unread.overrun,
            diverged: unread.diverged,
            certificate,
            must_reload,
        })
    }

    /// For a caller that loads large states as streams. If a takeover cannot continue from the
    /// cursor, and the region has more than `bytes`, it only verifies the state and returns no
    /// sets.
    #[doc(hidden)]
    pub fn reread_at_most(&mut self, bytes: u64) {
        self.reread_bytes = bytes;
    }

    /// Whether the region certainly holds every set that this backup has read. Also returns the
    /// reader that it needed for that.
    ///
    /// A unit loses sets only between two incarnations. But with mirrors, one may have got sets of
    /// the former primary that never reached another.
    fn has_what_was_read(&mut self, granted: &mut Granted, former: u64) -> Result<(Holds, Option<Reader>)> {
        let link = &mut granted.link;
        if link.mirrors.is_none() {
            return self.single_unit_has_what_was_read(link);
        }
        let former = former.max(granted.fenced_generation);
        let Some(cursor) = self
            .cursor
            .as_ref()
            .filter(|cursor| cursor.generation() == former)
        else {
            return Ok((Holds::Unknown, None));
        };
        let (id, len) = (link.layout_id(), link.len());
        let reached =
            Reader::open(link, id, len).and_then(|mut reader| match reader.has_reached(link, cursor)? {
                true => Ok((Holds::All, Some(reader))),
                false => Ok((Holds::Unknown, Some(reader))),
            });
        reached.map_err(|error| link.read_error(error))
    }

    fn single_unit_has_what_was_read(&mut self, link: &mut Link) -> Result<(Holds, Option<Reader>)> {
        let is_same = link.incarnation == self.cursor_incarnation;
        let Some(cursor) = self.cursor.as_mut().filter(|_| !is_same) else {
            return Ok((Holds::All, None));
        };
        cursor.recheck_in(link.incarnation);
        let (id, len) = (link.layout_id(), link.len());
        let checked = Reader::open(link, id, len).and_then(|mut reader| {
            // An older medium may have other sets with the same numbers.
            let relation = reader.records().lineage(cursor.order()).relate(&self.trail.read);
            let has_read = !relation.is_missing()
                && reader.finish_recheck(link, cursor, |floor| self.marks.committed(floor))?;
            Ok(if has_read {
                (Holds::All, Some(reader))
            } else if reader.lineage(link)?.relate(&self.trail.read) == Relation::Lost {
                (Holds::Less, Some(reader.without_payloads()))
            } else {
                (Holds::Unknown, Some(reader))
            })
        });
        checked.map_err(|error| link.read_error(error))
    }

    /// Makes the new connection prefetch what the takeover will read.
    fn plan_first_reads(&mut self) {
        if let Some(cursor) = &self.cursor {
            self.connection.plan_first_reads(cursor);
        }
    }

    /// Becomes the owner after generation `expected`: directly at the unit if this backup has a
    /// standby ticket. Without one, or if that fails, through the manager.
    fn obtain_region(&mut self, expected: u64, open: &OpenOptions, retry_for: Duration) -> Result<Granted> {
        let tried_at_unit = self.take_over_at_unit(expected, open);
        if let Some(Ok(granted)) = tried_at_unit {
            let declaration = self.session.declaration_of(&open.owner);
            self.session
                .control()
                .declare(&self.name, granted.link.data.generation, declaration);
            return Ok(granted);
        }
        if tried_at_unit.is_some() || self.generation_read() > expected {
            self.check_race_at_unit(expected, open)?;
        }
        if let Some(Err(LinkError::Refused(Refusal::Fenced { generation }))) = tried_at_unit
            && !self.watch.now().has_manager
        {
            // The winner has not reached the mirror that is read yet.
            let region = self.name.clone();
            return Err(Error::LostRace { region, generation });
        }
        let asked = self.ask_manager(expected, open, retry_for);
        match asked {
            // The unit may have granted the region to this very backup, and only its answer was
            // lost.
            Err(Error::LostRace { generation, .. })
                if tried_at_unit.is_some()
                    && generation == expected + 1
                    && self.session.describe(&self.name)?.owner == label(&open.owner) =>
            {
                self.ask_manager(generation, open, retry_for)
            }
            Err(mut error) => {
                if let Error::Unreachable { reason, .. } = &mut error
                    && self.options.stand_by.is_some()
                {
                    reason.push_str(&why_not_at_unit(tried_at_unit.and_then(std::result::Result::err)));
                }
                Err(error)
            }
            asked => asked,
        }
    }

    /// Finds out without the manager whether another backup was faster. This one then follows the
    /// winner, and has a standby ticket to succeed it. If no backup has won most members, none of
    /// them shows a sign of life, and the next generation decides.
    fn check_race_at_unit(&mut self, expected: u64, open: &OpenOptions) -> Result<()> {
        let page = self.connection.page_at_unit();
        let Some(page) = page.filter(|page| page.generation > expected && !page.owner.is_empty()) else {
            return Ok(());
        };
        // Only the manager knows whether most members have admitted this backup after all, and only
        // its events help a backup that does not go by silence.
        let needs_manager = page.owner == label(&open.owner) || self.options.suspect_after.is_zero();
        if needs_manager && self.watch.now().has_manager {
            return Ok(());
        }
        self.watch.learn_owner(page.generation, &page.owner);
        Err(Error::LostRace {
            region: self.name.clone(),
            generation: page.generation,
        })
    }

    fn ask_manager(&mut self, expected: u64, open: &OpenOptions, retry_for: Duration) -> Result<Granted> {
        let id = self.connection.region().id;
        let generations = (expected, self.generation_read());
        let existing = self.connection.link();
        self.session
            .take_over(&self.name, id, generations, &open.owner, retry_for, existing)
    }

    /// Generation of the last set that was read; 0 before the first.
    pub(super) fn generation_read(&self) -> u64 {
        self.cursor.as_ref().map_or(0, Cursor::generation)
    }

    /// Takes over directly at the unit, with a standby ticket. `None` without one. After a failure
    /// the manager is asked, which knows the reason.
    fn take_over_at_unit(
        &mut self,
        expected: u64,
        open: &OpenOptions,
    ) -> Option<std::result::Result<Granted, LinkError>> {
        if self.generation_read() > expected {
            // The unit serves an older copy of its medium. It would grant a generation that is not
            // above the last one that this backup has read.
            return None;
        }
        let successor = successor(open);
        if self.options.stand_by.as_ref().map(self::successor).as_ref() != Some(&successor) {
            return None;
        }
        let mut opened = self.watch.standby_ticket(expected + 1)?;
        if let Some(region) = &mut opened.region {
            // The region may have got other members since.
            region.members.clear();
        }
        // The region may have been deleted and created again. The manager reports that.
        let id = self.connection.region().id;
        if opened.region.as_ref().is_some_and(|region| region.id != id.0) {
            return None;
        }
        let began = Instant::now();
        let transport = self.session.control().transport();
        let granted = Link::connect_once(self.connection.link(), transport, &self.name, opened);
        // After a lost connection the ticket may still be valid for another attempt.
        if !matches!(granted, Err(LinkError::Lost(_))) {
            self.watch.spend_standby_ticket(expected + 1);
        }
        let granted = granted.map(|granted| Granted {
            fence: began.elapsed().saturating_sub(granted.link.read_ahead_took()),
            unit_persists: successor.persistent,
            ..granted
        });
        Some(granted.inspect_err(|error| {
            tracing::debug!(region = self.name, %error, "could not take over without the manager");
        }))
    }
}

impl Unread {
    /// Drops the sets, whose payloads were not read. Returns whether a backup that has read up to
    /// `cursor` lacks anything of a region that ends at `end`.
    fn leave_out(&mut self, cursor: Option<&Cursor>, end: &Cursor) -> bool {
        self.sets.clear();
        let is_at_end = cursor.map(Cursor::logical) == Some(end.logical());
        self.ahead.is_none() && (!is_at_end || self.overrun.or(self.diverged).is_some())
    }
}

/// Logs a takeover with its cause, and reports it to the manager.
fn announce(
    session: &Session,
    region: &str,
    predecessor: Option<Predecessor>,
    owner: &str,
    certificate: &Certificate,
) {
    let from = predecessor
        .as_ref()
        .map(|it| &it.owner)
        .filter(|it| !it.is_empty());
    let why = events::explain(predecessor.as_ref().map(|it| it.cause).unwrap_or_default());
    tracing::info!(target: events::TARGET, region, from, why, %certificate, "taken over");
    if let Some(from) = predecessor.filter(|it| it.is_reported) {
        let control = session.control();
        control.report_takeover(region, from, label(owner), certificate);
    }
}

/// Why a takeover that was prepared to do without the manager has needed it.
fn why_not_at_unit(failure: Option<LinkError>) -> String {
    match failure {
        Some(LinkError::Lost(cause)) => format!("; without it, the takeover has failed: {cause}"),
        Some(LinkError::Refused(cause)) => format!("; without it, the takeover was refused: {cause}"),
        None => "; this backup has no ticket for a takeover without it".to_owned(),
    }
}

/// How a process that opens the region with these options is announced as successor.
pub(super) fn successor(open: &OpenOptions) -> Successor {
    Successor {
        owner: label(&open.owner),
        persistent: open.level != Some(Level::Placed),
    }
}

struct Durations {
    detect: Duration,
    unheard: Duration,
    fence: Duration,
    read: Duration,
    persist: Duration,
    resume: Duration,
}

fn certificate(
    unread: &Unread,
    recovered: &Recovered,
    durations: Durations,
    (fenced_generation, generation): (u64, u64),
    region: crate::status::RegionId,
) -> Certificate {
    let recovery = &recovered.recovery;
    let damaged = recovery
        .findings
        .iter()
        .any(|finding| matches!(finding, Finding::Corrupt { .. }));
    // Complete sets after a torn one were never committed. After a damaged one they may have been
    // committed, so they count as lost.
    let torn_sets = recovery.torn_sets + if damaged { 0 } else { recovery.void_sets };
    Certificate {
        region,
        fenced_generation,
        generation,
        last_sequence: recovery.last_sequence,
        unread_sets: unread.sets.len() as u64,
        unread_bytes: unread.sets.iter().map(|set| set.bytes.len() as u64).sum(),
        torn_sets,
        accepted_loss: accepted_loss(recovery),
        ahead: unread.ahead,
        is_vouched_for: false,
        unreadable: unreadable(&recovery.findings),
        rewritten: rewritten(&recovery.repairs),
        detect: durations.detect,
        unheard: durations.unheard,
        fence: durations.fence,
        read: durations.read,
        persist: durations.persist,
        resume: durations.resume,
    }
}

/// Takes the recovered sets that the backup had not read before. If the recovered snapshot is
/// owed, all updates after it come again: it may have been sealed after they were read.
fn unread(start: Start<'_>, recovery: &mut Recovery, relation: Relation, owes_snapshot: bool) -> Unread {
    let overrun = recovery.overrun.map(|(from, to)| Overrun {
        from: from + 1,
        to: to.saturating_sub(1),
    });
    match start {
        Start::Everything => Unread {
            sets: everything(recovery, 0)
                .filter(|set| set.kind != SetKind::Clear)
                .collect(),
            overrun: None,
            diverged: None,
            ahead: None,
        },
        Start::Cursor(_) => Unread {
            sets: everything(recovery, 0).collect(),
            overrun,
            diverged: None,
            ahead: None,
        },
        Start::Again(cursor) => read_again(cursor, recovery, relation, owes_snapshot),
    }
}

/// As [`unread`], after everything was read again in another incarnation of the unit. That one may
/// have lost sets that the backup had read.
fn read_again(cursor: &Cursor, recovery: &mut Recovery, relation: Relation, owes_snapshot: bool) -> Unread {
    let (read, end) = (cursor.sequence(), recovery.cursor.clone());
    let mut unread = Unread {
        sets: Vec::new(),
        overrun: None,
        diverged: None,
        ahead: None,
    };
    let covering = recovery
        .snapshot
        .as_ref()
        .filter(|set| set.logical > cursor.logical())
        .map(|set| set.sequence);
    let is_ahead = match relation {
        Relation::Lost => true,
        Relation::Forked => false,
        Relation::Contained | Relation::Unknown => has_stopped_before(&end, cursor),
    };
    if recovery.passed && !relation.is_missing() {
        unread.sets = everything(recovery, if owes_snapshot { 0 } else { read }).collect();
    } else if let Some(snapshot) = covering.filter(|_| !relation.is_missing()) {
        unread.sets = everything(recovery, 0).collect();
        let gap = Overrun {
            from: read + 1,
            to: snapshot.saturating_sub(1),
        };
        unread.overrun = Some(gap);
    } else if is_ahead {
        unread.ahead = Some(Ahead {
            read_sequence: read,
            unit_sequence: recovery.last_sequence,
        });
    } else {
        let emptied = (recovery.snapshot.is_none() && recovery.cleared.is_none())
            .then(|| clear_mark(read, cursor.generation()));
        let common = recovery
            .updates
            .iter()
            .filter(|set| set.generation <= cursor.generation());
        let common = common.map(|set| set.sequence).max().unwrap_or(0);
        unread.sets = emptied.into_iter().chain(everything(recovery, 0)).collect();
        unread.diverged = Some(Overrun {
            from: common.min(read) + 1,
            to: read,
        });
    }
    unread
}

/// Whether a region that ends at `end` has only a part of what was read up to `cursor`. Without a
/// lineage, only the time tells that another owner has gone on there in the same generation.
fn has_stopped_before(end: &Cursor, cursor: &Cursor) -> bool {
    end.logical() < cursor.logical() && end.generation() <= cursor.generation() && !end.is_later_than(cursor)
}

/// Takes the recovered sets with a higher sequence than `after`, in order.
fn everything(recovery: &mut Recovery, after: u64) -> impl Iterator<Item = Set> {
    let snapshot = recovery.snapshot.take().map(Set::from);
    let clear = recovery
        .cleared
        .map(|sequence| clear_mark(sequence, recovery.cursor.generation()));
    let updates = std::mem::take(&mut recovery.updates).into_iter().map(Set::from);
    let sets = snapshot.into_iter().chain(clear).chain(updates);
    sets.filter(move |set| set.sequence > after)
}

fn unreadable(findings: &[Finding]) -> Vec<String> {
    let unreadable = findings.iter().filter(|finding| finding.is_unreadable());
    unreadable.map(ToString::to_string).collect()
}

fn rewritten(repairs: &[(u64, Vec<u8>)]) -> Vec<(u64, u64)> {
    let pieces = repairs.iter();
    pieces
        .map(|(offset, bytes)| (*offset, bytes.len() as u64))
        .collect()
}

/// The sequences given up. Everything from a damaged set on is given up, because later updates
/// would apply to another state than they were written for.
fn accepted_loss(recovery: &Recovery) -> Option<(u64, u64)> {
    let last_given = recovery.point.next_sequence.saturating_sub(1);
    let lost = recovery.findings.iter().filter_map(|finding| match finding {
        Finding::Corrupt { after, .. } => Some((after + 1, last_given.max(after + 1))),
        Finding::SnapshotCorrupt { sequence, .. } | Finding::SnapshotLost { sequence, .. } => {
            Some((*sequence, *sequence))
        }
        Finding::SealLost { newest, .. } => Some((newest + 1, newest + 1)),
        _ => None,
    });
    lost.reduce(|all, one| (all.0.min(one.0), all.1.max(one.1)))
}
