//! A region as one connection sees it.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use outlive_audit::Act;
use outlive_fabric::local::LocalMemory;
use outlive_fabric::verbs::ExposedRange;
use outlive_fabric::{Exposure, Pulse, Refusal, RegionId, RemoteKey, Rights};
use outlive_layout::checksum::Checksum;
use outlive_media::{MediaError, Medium};
use outlive_proto::with_causes;

use crate::auditing::{Attempt, RefusedOperations};
use crate::background_flush::Unflushed;
use crate::counters::Counters;
use crate::events::Events;
use crate::gauges::Gauges;
use crate::heartbeats::Heartbeats;
use crate::pending_owner::PendingOwner;
use crate::table::{Access, Table};
use crate::write_behind::WriteBehind;
use crate::writers::Writers;

/// One connection's table over the medium. It shares no lock with other connections.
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
        }
    }

    /// Checks that the connection may write. Blocks for a new owner until its name is durable.
    fn await_may_change(&self) -> Result<(), Refusal> {
        self.await_writable();
        self.gauges.check_live()
    }

    fn place(&self, key: RemoteKey, offset: u64, mut bytes: &[u8], may_defer: bool) -> Result<(), Refusal> {
        self.await_may_change()?;
        for piece in self
            .table
            .translate(key, offset, bytes.len() as u64, Access::Write)?
        {
            let (now, rest) = bytes.split_at(in_memory(piece.len));
            let stored = match may_defer {
                true => self.medium.store_deferred(piece.start, now),
                false => self.medium.store(piece.start, now),
            };
            stored.map_err(|error| self.media_refusal(&error))?;
            if let Some(windows) = self.write_behind.placed(piece.range()) {
                self.medium.begin_write_back(windows);
            }
            bytes = rest;
        }
        Ok(())
    }

    fn note_placed(&self, offset: u64, len: u64) {
        Counters::add(&self.gauges.counters.bytes_written, len);
        if let Some(unflushed) = &self.unflushed {
            unflushed.placed(offset..offset + len);
        }
    }

    fn load(&self, key: RemoteKey, offset: u64, into: &mut [u8]) -> Result<(), Refusal> {
        self.gauges.check_live()?;
        let mut rest = into;
        for piece in self
            .table
            .translate(key, offset, rest.len() as u64, Access::Read)?
        {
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
        self.table.ranges()
    }

    fn local(&self, wanted: Rights) -> Option<LocalMemory<'_>> {
        let file = self.medium.local_file(wanted.allows_write())?;
        let ranges = self.table.ranges();
        if wanted.allows_write() {
            ranges.iter().find(|range| range.rights.allows_write())?;
            self.await_may_change().ok()?;
        }
        Some(LocalMemory { file, ranges })
    }

    fn persist(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        let persisted = self.await_may_change().and_then(|()| {
            let pieces = self.table.translate(key, offset, len, Access::Write)?;
            let persist = || self.medium.persist_ranges(pieces.map(|piece| piece.range()));
            let persisted = self.gauges.flush_times.time(persist);
            self.write_behind.persisted();
            persisted.map_err(|error| self.media_refusal(&error))
        });
        self.counted(persisted, Act::Persist, offset, len)?;
        if let Some(unflushed) = &self.unflushed {
            unflushed.persisted(&(offset..offset + len));
        }
        Ok(())
    }
}

/// A piece is never longer than the buffer it was cut for.
fn in_memory(len: u64) -> usize {
    usize::try_from(len).expect("a piece of a buffer in memory")
}
