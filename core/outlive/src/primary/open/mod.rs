//! Turns a granted connection into a primary: reads the region, makes what it found persistent, and
//! writes the takeover set.

mod handover;
pub(super) mod inspect;
pub(super) mod lineage;
pub(super) mod reopen;
pub(super) mod tenure;

use std::sync::Arc;
use std::time::{Duration, Instant};

use outlive_fabric::Unpersisted;
use outlive_layout::heartbeat::FLOOR_OFFSET;
use outlive_layout::{
    ExtentMap, Finding, Reader, Recovery, RegionWrite, SetPlan, Settling, Start, Writer, bugs,
};
use rustix::event::{EventfdFlags, eventfd};

use self::inspect::read;
use self::tenure::{Brought, Tenure};
use super::connection::driver;
use super::engine::Engine;
use super::shared::PrimaryShared;
use super::{OpenOptions, Primary};
use crate::backup::Marks;
use crate::clock::now_ns;
use crate::control::Backoff;
use crate::layers::Lineage;
use crate::link::{Link, LinkError};
use crate::mirror::{InFlight, report_checks};
use crate::status::Place;
use crate::{Error, Level, Result, Session};

/// What was found when a region was opened for writing.
pub(crate) struct Recovered {
    pub(crate) recovery: Recovery,
    /// The level of the sets that were read, and of every later commit.
    pub(crate) level: Level,
    pub(crate) read: Duration,
    pub(crate) persist: Duration,
    /// Time to write the takeover set.
    pub(crate) resume: Duration,
}

/// What a process knows of a region before it recovers it.
pub(crate) struct Known<'a> {
    /// From where to read.
    pub(crate) start: Start<'a>,
    /// The reader that has read the region up to there, if there is one.
    pub(crate) reader: Option<&'a mut Reader>,
    /// Whether what is read is needed, and not only where it ends.
    pub(crate) needs_state: bool,
    /// The unit makes the existing sets persistent meanwhile; see
    /// [`Granted::unit_persists`](crate::link::Granted::unit_persists).
    pub(crate) unit_persists: bool,
    pub(crate) brought: Brought<'a>,
    /// Positions in the journal before the start.
    pub(crate) marks: Option<&'a Marks>,
    /// For a backup that returns every snapshot: generation and sequence of its last one.
    pub(crate) snapshot_seen: Option<(u64, u64)>,
}

impl<'a> Known<'a> {
    /// For a process that has read nothing of the region.
    fn only(brought: Brought<'a>) -> Self {
        Self {
            start: Start::Everything,
            reader: None,
            needs_state: false,
            unit_persists: false,
            brought,
            marks: None,
            snapshot_seen: None,
        }
    }
}

/// A region that this process owns, with its takeover set planned or written; see [`start`].
pub(crate) struct Owned {
    link: Link,
    writer: Writer,
    tenure: Tenure,
    /// The takeover set, if the first commit will make it persistent.
    first: Option<SetPlan>,
}

impl Primary {
    pub(crate) fn open(session: &Session, name: &str, options: &OpenOptions) -> Result<Self> {
        let retry_for = options.retry_for.unwrap_or(session.options().retry_for);
        let session = &session.admitted_by_name(name, options)?;
        let granted = session.open_primary(name, options.take_over, &options.owner, retry_for)?;
        Self::begin(session, name, options, granted.link, Brought::default())
    }

    /// Like [`open`](Self::open), for a process that holds a state up to `place`; see
    /// [`Session::primary_beyond`].
    pub(crate) fn open_beyond(
        session: &Session,
        name: &str,
        options: &OpenOptions,
        place: &Place,
        lineage: Option<&Lineage>,
    ) -> Result<Self> {
        let retry_for = options.retry_for.unwrap_or(session.options().retry_for);
        let found = session.describe(name)?;
        if found.id != place.region {
            return Err(Error::another_region(name, place.region));
        }
        if found.owner_alive && !options.take_over {
            return Err(Error::Owned {
                region: name.to_owned(),
                owner: found.owner,
                generation: found.generation,
            });
        }
        let session = &session.admitted_to(&found, options)?;
        let generations = (found.generation, place.generation);
        let owner = &options.owner;
        let granted = session.take_over(name, found.id, generations, owner, retry_for, &mut None)?;
        let brought = Brought {
            sequence: place.sequence,
            lineage,
            replaces_fork: true,
        };
        Self::begin(session, name, options, granted.link, brought)
    }

    /// Recovers a region that was just granted. If the connection is lost meanwhile, begins again
    /// in the next generation: this one may have written already.
    pub(crate) fn begin(
        session: &Session,
        name: &str,
        options: &OpenOptions,
        mut link: Link,
        brought: Brought<'_>,
    ) -> Result<Self> {
        let retry_for = options.retry_for.unwrap_or(session.options().retry_for);
        let mut backoff = Backoff::new(retry_for);
        loop {
            let (id, generation) = (link.data.region, link.data.generation);
            let mirrors = link.mirrors.clone();
            link.read_for_open();
            let error = match recover(session, link, options, Known::only(brought)) {
                Ok((owned, recovered)) => return start(session, owned, &recovered, options),
                Err(error) => error,
            };
            mirrors.inspect(|mirrors| report_checks(session, name, (id, generation), mirrors));
            let Some(pause) = backoff
                .next()
                .filter(|_| matches!(error, Error::Unreachable { .. }))
            else {
                return Err(give_up(
                    session,
                    name,
                    (id, generation),
                    error.tried_for(backoff.tried()),
                ));
            };
            std::thread::sleep(pause);
            let left = retry_for.saturating_sub(backoff.tried());
            link = match session.take_over(name, id, (generation, 0), &options.owner, left, &mut None) {
                Ok(granted) => granted.link,
                // The connection was lost because another process has taken the region.
                Err(Error::LostRace {
                    region, generation, ..
                }) => return Err(Error::Fenced { region, generation }),
                Err(error) => return Err(error.tried_for(backoff.tried())),
            };
        }
    }

    /// Whether the unit's medium keeps nothing beyond the unit's own process, as memory does. Then
    /// it is normal that a region is gone after the unit was restarted. `false` while the
    /// connection is lost.
    pub fn is_volatile(&self) -> bool {
        let engine = self.shared.lock();
        engine.channel.link.as_ref().is_some_and(|link| link.is_volatile)
    }
}

/// Gives up a region that was granted but cannot be used, so that the next owner need not take it
/// over. Returns the reason. That is `error`, except if another primary has fenced this one
/// meanwhile: then `error` shows only a lost connection.
pub(crate) fn give_up(
    session: &Session,
    name: &str,
    (id, generation): (crate::status::RegionId, u64),
    error: Error,
) -> Error {
    match session.close_region(name, id, generation, super::bounds::DROP_TIMEOUT) {
        Err(fenced) if fenced.is_fenced() => fenced,
        Err(reason) => {
            tracing::debug!(region = name, %reason, "could not give the region up again");
            error
        }
        Ok(()) => error,
    }
}

/// Reads the region, writes the takeover set, and makes all of it persistent at the region's level.
/// If the unit makes the existing sets persistent, [`start`] writes the takeover set, and the first
/// commit makes it persistent.
pub(crate) fn recover(
    session: &Session,
    mut link: Link,
    options: &OpenOptions,
    known: Known<'_>,
) -> Result<(Owned, Recovered)> {
    let Known {
        start,
        reader,
        needs_state,
        unit_persists,
        brought,
        marks,
        snapshot_seen,
    } = known;
    let level = level_of(&link, options.level)?;
    let name = link.region.name.clone();
    let began = Instant::now();
    let (mut recovery, pinned, map) = read(
        &mut link,
        Some(session),
        reader,
        start,
        needs_state,
        options.accept_loss,
    )?;
    // From here on the region changes.
    link.ahead = None;
    if let Start::Cursor(cursor) = start
        && snapshot_seen.is_some_and(|seen| skips_snapshot(&recovery, seen))
    {
        let again = Start::Again(cursor);
        (recovery, ..) = read(
            &mut link,
            Some(session),
            None,
            again,
            needs_state,
            options.accept_loss,
        )?;
        recovery.again = true;
    }
    recovery.point.next_sequence = recovery
        .point
        .next_sequence
        .max(brought.sequence.saturating_add(1));
    let read = began.elapsed();
    log_damage(&name, &recovery);
    // What is given up as lost was committed, so the other mirrors differ in more than was in
    // flight.
    if !recovery.findings.iter().any(Finding::is_corruption) {
        link.keep_mirrors(|| in_flight(&recovery, &map, start, marks));
    }
    link.footprint().note_journal_end(recovery.point.head);
    // Report the new owner only when a loss of power cannot undo it. Otherwise another owner could
    // get the same generation.
    if link.has_identical_heads() && is_at_rest(&recovery) {
        link.own_with_first_write(level);
    } else {
        link.own(level, unit_persists)
            .map_err(|error| link.error(error))?;
    }
    persist_and_repair(&mut link, &recovery, level).map_err(|error| link.error(error))?;
    let persisted = began.elapsed();
    let generation = link.data.generation;
    let (mut writer, plan) = Writer::resume_owing(link.layout_id(), &recovery.point, generation, now_ns())
        .map_err(|error| Error::from_write(error, &name))?;
    writer.note_map(map);
    for sequence in pinned {
        writer.note_pin(sequence, true);
    }
    let tenure = Tenure::begin(&recovery, &writer, level, brought);
    let record = tenure.record.write(writer.region());
    let mut first = None;
    match plan {
        Some(plan) if unit_persists => {
            link.unpersisted = Unpersisted::default();
            first = Some(plan);
        }
        Some(plan) => {
            link.footprint().note_journal_end(writer.head());
            commit(&mut link, &record, Some((&plan, writer.map())), level)
                .map_err(|error| link.error(error))?;
            writer.journal_committed(plan.sequence);
        }
        // The journal has no room even for the takeover set. A save is still possible and makes
        // room; see `Engine::append_pending_takeover`. The sets that were read count from now on,
        // so they must be persistent.
        None if persists(level) => {
            commit(&mut link, &record, None, level).map_err(|error| link.error(error))?
        }
        None => link
            .write(record.0, &record.1)
            .and_then(|()| link.await_owner_durable())
            .map_err(|error| link.error(error))?,
    }
    let resume = began.elapsed() - persisted;
    let recovered = Recovered {
        recovery,
        level,
        read,
        persist: persisted - read,
        resume,
    };
    let owned = Owned {
        link,
        writer,
        tenure,
        first,
    };
    Ok((owned, recovered))
}

/// Whether the last owner had committed all that was found, and nothing needs a repair. Each mirror
/// of its view then has all sets before the takeover set. So that set is an ordinary write in
/// flight (R9), even if a power cut keeps it and takes the new view.
fn is_at_rest(recovery: &Recovery) -> bool {
    let point = &recovery.point;
    point.floor.max(point.recorded_snapshot) >= point.last_sequence
        && !point.has_unrecorded_snapshot()
        && recovery.repairs.is_empty()
        && !recovery.findings.iter().any(Finding::is_corruption)
}

/// Whether a recovery has left out a later snapshot than `seen`. From a cursor it reads only the
/// journal, unless the snapshot begins beyond that cursor.
fn skips_snapshot(recovery: &Recovery, seen: (u64, u64)) -> bool {
    let is_whole = recovery.again || recovery.overrun.is_some() || recovery.cleared.is_some();
    let mut seals = recovery.point.slots.iter().filter_map(|slot| slot.seal.as_ref());
    !is_whole && seals.any(|seal| seal.order() > seen)
}

/// Which of the recovered sets the former owner may have left on some mirrors only.
fn in_flight(recovery: &Recovery, map: &ExtentMap, start: Start<'_>, marks: Option<&Marks>) -> InFlight {
    let point = &recovery.point;
    let marks = marks.filter(|_| !recovery.again && recovery.overrun.is_none());
    let marked = marks.and_then(|marks| marks.committed(point.floor));
    InFlight {
        geometry: point.geometry.clone(),
        map: map.clone(),
        journal: point.tail..point.head,
        committed: match point.floor >= point.last_sequence {
            true => point.head,
            false => marked.unwrap_or(point.tail),
        },
        verified: match start {
            Start::Cursor(cursor) if !recovery.again => cursor.logical().min(point.head),
            _ => point.tail,
        },
    }
}

/// Logs all damage, even if nothing was lost by it, because it shows that a device is failing.
fn log_damage(name: &str, recovery: &Recovery) {
    let said = |finding: &&Finding| finding.is_corruption() || finding.is_unreadable();
    for finding in recovery.findings.iter().filter(said) {
        tracing::warn!(region = name, %finding, "found damage");
    }
    for (offset, bytes) in &recovery.repairs {
        tracing::warn!(
            region = name,
            offset,
            bytes = bytes.len(),
            "rewritten: a piece that was damaged, unreadable or outdated"
        );
    }
}

/// Creates the primary and starts its thread.
pub(crate) fn start(
    session: &Session,
    mut owned: Owned,
    recovered: &Recovered,
    options: &OpenOptions,
) -> Result<Primary> {
    let id = owned.link.data.region;
    let retry_for = options.retry_for.unwrap_or(session.options().retry_for);
    let wake = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK).map_err(|error| Error::Limit {
        reason: format!("no descriptor to wake the connection's driver: {error}"),
    })?;
    if options.heartbeat.is_zero() {
        // Normally each heartbeat carries the floor record. From it, a backup that had read lost
        // sets learns that the region's history has changed.
        let record = owned.writer.floor_record(now_ns()).encode(owned.writer.region());
        // Ignores an error: the driver finds a broken connection, too.
        let _ = owned.link.write(FLOOR_OFFSET, &record);
    }
    let mut engine = Engine::new(owned.link, owned.writer, owned.tenure, recovered.level, wake);
    if let Some(first) = &owned.first {
        engine.begin_with(first, recovered.recovery.point.head);
    }
    let shared = Arc::new(PrimaryShared::new(session, engine, id, retry_for, options));
    let driver = driver::start(&shared)?;
    Ok(Primary {
        shared,
        driver: Some(driver),
        claim: None,
        stays_open: false,
    })
}

/// The requested level if the unit offers it. Without a request, the strongest that it offers.
fn level_of(link: &Link, asked: Option<Level>) -> Result<Level> {
    let strongest = if link.persist.is_some() {
        Level::Persistent
    } else {
        Level::Placed
    };
    let level = asked.unwrap_or(strongest);
    if level > strongest {
        let reason = "its medium cannot promise persistence".to_owned();
        return Err(Error::Level { level, reason });
    }
    Ok(level)
}

/// Makes persistent what the takeover set relies on, and writes the repairs. Repairs are made
/// persistent at every level: one may be of a control block that an interrupted growth left half
/// written, and without that block the region is lost.
fn persist_and_repair(
    link: &mut Link,
    recovery: &Recovery,
    level: Level,
) -> std::result::Result<(), LinkError> {
    // No commit of this owner would flush the snapshot before it overwrites the state before it.
    if level == Level::Placed && recovery.point.has_unrecorded_snapshot() {
        link.persist_if_possible()?;
    }
    let level = match (recovery.repairs.is_empty(), link.persist) {
        (false, Some(_)) => Level::Persistent,
        _ => level,
    };
    recovery.settling().try_for_each(|step| match step {
        Settling::Write(offset, bytes) => link.write(offset, bytes),
        Settling::Persist if persists(level) => link.persist(),
        Settling::Persist => Ok(()),
    })
}

/// Commits the record of the owner's epoch, and its takeover set if that has room.
fn commit(
    link: &mut Link,
    record: &RegionWrite,
    plan: Option<(&SetPlan, &ExtentMap)>,
    level: Level,
) -> std::result::Result<(), LinkError> {
    let mut pieces = vec![(record.0, &record.1[..])];
    if let Some((plan, map)) = plan {
        let wrap = plan.wrap.iter().map(|wrap| (wrap.offset, &wrap.header));
        for (address, header) in wrap.chain([(plan.offset, &plan.header)]) {
            pieces.extend(
                map.split(address, header.len())
                    .map(|(offset, part)| (offset, &header[part])),
            );
        }
    }
    link.commit(&pieces, persists(level))
}

/// Whether a new owner makes the sets that it finds, and its first set, persistent.
fn persists(level: Level) -> bool {
    level == Level::Persistent && !bugs::is_made("takeover-without-persist")
}
