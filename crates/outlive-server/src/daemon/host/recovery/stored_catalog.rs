//! The catalog of a medium that no unit serves.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use outlive_layout::catalog::{Catalog, Extent, Record, UnitEntry};
use outlive_layout::heartbeat::FLOOR_OFFSET;
use outlive_layout::{
    ReadError, Reader, Recovery, RecoveryOptions, RegionId, Settling, Source, Start, Writer,
};
use outlive_media::superblock::Geometry;
use outlive_media::{Medium, Volume};
use outlive_proto::v1::{Host, HostList};
use outlive_proto::with_causes;

use super::unrecoverable;
use crate::ServerError;
use crate::check::Extents;
use crate::check::fsck::replay;

/// A catalog that has verified.
pub(crate) struct StoredCatalog {
    pub(super) state: Catalog,
    region: RegionId,
    found: Recovery,
    data: Extents,
}

impl StoredCatalog {
    pub(crate) fn read(medium: &Arc<Medium>, geometry: &Geometry) -> Result<Self, ServerError> {
        let damaged = |why: String| unrecoverable(format!("its catalog is damaged: {why}"));
        let newer = |release| unrecoverable(format!("its catalog was {release}"));
        let (start, len) = (geometry.catalog_data_start(), geometry.catalog_data_len());
        let mut data = Extents::new(Arc::clone(medium), vec![Extent { start, len }]);
        let region = RegionId(geometry.catalog_region);
        let found = Reader::open(&mut data, region, len)
            .and_then(|mut reader| reader.recover(&mut data, Start::Everything, &RecoveryOptions::default()))
            .map_err(|error| match error {
                ReadError::Newer(release) => newer(release),
                error => damaged(with_causes(&error)),
            })?;
        if let Some(release) = Catalog::newer_version(found.snapshot.iter().chain(&found.updates)) {
            return Err(newer(release));
        }
        let (start, len) = (geometry.allocatable_start, geometry.allocatable_len);
        let state =
            replay(found.snapshot.as_ref(), &found.updates, Extent { start, len }).map_err(damaged)?;
        Ok(Self {
            state,
            region,
            found,
            data,
        })
    }

    pub(crate) fn has_regions(&self) -> bool {
        self.state.regions().len() > 0
    }

    /// The site's hosts; `None` if the medium has never been in a site.
    pub(crate) fn hosts(&self) -> Option<HostList> {
        let host = |entry: &UnitEntry| Host {
            unit: entry.address.clone(),
            manager: entry.manager.clone(),
            id: entry.unit.to_vec(),
            moved: 0,
        };
        self.state.directory().map(|directory| HostList {
            revision: directory.revision,
            hosts: directory.units.iter().map(host).collect(),
        })
    }

    /// Makes all of `records` durable or none, as a manager of the next generation. They go into a
    /// snapshot, because they may not fit into the journal. Returns the new state.
    pub(super) fn commit(mut self, volume: &Volume, records: &[Record]) -> Result<Catalog, ServerError> {
        records
            .iter()
            .try_for_each(|record| self.state.apply(record))
            .map_err(unrecoverable)?;
        let payload = self.state.encode();
        let generation = volume.raise_manager_generation().map_err(ServerError::Medium)?;
        let now_ns = u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos()).unwrap_or(u64::MAX);
        // Each write is durable and read back before the next one.
        let mut write = |offset: u64, bytes: &[u8]| {
            let mut stored = vec![0; bytes.len()];
            self.data
                .write_at(offset, bytes)
                .and_then(|()| volume.medium().settle())
                .and_then(|()| self.data.read_at(offset, &mut stored))
                .map_err(ServerError::Medium)?;
            (stored == bytes)
                .then_some(())
                .ok_or_else(|| unrecoverable("it does not keep what is written"))
        };
        for step in self.found.settling() {
            if let Settling::Write(offset, bytes) = step {
                write(offset, bytes)?;
            }
        }
        let (mut writer, takeover) =
            Writer::resume(self.region, &self.found.point, generation, now_ns).map_err(unrecoverable)?;
        if let Some(wrap) = &takeover.wrap {
            write(wrap.offset, &wrap.header)?;
        }
        write(takeover.offset, &takeover.header)?;
        writer.journal_committed(takeover.sequence);

        let plan = writer
            .begin_snapshot(payload.len() as u64, now_ns)
            .map_err(unrecoverable)?;
        let (offset, no_seal) = plan.invalidate();
        write(offset, &no_seal)?;
        write(plan.payload_offset(), &payload)?;
        let sealed = plan.seal(&plan.checksum().with(&payload));
        let (offset, seal) = sealed.publish();
        write(offset, &seal)?;
        writer.snapshot_committed(&sealed);
        writer.snapshot_verified(&sealed);
        // With it, a seal that rots is damage, and does not bring the old site's catalog back.
        write(FLOOR_OFFSET, &writer.floor_record(now_ns).encode(self.region))?;
        Ok(self.state)
    }
}
