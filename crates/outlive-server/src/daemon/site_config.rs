//! The site that a manager is started for.

use std::path::PathBuf;

use outlive_identity::Name;
use outlive_manager::EtcdOptions;

/// The units of a manager, and the other managers of these units.
#[non_exhaustive]
pub struct SiteConfig {
    /// `host:port` of each unit's admin listener. Without etcd, at least one.
    pub units: Vec<String>,
    /// The identity that the units' certificates must have.
    pub unit_name: Name,
    /// Control addresses (`host:port`) of all managers. Empty for a single manager.
    pub managers: Vec<String>,
    /// Without etcd, the units elect the active manager.
    pub etcd: Option<EtcdOptions>,
    /// The trust folder.
    pub trust: PathBuf,
}

impl SiteConfig {
    /// The only manager of `units`.
    #[must_use]
    pub fn new(units: Vec<String>, unit_name: Name, trust: PathBuf) -> Self {
        Self {
            units,
            unit_name,
            managers: Vec::new(),
            etcd: None,
            trust,
        }
    }

    /// Whether this manager becomes active as soon as it starts, and is never a standby.
    pub(super) fn is_alone(&self) -> bool {
        self.managers.is_empty() && self.etcd.is_none()
    }
}
