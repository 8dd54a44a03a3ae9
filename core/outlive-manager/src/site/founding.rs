//! When a new site begins to hold regions.
//!
//! A host that has lost its disk looks like the first host of a new site. If it created regions,
//! its services would serve empty or old states beside the real site.

use std::sync::atomic::Ordering;

use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::access::rights::Sight;
use crate::error::invalid;
use crate::site::units::Units;

impl Units {
    /// Sets how many units the site needs for its first region.
    pub(crate) fn await_founders(&self, units: usize) {
        self.founders.store(units, Ordering::Relaxed);
    }

    /// Refuses the site's first region until it has the units with which it is to be founded.
    ///
    /// # Errors
    /// `INVALID` for a host; otherwise `UNIT_UNREACHABLE`, since the units may just be starting.
    pub(crate) fn check_founded(&self) -> Result<(), ControlError> {
        let (present, needed) = (self.count_units(), self.founders.load(Ordering::Relaxed));
        if present >= needed || self.count(Sight::All) > 0 {
            return Ok(());
        }
        if !self.joined_managers().is_empty() {
            return Err(invalid(
                "this site is new, and gets no region until a second host has joined, or its server is started \
                 once with --new-site. If this host belonged to a site before, move its medium and trust folder \
                 aside, and start it with --join TOKEN --new-medium",
            ));
        }
        let message = format!(
            "this site has no region yet, and only {present} of the {needed} units in --unit; another one may \
             hold the real site: start the missing ones or take them out of --unit, and see the manager's log"
        );
        Err(ControlError::new(ErrorCode::UnitUnreachable, message))
    }
}
