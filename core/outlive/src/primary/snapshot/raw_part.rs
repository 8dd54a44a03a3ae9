//! The plain memory that a checkpoint region can have beside its sets.

use std::sync::Arc;

use bytes::Bytes;
use outlive_layout::{ExtentMap, Reader};

use super::payload::Destination;
use crate::mirror::read_around_damage;
use crate::primary::bounds::SNAPSHOT_CHUNK_BYTES;
use crate::primary::shared::PrimaryShared;
use crate::primary::{Primary, Saving};
use crate::writing::RawRegion;
use crate::{Error, Result, Set, raw};

impl Primary {
    /// Bytes of the region's [raw part](crate::RegionSpec::raw_part); 0 if it was created without
    /// one.
    pub fn raw_part_bytes(&self) -> u64 {
        let engine = self.shared.lock();
        let start = engine.writer.geometry().raw_part();
        start.map_or(0, |start| engine.data_len.saturating_sub(start))
    }

    /// The bytes of the raw part to which [growth](Self::grow) has moved snapshots and journal.
    /// They cannot be written.
    pub fn taken_of_raw_part(&self) -> std::ops::Range<u64> {
        self.shared.lock().writer.geometry().taken_of_raw_part()
    }

    /// Opens the region's [raw part](crate::RegionSpec::raw_part) for reading, over a connection of
    /// its own. It is written with [`Saving::write_raw`].
    ///
    /// # Errors
    /// [`Error::Range`] if the region was created without one; [`Error::Unreachable`].
    pub fn raw_part(&self) -> Result<RawRegion> {
        self.reader().raw_part()
    }

    /// The sequence of the newest snapshot, without reading it; 0 if there is none.
    pub fn newest_snapshot_sequence(&self) -> u64 {
        let engine = self.shared.lock();
        let slots = engine.writer.slots().iter().filter(|slot| !slot.is_free());
        let sequences = slots.filter_map(|slot| slot.seal.as_ref().map(|seal| seal.sequence));
        sequences.max().unwrap_or(0)
    }

    /// Reads the newest snapshot, without the updates after it. `None` if there is none.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Unreachable`].
    pub fn newest_snapshot(&self) -> Result<Option<Set>> {
        self.reader().newest_snapshot()
    }

    /// Lets another thread read the region without borrowing this primary. Reads need a manager,
    /// so they may wait long, and the primary can be closed meanwhile.
    pub fn reader(&self) -> OwnerReader {
        OwnerReader(Arc::clone(&self.shared))
    }
}

/// Reads a primary's region over connections of its own; see [`Primary::reader`].
pub struct OwnerReader(Arc<PrimaryShared>);

impl OwnerReader {
    /// See [`Primary::raw_part`].
    ///
    /// # Errors
    /// As there.
    pub fn raw_part(&self) -> Result<RawRegion> {
        let shared = &self.0;
        let writer = shared.lock().writer.clone();
        raw::open_part(
            &shared.session,
            (&shared.name, shared.id),
            (writer.geometry(), writer.map().clone()),
            shared.retry_for,
        )
    }

    /// See [`Primary::newest_snapshot`].
    ///
    /// # Errors
    /// As there.
    pub fn newest_snapshot(&self) -> Result<Option<Set>> {
        let shared = &self.0;
        let granted = shared
            .session
            .reconnect_reader(&shared.name, shared.id, shared.retry_for)?;
        let mut link = granted.link;
        let (id, len) = (link.layout_id(), link.len());
        let newest = read_around_damage(&shared.session, &mut link, |link| {
            let mut reader = Reader::open(link, id, len)?;
            let head = reader.head(link)?;
            link.doubt = head.may_lack_snapshot();
            let newest = head.newest_snapshot().map(|seal| seal.sequence);
            newest.map(|sequence| reader.set(link, sequence)).transpose()
        });
        Ok(newest.map_err(|error| link.read_error(error))?.map(Set::from))
    }
}

impl Saving {
    /// Writes to the region's [raw part](crate::RegionSpec::raw_part). Before the snapshot counts,
    /// the bytes are checked, and as durable as the snapshot itself. So a snapshot can refer to
    /// them, and need not hold what has not changed since the one before it.
    ///
    /// The bytes are written immediately, also if the snapshot fails later. Write only where the
    /// previous snapshot refers to nothing.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::io::Write;
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// session.create("r", &RegionSpec::checkpoint(8 << 20).raw_part(4 << 20))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// let mut saving = primary.begin_save()?;
    /// saving.write_raw(1000, &b"large things"[..])?;
    /// saving.write_all(b"they are at 1000")?;
    /// saving.commit()?.wait()?;
    ///
    /// let mut found = [0; 5];
    /// session.backup("r")?.raw_part()?.read(1000, &mut found)?;
    /// assert_eq!(&found, b"large");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Range`] outside of the raw part; the error that ended the primary or the snapshot.
    pub fn write_raw(&mut self, offset: u64, bytes: impl Into<Bytes>) -> Result<()> {
        let bytes: Bytes = bytes.into();
        let (address, map) = self.place(offset, bytes.len() as u64)?;
        for (mut at, part) in map.split(address, bytes.len()) {
            for chunk in bytes[part].chunks(SNAPSHOT_CHUNK_BYTES) {
                self.hand_over(bytes.slice_ref(chunk).into(), Destination::RawPart(at))?;
                at += chunk.len() as u64;
            }
        }
        Ok(())
    }

    /// The address of these bytes and its map, if all of them lie inside the raw part.
    fn place(&self, offset: u64, length: u64) -> Result<(u64, ExtentMap)> {
        let engine = self.shared.lock();
        let part = engine.writer.geometry().raw_part();
        let taken = engine.writer.geometry().taken_of_raw_part();
        let end = offset
            .checked_add(length)
            .filter(|end| *end <= taken.start || offset >= taken.end);
        match (part, end) {
            (Some(start), Some(end)) if end <= engine.data_len.saturating_sub(start) => {
                Ok((start + offset, engine.writer.map().clone()))
            }
            _ => Err(Error::Range {
                region: self.shared.name.clone(),
                reason: format!("{length} bytes at offset {offset} do not lie inside its raw part"),
            }),
        }
    }
}
