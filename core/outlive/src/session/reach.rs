//! Which units answer a standby backup. Its process reports that to the manager, which sees only
//! its own route to each unit.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};

use outlive_layout::UnitId;
use outlive_proto::v1;

use crate::locks::lock;

/// The members of a mirrored region that answer one backup.
#[derive(Default)]
pub(crate) struct Reach(Mutex<Vec<UnitId>>);

/// The reach of a session's newest standby backup, for each region.
#[derive(Default)]
pub(crate) struct Reaches(Mutex<HashMap<String, Weak<Reach>>>);

impl Reach {
    pub(crate) fn set(&self, units: impl Iterator<Item = UnitId>) {
        let mut known = lock(&self.0);
        known.clear();
        known.extend(units);
        // Another order of the answers must not make the next report look like news.
        known.sort_unstable();
    }
}

impl Reaches {
    /// The reach of a new backup. Forgets those that have ended, which bounds the table.
    pub(crate) fn add(&self, region: &str) -> Arc<Reach> {
        let (reach, mut all) = (Arc::default(), lock(&self.0));
        all.retain(|_, reach| reach.strong_count() > 0);
        all.insert(region.to_owned(), Arc::downgrade(&reach));
        reach
    }

    /// `None` if the region has had no standby backup. One that has ended reaches nothing.
    pub(crate) fn of(&self, region: &str) -> Option<v1::ReachedUnits> {
        let reach = lock(&self.0).get(region)?.upgrade().unwrap_or_default();
        let units = lock(&reach.0).iter().map(|unit| unit.to_vec()).collect();
        Some(v1::ReachedUnits { units })
    }
}
