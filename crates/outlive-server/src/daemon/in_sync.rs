//! A unit is ready when its copies are in sync, so that the next host may be restarted.

use outlive_unit::Unit;

use super::probes::{self, Required};
use crate::metrics::read_catalog;

/// Makes the process's readiness depend on the unit.
pub(super) fn require(unit: &Unit) -> Required {
    let unit = unit.clone();
    probes::require_async(move || obstacle(unit.clone()))
}

/// Only a manager can compare the members of a region. A unit without mirrored regions does not
/// wait for one, since a manager may reach it only through a Service that routes to ready pods.
async fn obstacle(unit: Unit) -> Option<String> {
    if let Some(lack) = unit.lack().await {
        return Some(lack).filter(|lack| !lack.is_empty());
    }
    let has_no_mirror = tokio::task::spawn_blocking(move || {
        let volume = unit.volume();
        volume.manager_generation() == 0
            || read_catalog(volume).is_some_and(|catalog| catalog.mirrored().len() == 0)
    });
    let why = "no manager has confirmed that its copies are in sync: a manager needs a majority of the units, so start them together";
    (!has_no_mirror.await.unwrap_or(false)).then(|| why.to_owned())
}
