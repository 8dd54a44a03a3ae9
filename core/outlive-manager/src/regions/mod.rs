//! Administration of regions: create, resize, rename, delete, access lists and number of copies.

pub(crate) mod access_lists;
pub(crate) mod copies;
pub(crate) mod create;
pub(crate) mod creations;
mod default_copies;
pub(crate) mod delete;
mod moves;
pub(crate) mod rename;
pub(crate) mod resize;

use std::sync::Arc;

use tokio::sync::{Mutex, Notify};

use crate::mirrors::replacement::Replacement;
use crate::mirrors::reports::Reports;
use crate::pairs::Pairs;
use crate::regions::creations::Creations;
use crate::site::placement::Placement;
use crate::site::units::Units;
use crate::status::Inspector;

/// Carries out the administration of regions. Each file of this folder adds one call.
#[derive(Debug)]
pub(crate) struct Regions {
    pub(crate) units: Arc<Units>,
    pub(crate) inspector: Arc<Inspector>,
    pub(crate) placement: Arc<Placement>,
    pub(crate) pairs: Arc<Pairs>,
    pub(crate) reports: Arc<Reports>,
    pub(crate) replacement: Arc<Replacement>,
    /// Wakes the task that reconciles the units.
    pub(crate) reconcile: Arc<Notify>,
    pub(crate) creations: Creations,
    /// Held while a region with one copy gets another rule or more members. The manager and an
    /// administrator may both do that.
    pub(crate) mirroring: Mutex<()>,
}
