//! Which units and identities belong to the site: adding and removing them, staying attached to
//! each unit, and bringing a unit that was unreachable up to date.

pub(crate) mod attach;
pub(crate) mod attachment;
pub(crate) mod expiry;
pub(crate) mod host_links;
pub(crate) mod hosts;
pub(crate) mod identities;
pub(crate) mod identity_entry;
pub(crate) mod invitations;
pub(crate) mod leaving;
mod namesakes;
pub(crate) mod reconcile;
pub(crate) mod renewal;
pub(crate) mod site_backup;
pub(crate) mod unit_changes;
pub(crate) mod upgrade;
mod witnesses;
mod zones;

use std::sync::Arc;

use tokio::sync::Notify;

use crate::mirrors::damage::Damages;
use crate::mirrors::replacement::Replacement;
use crate::mirrors::reports::Reports;
use crate::mirrors::survey::Surveys;
use crate::mirrors::unused::UnusedRegions;
use crate::site::units::Units;
use crate::{ManagerOptions, UnitNetwork};

/// Keeps the manager attached to its units, and the units in agreement with each other.
#[derive(Debug)]
pub(crate) struct Membership {
    pub(crate) options: ManagerOptions,
    /// `None` for a manager that has only the unit of its own process.
    pub(crate) network: Option<UnitNetwork>,
    pub(crate) units: Arc<Units>,
    pub(crate) reports: Arc<Reports>,
    pub(crate) surveys: Arc<Surveys>,
    pub(crate) damages: Arc<Damages>,
    pub(crate) replacement: Arc<Replacement>,
    pub(crate) unused: Arc<UnusedRegions>,
    /// Wakes the task that reconciles the units.
    pub(crate) reconcile: Arc<Notify>,
    /// Held during every change of an identity or of the units, so that two administrators cannot
    /// revoke each other.
    pub(crate) directory_lock: tokio::sync::Mutex<()>,
}
