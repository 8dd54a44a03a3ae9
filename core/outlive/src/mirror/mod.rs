//! Regions on several units.
//!
//! The owner writes to all mirrors concurrently, through one endpoint ([`Mirrors`]), and records in
//! a *view* on every member which mirrors are in sync. A reader reads one of those. The rules are
//! in `docs/internals/mirroring.md`.

mod arrival;
mod checks;
mod choice;
mod connection;
mod copies;
mod dialling;
mod endpoint;
mod events;
mod in_band;
mod in_flight;
mod inspection;
mod member_links;
mod members;
mod nearest;
mod ops;
mod pace;
mod quorum;
mod reporting;
mod resync;
mod staleness;
mod stalls;
mod status;
#[cfg(test)]
mod tests;
mod timed;
mod timeouts;
mod view_check;

pub(crate) use checks::Checks;
pub(crate) use checks::Prefetch;
pub(crate) use choice::{choose_again, connect, connect_accepting_loss};
pub(crate) use copies::{Copies, may_be_damage, read_around_damage};
pub(crate) use in_flight::{InFlight, Sets as CheckedSets};
pub(crate) use inspection::Trigger;
pub(crate) use nearest::leave_for_nearer;
pub(crate) use reporting::{report_checks, report_to_manager, seek_mirrors};
pub(crate) use resync::Footprint;
pub(crate) use status::MirrorStatus;
pub(crate) use view_check::{Detached, ViewCheck};
