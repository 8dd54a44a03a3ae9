//! A region as one connection sees it.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use outlive_audit::Act;
use outlive_fabric::local::LocalMemory;
use outlive_fabric::verbs::{Cached, ExposedRange, Pin, Uncached};
use outlive_fabric::{Exposure, Pulse, Refusal, RegionId, RemoteKey, Rights};
use outlive_layout::checksum::Checksum;
use outlive_media::{MediaError, Medium};
use outlive_proto::with_causes;

use crate::auditing::{Attempt, RefusedOperations};
use crate::background_flush::Unflushed;
use crate::cache::ConnectionCache;
use crate::counters::Counters;
use crate::events::Events;
use crate::gauges::Gauges;
use crate::heartbeats::{Heartbeats, is_heartbeat};
use crate::last_commit::LastCommit;
use crate::pending_owner::PendingOwner;
use crate::table::{Access, Table};
use crate::translation::{Extent, Pieces};
use crate::write_behind::WriteBehind;
use crate::writers::Writers;

/// How long a new owner's request for the cache waits until its name is durable. On a slower disk
/// it reads over TCP meanwhile.
const OWNER_WAIT: Duration = Duration::from_millis(100);
const NO_CACHE: &str = "the unit pins no memory for this region";

/// One connection's table over the medium. It shares no lock with other connections, except those
/// of its region's cache.
pub(crate) struct ConnectionExposure {
    table: Table,
    medium: Arc<Medium>,
    gauges: Arc<Gauges>,
    events: Arc<Events>,
    refused: RefusedOperations,
    pending_owner: Option<PendingOwner>,
    region: RegionId,
    writers: Arc<Writers>,
    write_behind: WriteBehind,
    heartbeats: Heartbeats,
    /// Set for a writer on a medium that is flushed in the background.
    pub(crate) unflushed: Option<Arc<Unflushed>>,
    /// Set if the unit may pin memory for the region.
    pub(crate) cache: Option<ConnectionCache>,
    /// Set for a writer without a cache.
    pub(crate) last_commit: Option<Arc<LastCommit>>,
}

impl ConnectionExposure {
    pub(crate) fn new(
        table: Table,
        medium: Arc<Medium>,
        gauges: Arc<Gauges>,
        events: Arc<Events>,
        refused: RefusedOperations,
        pending_owner: Option<PendingOwner>,
        (region, writers): (RegionId, Arc<Writers>),
    ) -> Self {
        Self {
            table,
            medium,
            gauges,
            events,
            refused,
            pending_owner,
            region,
            writers,
            write_behind: WriteBehind::default(),
            heartbeats: Heartbeats::new(outlive_layout::RegionId(region.0)),
            unflushed: None,
            cache: None,
            last_commit: None,
        }
    }

    fn track(&self, note: impl FnOnce(&LastCommit)) {
        if let Some(last_commit) = &self.last_commit {
            note(last_commit);
        }
    }

    /// Checks that the connection may write. Blocks for a new owner until its name is durable.
    fn await_may_change(&self) -> Result<(), Refusal> {
        self.await_writable();
        self.gauges.check_live()
    }

    fn place(&self, key: RemoteKey, offset: u64, bytes: &[u8], may_defer: bool) -> Result<(), Refusal> {
        self.await_may_change()?;
        let len = bytes.len() as u64;
        let pieces = self.table.translate(key, offset, len, Access::Write)?;
        let refused = |error| self.media_refusal(&error);
        let Some(content) = self.cache.as_ref().map(ConnectionCache::content) else {
            return self.store(pieces, bytes, may_defer).map_err(refused);
        };
        let (at, writing) = (pieces.addresses().start, content.writing());
        // An owner that waits for room on the disk must not look dead.
        if !is_heartbeat(offset, len) {
            writing.catch_up().map_err(refused)?;
        }
        let stored = self.store(pieces, bytes, may_defer);
        match stored {
            Ok(()) => content.update(at, bytes),
            Err(_) => writing.reload(at, bytes.len()),
        }
        stored.map_err(refused)
    }

    /// Places what the connection's adapter has written into the cache. This also works after a
    /// stop has begun, since those bytes have landed already.
    fn place_cached(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        let pieces = self.table.translate(key, offset, len, Access::Write)?;
        let content = self.cache.as_ref().map(ConnectionCache::content);
        let content = content.ok_or_else(|| Refusal::NoAdapter(NO_CACHE.to_owned()))?;
        let (range, writing) = (pieces.addresses(), content.writing());
        let stored = if is_heartbeat(offset, len) {
            let mut bytes = vec![0; in_memory(len)];
            content.load(range.start, &mut bytes);
            self.heartbeats
                .classify(offset, &bytes, |is_idle| self.store(pieces, &bytes, is_idle))
        } else {
            self.heartbeats.note_other(&(offset..offset + len));
            let copied = writing.catch_up().and_then(|()| writing.copy(&range));
            copied.map(|()| pieces.for_each(|piece| self.write_behind(piece)))
        };
        stored.map_err(|error| {
            writing.postpone(range);
            self.media_refusal(&error)
        })
    }

    fn store(&self, pieces: Pieces<'_>, mut bytes: &[u8], may_defer: bool) -> Result<(), MediaError> {
        for piece in pieces {
            let (now, rest) = bytes.split_at(in_memory(piece.len));
            match may_defer {
                true => self.medium.store_deferred(piece.start, now)?,
                false => self.medium.store(piece.start, now)?,
            }
            self.write_behind(piece);
            bytes = rest;
        }
        Ok(())
    }

    fn write_behind(&self, placed: Extent) {
        if let Some(windows) = self.write_behind.placed(placed.range()) {
            self.medium.begin_write_back(windows);
        }
    }

    /// Whether the medium lacks bytes that the region's cache has.
    fn is_medium_behind(&self) -> bool {
        self.cache
            .as_ref()
            .is_some_and(|cache| cache.content().has_unstored())
    }

    fn note_placed(&self, offset: u64, len: u64) {
        Counters::add(&self.gauges.counters.bytes_written, len);
        if let Some(unflushed) = &self.unflushed {
            unflushed.placed(offset..offset + len);
        }
    }

    fn load(&self, key: RemoteKey, offset: u64, into: &mut [u8]) -> Result<(), Refusal> {
        self.gauges.check_live()?;
        let pieces = self
            .table
            .translate(key, offset, into.len() as u64, Access::Read)?;
        match &self.cache {
            None => self.load_pieces(pieces, into),
            Some(cache) => {
                let at = pieces.addresses().start;
                cache
                    .content()
                    .read_with(at, into, |into| self.load_pieces(pieces, into))
            }
        }
    }

    fn load_pieces(&self, pieces: Pieces<'_>, mut rest: &mut [u8]) -> Result<(), Refusal> {
        for piece in pieces {
            let (now, behind) = rest.split_at_mut(in_memory(piece.len));
            self.medium
                .load(piece.start, now)
                .map_err(|error| self.media_refusal(&error))?;
            rest = behind;
        }
        Ok(())
    }

    fn media_refusal(&self, error: &MediaError) -> Refusal {
        self.events.note_media(error);
        match error {
            MediaError::NotPersistent => Refusal::NotPersistent,
            error if error.is_out_of_space() => Refusal::DiskFull(with_causes(error)),
            error if error.is_unreadable() => Refusal::Unreadable(with_causes(error)),
            error => Refusal::Media(with_causes(error)),
        }
    }

    fn counted<T>(&self, outcome: Result<T, Refusal>, act: Act, offset: u64, len: u64) -> Result<T, Refusal> {
        outcome.inspect_err(|refusal| {
            Counters::add(&self.gauges.counters.refusals, 1);
            // After a stop, no later operation can succeed.
            if act != Act::Read && self.gauges.check_live().is_ok() {
                self.track(LastCommit::give_up);
            }
            self.refused.note(Attempt { act, offset, len }, refusal);
            tracing::debug!(%refusal, "an operation was refused");
        })
    }
}

impl Exposure for ConnectionExposure {
    fn check_write(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        let checked = self
            .gauges
            .check_live()
            .and_then(|()| self.table.translate(key, offset, len, Access::Write));
        self.counted(checked, Act::Write, offset, len)?;
        Counters::add(&self.gauges.counters.writes, 1);
        self.track(|it| it.note_write(offset..offset + len));
        Ok(())
    }

    fn await_writable(&self) {
        if let Some(pending_owner) = &self.pending_owner {
            pending_owner.await_end();
        }
    }

    fn pulse(&self, key: RemoteKey) -> Result<Pulse, Refusal> {
        self.gauges.check_live()?;
        self.table.translate(key, 0, 0, Access::Read)?;
        Ok(self.writers.pulse(self.region))
    }

    fn check_persist(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        let checked = self
            .gauges
            .check_live()
            .and_then(|()| self.table.translate(key, offset, len, Access::Write));
        self.counted(checked, Act::Persist, offset, len)?;
        Counters::add(&self.gauges.counters.persists, 1);
        self.track(|it| it.note_flush_request(&(offset..offset + len)));
        Ok(())
    }

    fn write(&self, key: RemoteKey, offset: u64, bytes: &[u8]) -> Result<(), Refusal> {
        let place = |is_idle| self.place(key, offset, bytes, is_idle);
        let placed = self.heartbeats.classify(offset, bytes, place);
        self.counted(placed, Act::Write, offset, bytes.len() as u64)?;
        self.note_placed(offset, bytes.len() as u64);
        Ok(())
    }

    fn receive(
        &self,
        key: RemoteKey,
        offset: u64,
        len: u64,
        socket: BorrowedFd<'_>,
    ) -> Result<Option<io::Result<usize>>, Refusal> {
        if self.cache.is_some() {
            // The bytes would bypass the cache.
            return Ok(None);
        }
        let checked = self
            .await_may_change()
            .and_then(|()| self.table.translate(key, offset, len, Access::Write));
        let Some(first) = self.counted(checked, Act::Write, offset, len)?.next() else {
            return Ok(None);
        };
        let received = self.medium.receive(first.start, first.len, socket);
        let received = received.map_err(|error| self.media_refusal(&error));
        let received = self.counted(received, Act::Write, offset, len)?;
        if let Some(Ok(bytes)) = &received {
            self.note_placed(offset, *bytes as u64);
        }
        Ok(received)
    }

    fn send(
        &self,
        key: RemoteKey,
        offset: u64,
        len: u64,
        before: &[u8],
        socket: BorrowedFd<'_>,
    ) -> Result<Option<io::Result<usize>>, Refusal> {
        self.gauges.check_live()?;
        let Some(first) = self.table.translate(key, offset, len, Access::Read)?.next() else {
            return Ok(None);
        };
        if self.is_medium_behind() {
            return Ok(None);
        }
        let sent = self.medium.send(first.start, first.len, before, socket);
        let sent = sent.map_err(|error| self.media_refusal(&error))?;
        if let Some(Ok(count)) = &sent {
            if !before.is_empty() {
                Counters::add(&self.gauges.counters.reads, 1);
            }
            let payload = count.saturating_sub(before.len());
            Counters::add(&self.gauges.counters.bytes_read, payload as u64);
        }
        Ok(sent)
    }

    fn read(&self, key: RemoteKey, offset: u64, into: &mut [u8]) -> Result<(), Refusal> {
        let loaded = self.load(key, offset, into);
        if loaded.is_err() {
            into.fill(0);
        }
        self.counted(loaded, Act::Read, offset, into.len() as u64)?;
        Counters::add(&self.gauges.counters.reads, 1);
        Counters::add(&self.gauges.counters.bytes_read, into.len() as u64);
        Ok(())
    }

    fn sum(&self, key: RemoteKey, offset: u64, len: u64) -> Option<u32> {
        self.gauges.check_live().ok()?;
        if self.is_medium_behind() {
            return None;
        }
        let mut pieces = self.table.translate(key, offset, len, Access::Read).ok()?;
        let checksum = pieces.try_fold(Checksum::unseeded(), |checksum, piece| {
            self.medium.sum(piece.start, piece.len, checksum).ok()?
        })?;
        Counters::add(&self.gauges.counters.reads, 1);
        Counters::add(&self.gauges.counters.bytes_read, len);
        Some(checksum.value())
    }

    fn ranges(&self) -> Vec<ExposedRange> {
        if let Some(pending_owner) = &self.pending_owner {
            pending_owner.await_end();
            // An adapter writes without any check, so it gets no ranges of a failed medium.
            if self.medium.failure().is_some() {
                return Vec::new();
            }
        }
        self.track(LastCommit::give_up);
        self.table.ranges()
    }

    fn cache(&self, pin: &Pin) -> Result<Cached, Uncached> {
        let cache = self
            .cache
            .as_ref()
            .ok_or_else(|| Uncached::Refused(NO_CACHE.to_owned()))?;
        if self
            .pending_owner
            .as_ref()
            .is_some_and(|owner| !owner.ends_within(OWNER_WAIT))
        {
            return Err(Uncached::Loading);
        }
        self.await_may_change()
            .map_err(|stopped| Uncached::Refused(stopped.to_string()))?;
        if let Some(failure) = self.medium.failure() {
            return Err(Uncached::Refused(format!(
                "the unit's medium has failed: {failure}"
            )));
        }
        cache.lease(self.table.virtual_ranges(), pin)
    }

    fn written(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        self.counted(self.place_cached(key, offset, len), Act::Write, offset, len)?;
        Counters::add(&self.gauges.counters.writes, 1);
        self.note_placed(offset, len);
        Ok(())
    }

    fn local(&self, wanted: Rights) -> Option<LocalMemory<'_>> {
        if self.is_medium_behind() || wanted.allows_write() && self.cache.is_some() {
            return None;
        }
        let file = self.medium.local_file(wanted.allows_write())?;
        let ranges = self.table.ranges();
        if wanted.allows_write() {
            ranges.iter().find(|range| range.rights.allows_write())?;
            self.await_may_change().ok()?;
            self.track(LastCommit::give_up);
        }
        Some(LocalMemory { file, ranges })
    }

    fn persist(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        let writes = || self.cache.as_ref().map(|_| self.gauges.counters.totals().writes);
        let writes_before = writes();
        let persisted = self.await_may_change().and_then(|()| {
            let pieces = self.table.translate(key, offset, len, Access::Write)?;
            if let Some(cache) = &self.cache {
                let caught_up = cache.content().writing().catch_up();
                caught_up.map_err(|error| self.media_refusal(&error))?;
            }
            let persist = || self.medium.persist_ranges(pieces.map(|piece| piece.range()));
            let persisted = self.gauges.flush_times.time(persist);
            self.write_behind.persisted();
            persisted.map_err(|error| self.media_refusal(&error))
        });
        self.counted(persisted, Act::Persist, offset, len)?;
        self.track(|it| it.note_flush(&(offset..offset + len)));
        if let Some(unflushed) = &self.unflushed {
            unflushed.persisted(&(offset..offset + len));
            // A fence copies an adapter's last writes on its own thread, so this flush can miss
            // them.
            if writes() != writes_before {
                unflushed.placed(offset..offset + len);
            }
        }
        Ok(())
    }
}

/// A piece is never longer than the buffer it was cut for.
pub(crate) fn in_memory(len: u64) -> usize {
    usize::try_from(len).expect("a piece of a buffer in memory")
}
