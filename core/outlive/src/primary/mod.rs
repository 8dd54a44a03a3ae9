//! The writing side of a checkpoint region.

mod bounds;
mod commit;
mod connection;
mod engine;
mod growth;
mod open;
mod options;
mod shared;
mod snapshot;
mod wait;

pub use commit::{Commit, Confirm, Progress};
pub use growth::reshape::Reshape;
pub use growth::{Ceiling, Extender, Growth, Obstacle, Offer};
pub use open::tenure::Setback;
pub use options::{OpenOptions, SaveOptions};
pub use snapshot::approval::Approval;
pub use snapshot::raw_part::OwnerReader;
pub use snapshot::saving::Saving;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use outlive_layout::{SetPlan, WriteError, Writer};

use self::commit::Pending;
use self::connection::{driver, pause, resize};
use self::engine::Engine;
use self::shared::PrimaryShared;
use self::wait::target::Target;
use crate::reading::Sets;
use crate::{Error, Result};

pub(crate) use open::tenure::Brought;
pub(crate) use open::{Known, Recovered, give_up, recover, start};

/// How full the journal is, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalUsage {
    /// Bytes used by sets since the snapshot that covers the earlier ones.
    pub used: u64,
    /// Bytes available for sets.
    pub capacity: u64,
}

/// The owner of a checkpoint region. Any number of threads can use it. Concurrent appends are
/// ordered as the calls return.
///
/// Sets are sent and committed in order, and a [`Commit`] tells when. A lost connection is made
/// again in the background: uncommitted sets are compared with what the unit holds, and sent again
/// if needed. Only [`Error::Fenced`], a failed medium, or a unit that stays unreachable longer than
/// `retry_for` end a primary. Dropping it gives up ownership if the manager can be reached
/// immediately.
///
/// Sets are collected until a caller waits for one, until there are many, or until the next
/// heartbeat. Adjacent sets are sent together.
pub struct Primary {
    shared: Arc<PrimaryShared>,
    driver: Option<JoinHandle<()>>,
    /// Where to go on, once that is no longer this primary's own region and generation.
    claim: Option<open::reopen::Claim>,
    /// See [`stay_open`](Self::stay_open).
    stays_open: bool,
}

impl Primary {
    /// Appends a set. Waits while too many sets are uncommitted.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec, TakeoverOptions, RawOptions};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// // Pipelined: all three go together when the first is waited for.
    /// let commits = [b"a", b"b", b"c"].map(|set| primary.append(set));
    /// for commit in commits {
    ///     let receipt = commit?.wait()?;
    ///     assert_eq!(receipt.bytes, 1);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::JournalFull`], [`Error::TooLarge`], or the error that ended this primary.
    pub fn append(&self, bytes: impl AsRef<[u8]>) -> Result<Commit> {
        let bytes = bytes.as_ref();
        self.write_set(bytes, |writer, time_ns| writer.append(bytes, time_ns))
    }

    /// Like [`append`](Self::append), with the time `unix_ms` instead of the present time.
    ///
    /// # Errors
    /// As for [`append`](Self::append).
    pub fn append_dated(&self, bytes: impl AsRef<[u8]>, unix_ms: u64) -> Result<Commit> {
        let bytes = bytes.as_ref();
        self.write_set(bytes, |writer, _| writer.append(bytes, ns(unix_ms)))
    }

    /// Clears all earlier sets. The last verified checkpoint can still be loaded
    /// ([`LoadOptions::cleared`](crate::LoadOptions::cleared)) until a newer one is verified.
    ///
    /// # Errors
    /// [`Error::JournalFull`], or the error that ended this primary.
    pub fn clear(&self) -> Result<Commit> {
        self.write_set(&[], Writer::clear)
    }

    /// Begins an ownership confirmation: a new operation on this primary's own write connection. If
    /// it succeeds, no other primary had been granted the region when this was called.
    ///
    /// # Errors
    /// The error that ended this primary.
    pub fn confirm(&self) -> Result<Confirm> {
        loop {
            let mut engine = self.shared.lock();
            PrimaryShared::check(&engine)?;
            if let Some(number) = engine.ask_confirm() {
                drop(engine);
                return Ok(Confirm {
                    pending: Pending::new(&self.shared, Target::Confirm(number)),
                });
            }
            drop(engine);
            self.await_turn(Engine::takes_confirm)?;
        }
    }

    /// Reads the region's present contents: the newest snapshot and the updates after it.
    ///
    /// # Errors
    /// [`Error::Corrupt`], or the error that ended this primary.
    pub fn read_all(&self) -> Result<Sets> {
        PrimaryShared::check(&self.shared.lock())?;
        self.shared.session.backup(&self.shared.name)?.read_all()
    }

    /// Highest sequence up to which all sets are committed.
    pub fn committed(&self) -> u64 {
        self.shared.lock().writer.floor()
    }

    /// Sequence of the last append, clear or save that was begun.
    pub fn last_sequence(&self) -> u64 {
        self.shared.lock().writer.last_sequence()
    }

    /// On how many units the next commit will be, as far as is known now. 0 while there is no
    /// connection. See [`RegionSpec::copies`](crate::RegionSpec::copies).
    pub fn copies(&self) -> u32 {
        let engine = self.shared.lock();
        engine.channel.link.as_ref().map_or(0, crate::link::Link::copies)
    }

    /// Waits until every committed set is on so many units. Returns false after `timeout`: the sets
    /// are committed, but fewer units have them.
    ///
    /// A commit waits only for the mirrors that are in sync. After the loss of a unit, that is one.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// primary.append(b"important")?.wait()?;
    /// assert!(primary.await_copies(1, Duration::from_secs(10))?);
    /// assert!(!primary.await_copies(2, Duration::ZERO)?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Fenced`], or another error that ended the primary.
    pub fn await_copies(&self, copies: u32, timeout: Duration) -> Result<bool> {
        let reached = self.shared.wait_until(Some(timeout), |engine| {
            let ended = engine.ended.clone().map(Err);
            ended.or_else(|| (engine.copies() >= copies).then_some(Ok(true)))
        });
        reached.unwrap_or(Ok(false))
    }

    /// Waits until as many copies are in sync as [a commit needs](crate::RegionSpec::min_copies).
    /// A commit waits for that without a limit, so a program that should rather fail calls this
    /// first.
    ///
    /// # Errors
    /// [`Error::Unreachable`] after [`OpenOptions::retry_for`]; the primary stays usable. Also an
    /// error that ends the primary meanwhile.
    pub fn await_min_copies(&self) -> Result<()> {
        let lacks_copies = |engine: &Engine| {
            let mirrors = engine
                .channel
                .link
                .as_ref()
                .and_then(|link| link.mirrors.as_ref());
            mirrors.is_some_and(|mirrors| mirrors.lacks_copies())
        };
        if !lacks_copies(&self.shared.lock()) {
            return Ok(());
        }
        let tried = self.shared.retry_for;
        let reached = self.shared.wait_until(Some(tried), |engine| {
            let ended = engine.ended.clone().map(Err);
            ended.or_else(|| (!lacks_copies(engine)).then_some(Ok(())))
        });
        reached.unwrap_or_else(|| {
            let (name, has) = (self.name(), self.copies().max(1));
            let members = self.shared.session.describe(name).map(|region| region.members);
            let missing = members.into_iter().flatten().find(|member| {
                !member.witness && (!member.reachable || member.state != Some(crate::status::CopyState::InSync))
            });
            Err(Error::Unreachable {
                what: "a copy",
                address: missing.map_or_else(|| "another host".to_owned(), |member| member.host),
                tried,
                reason: format!(
                    "commits to region {name} need more copies in sync than {has}: start the unit there and let \
                     it catch up, or run `outlive region mirror {name} --min-copies {has}`"
                ),
            })
        })
    }

    /// Whether damage that no mirror can repair was found since the last call. The state may then
    /// be intact only in this process: [save](Self::save) it. Call this regularly: for a region
    /// without mirrors, it asks the manager in the background, at first and then every ten seconds.
    pub fn has_found_loss(&self) -> bool {
        let engine = self.shared.lock();
        let mirrors = engine
            .channel
            .link
            .as_ref()
            .and_then(|link| link.mirrors.as_ref());
        let has_lost = mirrors.map(|mirrors| mirrors.checks.take_loss());
        drop(engine);
        has_lost.unwrap_or_else(|| self.shared.damage.take(&self.shared.session, &self.shared.name))
    }

    /// Like [`has_found_loss`](Self::has_found_loss), but also asks the manager now, and counts
    /// damage that no owner has verified yet. For an owner that begins, or is about to close.
    pub fn asks_for_loss(&self, within: Duration) -> bool {
        self.has_found_loss() || self.shared.session.is_damaged(&self.shared.name, within) == Some(true)
    }

    /// How full the journal is.
    pub fn usage(&self) -> JournalUsage {
        let usage = self.shared.lock().writer.usage();
        JournalUsage {
            used: usage.used,
            capacity: usage.capacity,
        }
    }

    /// Largest snapshot in bytes.
    pub fn max_snapshot(&self) -> u64 {
        self.shared.lock().writer.geometry().max_snapshot
    }

    /// Largest update in bytes.
    pub fn max_update(&self) -> u64 {
        self.shared.lock().writer.geometry().max_update()
    }

    /// Generation of ownership.
    pub fn generation(&self) -> u64 {
        self.shared.generation
    }

    /// The region's identity.
    pub fn region(&self) -> crate::status::RegionId {
        self.shared.id
    }

    /// The region's name.
    pub fn name(&self) -> &str {
        &self.shared.name
    }

    /// The level of its commits.
    pub fn level(&self) -> crate::Level {
        self.shared.lock().level
    }

    /// The incarnation of the unit at the present or last connection.
    pub fn incarnation(&self) -> u64 {
        self.shared.lock().incarnations.current()
    }

    /// Grows the region to `size` bytes. The journal gets the new space. Waits for outstanding
    /// sets.
    ///
    /// The steps are made persistent at every level, so that a loss of power does not destroy the
    /// region. (A medium that cannot promise persistence loses it then anyway.)
    ///
    /// # Errors
    /// [`Error::Invalid`] if the region would shrink, or grow by too little while the journal is
    /// wrapped; [`Error::NoSpace`]. [`Error::Lost`] or [`Error::Older`] if the unit has returned
    /// with an older state, which ends this primary.
    pub fn resize(&self, size: u64) -> Result<()> {
        resize::resize(&self.shared, size)
    }

    /// Spreads the snapshots that the region keeps over `time`, from the next save on. New ones lie
    /// close together, older ones further apart. For example, 24 snapshots over a month include one
    /// from an hour ago and one from a day ago. Zero: the region keeps the newest snapshots.
    ///
    /// As for [`resize`](Self::resize), this waits for outstanding sets, and its steps are made
    /// persistent at every level.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use std::time::Duration;
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// session.create("r", &RegionSpec::checkpoint(1 << 20).slots(24))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// primary.keep_for(Duration::from_secs(30 * 24 * 3600))?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`] if the region keeps fewer than three snapshots.
    pub fn keep_for(&self, time: Duration) -> Result<()> {
        resize::keep_for(&self.shared, crate::session::seconds(time))
    }

    /// Replaces this region with the region `region`, which must not have a live owner. In one
    /// atomic step the other region gets this one's name, and this one is deleted.
    ///
    /// This gives a region another layout, or the state of a copy, while a region of that name
    /// exists at every moment. Backups of the old region are told that it is gone, and can open the
    /// new one.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// session.create("larger", &RegionSpec::checkpoint(8 << 20))?;
    /// let small = session.primary("r", &OpenOptions::default())?;
    /// // Whatever is to be kept was copied before.
    /// small.replace_with("larger")?;
    /// assert_eq!(session.describe("r")?.size, 8 << 20);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`]; [`Error::Owned`] while the other region's primary is alive. Both
    /// regions are then unchanged.
    pub fn replace_with(self, region: &str) -> Result<crate::status::RegionView> {
        self.shared.session.check_may_overwrite(self.name())?;
        self.give_name_to(region)
    }

    fn give_name_to(&self, region: &str) -> Result<crate::status::RegionView> {
        let shared = &self.shared;
        let replaced = (shared.id, shared.generation);
        let renamed = shared
            .session
            .rename_region(region, &shared.name, Some(replaced))?;
        // The name now belongs to the other region. Closing it in the old region's generation could
        // void the other region's standby tickets.
        shared.lock().end(Error::Closed);
        Ok(renamed)
    }

    /// While this is on, the primary reconnects for any time, and its commits wait.
    /// [`OpenOptions::retry_for`] counts from the moment at which it is turned off.
    pub fn outlast_outages(&self, is_on: bool) {
        self.shared.outlasts_outages.store(is_on, Ordering::Relaxed);
    }

    /// The error that ended this primary permanently, if any.
    pub fn ended(&self) -> Option<Error> {
        self.shared.lock().ended.clone()
    }

    /// Completes within a heartbeat after the primary has [ended](Self::ended). It needs no
    /// particular runtime.
    pub async fn ending(&self) {
        // Cannot fail: the sender lives as long as the primary.
        let _ = self.shared.is_over.subscribe().wait_for(|is_over| *is_over).await;
    }

    /// Commits outstanding sets and gives up ownership, so that any process can open the region.
    ///
    /// # Errors
    /// The error that ended this primary. Or that of the last save, if no wait has returned it: the
    /// region is given up all the same.
    pub fn close(mut self) -> Result<()> {
        self.release()
    }

    /// Like [`close`](Self::close), for a caller that may [`reopen`](Self::reopen) the region.
    ///
    /// # Errors
    /// As there.
    pub fn release(&mut self) -> Result<()> {
        pause::drain(&self.shared)?;
        self.await_turn(|engine| !engine.is_busy())?;
        self.shared.lock().beat_durably();
        let confirm = self.confirm()?;
        driver::report_while_closing(&self.shared);
        confirm.wait()?;
        match driver::stop(&self.shared, self.driver.take(), self.shared.retry_for) {
            // Everything is committed. A backup has only been faster than the manager's answer.
            Err(Error::Fenced { .. }) => {}
            stopped => stopped?,
        }
        self.shared.lock().saves.untold_failure().map_or(Ok(()), Err)
    }

    /// From now on a drop ends this primary as a crash would, so that every later manager reports
    /// the lost owner. Only [`close`](Self::close) gives the region up.
    pub fn stay_open(&mut self) {
        self.stays_open = true;
    }

    /// Ends this primary as a crash would, so that a backup takes over.
    pub fn fail(&self) {
        self.shared.lock().end(Error::Closed);
    }

    /// Tells the manager now which mirrors are in sync. Otherwise that happens in the background.
    pub fn report_mirrors(&self) {
        driver::report_now(&self.shared);
    }
}

/// Converts a time to nanoseconds, the unit of the times in sets.
fn ns(unix_ms: u64) -> u64 {
    unix_ms.saturating_mul(1_000_000)
}

impl Primary {
    fn write_set(
        &self,
        payload: &[u8],
        plan: impl FnOnce(&mut Writer, u64) -> std::result::Result<SetPlan, WriteError>,
    ) -> Result<Commit> {
        self.shared.session.check_may_overwrite(self.name())?;
        let began = Instant::now();
        let mut engine = self.shared.lock();
        while engine.ended.is_none() && (!engine.is_running() || engine.window.is_full(payload.len())) {
            drop(engine);
            self.await_turn(|engine| engine.is_running() && !engine.window.is_full(payload.len()))?;
            engine = self.shared.lock();
        }
        PrimaryShared::check(&engine)?;
        engine.append_pending_takeover();
        engine.last_append = Some(began);
        let time_ns = engine.time_of_day.at_ns(began);
        // Borrowed, not moved: the plan holds a header of 112 bytes.
        let planned = plan(&mut engine.writer, time_ns);
        let plan = planned.as_ref().map_err(|error| self.refused(error.clone()))?;
        let index = engine.append(plan, payload);
        drop(engine);
        let pending = Pending::new(&self.shared, Target::Set(index));
        Ok(Commit {
            pending,
            sequence: plan.sequence,
            bytes: plan.length,
            began,
            snapshot: None,
        })
    }

    /// Drives the connection until `ready` returns true or this primary has ended. The wait is
    /// bounded, because a unit that stays unreachable ends the primary.
    fn await_turn(&self, mut ready: impl FnMut(&Engine) -> bool) -> Result<()> {
        let decided = self
            .shared
            .wait_until(None, |engine| match PrimaryShared::check(engine) {
                Err(error) => Some(Err(error)),
                Ok(()) => ready(engine).then_some(Ok(())),
            });
        decided.unwrap_or(Err(Error::Closed))
    }

    fn refused(&self, error: WriteError) -> Error {
        Error::from_write(error, &self.shared.name)
    }
}

impl Drop for Primary {
    fn drop(&mut self) {
        if let Some(driver) = self.driver.take() {
            if self.stays_open {
                self.shared.lock().ended.get_or_insert(Error::Closed);
            }
            driver::abandon(&self.shared, Some(driver));
        }
    }
}
