//! Which units and identities belong to the site: adding and removing them, staying attached to
//! each unit, and bringing a unit that was unreachable up to date.

pub(crate) mod attachment;
pub(crate) mod identities;
pub(crate) mod leaving;
pub(crate) mod reconcile;
pub(crate) mod unit_changes;
