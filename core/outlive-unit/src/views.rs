//! The views of mirrored regions, for a manager that wants to know which mirrors are in sync.

use outlive_layout::RegionId;
use outlive_layout::view::{VIEW_BYTES, VIEW_OFFSETS, View};
use outlive_proto::v1::ViewProbe;

use crate::core::Core;

impl Core {
    /// The newest view at the probe's addresses. Only a view that is sealed for the probe's region
    /// is returned, so a probe reveals no payload. May wait for the medium, and holds no lock.
    pub(crate) fn view(&self, probe: &ViewProbe) -> Option<Vec<u8>> {
        let region = RegionId(probe.region.as_slice().try_into().ok()?);
        let read = |address: &u64| {
            let mut bytes = [0; VIEW_BYTES];
            self.volume.medium().load(*address, &mut bytes).ok()?;
            Some((View::decode(region, &bytes)?.order(), bytes))
        };
        let views = probe.addresses.iter().take(VIEW_OFFSETS.len()).filter_map(read);
        views.max().map(|(_, bytes)| bytes.to_vec())
    }

    /// The same for the member's floor record.
    pub(crate) fn floor(&self, probe: &ViewProbe) -> Option<Vec<u8>> {
        let region = RegionId(probe.region.as_slice().try_into().ok()?);
        let record = self.floor_record(region, probe.floor_address?)?;
        Some(record.encode(region).to_vec())
    }
}
