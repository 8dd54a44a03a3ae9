//! The managers of a site, as the active one and its units know them.

use std::time::Duration;

use outlive_proto::v1;

use super::BuildView;

/// The active manager, and the managers that it was told of. See
/// [`UnitView::standbys`](crate::status::UnitView::standbys) for the ones that run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ManagersView {
    /// The manager that has answered.
    pub active: ManagerView,
    /// The control addresses of all managers, as configured. Empty for a single manager.
    pub listed: Vec<String>,
}

/// A manager's process.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ManagerView {
    /// Random, and the same until the process ends.
    pub instance: u64,
    /// Its control address.
    pub address: String,
    /// The name of its machine.
    pub host_name: String,
}

/// What a standby manager last told a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StandbyView {
    /// Which manager it is.
    pub manager: ManagerView,
    /// Its build.
    pub build: Option<BuildView>,
    /// The number of units that it knows. It takes over only with a majority of them.
    pub units: u32,
    /// How many of them answer it.
    pub reached_units: u32,
    /// etcd elects the managers, and this one does not reach it.
    pub lacks_etcd: bool,
    /// Why it could not serve clients. Empty if it could.
    pub obstacle: String,
    /// It has a list of managers, and expects the active one to probe it.
    pub has_list: bool,
    /// One unit that it does not reach, and why. Empty if there is none.
    pub missed: String,
    /// Names the running kernel of its machine. Empty if it is not known.
    pub boot_id: String,
    /// When its certificates are valid. Empty if it is not known.
    pub valid_unix_ms: std::ops::Range<u64>,
    /// The age of this report.
    pub silent: Duration,
}

impl From<v1::ManagerGroup> for ManagersView {
    fn from(group: v1::ManagerGroup) -> Self {
        Self {
            active: group.active.unwrap_or_default().into(),
            listed: group.listed,
        }
    }
}

impl From<v1::ManagerProcess> for ManagerView {
    fn from(process: v1::ManagerProcess) -> Self {
        Self {
            instance: process.instance,
            address: process.address,
            host_name: process.host_name,
        }
    }
}

impl From<v1::StandbyManager> for StandbyView {
    fn from(standby: v1::StandbyManager) -> Self {
        Self {
            has_list: standby.has_list(),
            manager: standby.process.unwrap_or_default().into(),
            units: standby.units,
            build: standby.build.map(BuildView::from),
            reached_units: standby.reached_units,
            lacks_etcd: standby.lacks_etcd,
            boot_id: standby.boot_id,
            obstacle: standby.obstacle,
            missed: standby.missed,
            valid_unix_ms: standby.valid_from_unix_ms..standby.valid_until_unix_ms,
            silent: Duration::from_millis(standby.silent_ms),
        }
    }
}
