//! What a manager's console asks about regions: how far their commits are, and how long their
//! flushes take.
//!
//! The unit does not count commits, because it sees only writes, and over RDMA not even those. It
//! reads the floor record that each primary writes with its heartbeat.

use std::sync::Arc;

use outlive_fabric::RegionId;
use outlive_layout::FloorRecord;
use outlive_layout::heartbeat::FLOOR_BYTES;
use outlive_proto::v1::{ActivityProbe, Committed, RegionActivity};

use crate::core::Core;

impl Core {
    /// May wait for the medium. Holds no lock meanwhile, so it delays no fence.
    pub(crate) fn activity(&self, probe: ActivityProbe) -> Option<RegionActivity> {
        let id = RegionId(probe.region.as_slice().try_into().ok()?);
        let times = self
            .registry()
            .regions
            .get(&id)
            .map(|region| Arc::clone(&region.flush_times));
        Some(RegionActivity {
            committed: self.committed(id, probe.floor_address),
            region: probe.region,
            ..times.map(|times| times.take()).unwrap_or_default()
        })
    }

    /// Only a record that is sealed for this region is returned, so a probe reveals no payload.
    pub(crate) fn floor_record(&self, region: outlive_layout::RegionId, address: u64) -> Option<FloorRecord> {
        let mut bytes = [0; FLOOR_BYTES];
        self.volume.medium().load(address, &mut bytes).ok()?;
        FloorRecord::decode(region, &bytes)
    }

    fn committed(&self, region: RegionId, address: u64) -> Option<Committed> {
        let record = self.floor_record(outlive_layout::RegionId(region.0), address)?;
        Some(Committed {
            generation: record.generation,
            sequence: record.floor.max(record.snapshot),
            unix_ms: record.time_ns / 1_000_000,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AttachSecret, UnitOptions};

    #[test]
    fn a_probe_returns_only_the_floor_record_of_its_region() {
        let spec: outlive_media::MediaSpec = "memory:size=16MiB".parse().unwrap();
        let options = UnitOptions::new(AttachSecret::new(*b"secret"));
        let core = Core::new(spec.open_volume().unwrap(), options);
        let at = core.volume.geometry().allocatable_start;
        let record = FloorRecord {
            generation: 1,
            floor: 7,
            snapshot: 9,
            time_ns: 0,
        };
        let sealed = record.encode(outlive_layout::RegionId([1; 16]));
        core.volume.medium().store(at, &sealed).unwrap();
        assert_eq!(core.committed(RegionId([1; 16]), at).unwrap().sequence, 9);
        for (region, address) in [(2, at), (1, at + 8), (1, u64::MAX)] {
            assert_eq!(core.committed(RegionId([region; 16]), address), None);
        }
    }
}
