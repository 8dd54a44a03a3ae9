//! Regions on several units.
//!
//! The owner writes to all mirrors at once, through one endpoint ([`Mirrors`]), and records in a
//! *view* on every member which mirrors are in sync. A reader reads one mirror that is. The rules
//! are in `docs/mirroring.md`.

mod arrival;
mod asked;
mod checks;
mod choice;
mod company;
mod connection;
mod copies;
mod endpoint;
mod events;
mod impatient;
mod in_flight;
mod inspection;
mod lookout;
mod members;
mod mender;
mod ops;
mod patience;
mod quorum;
mod status;
mod tending;
#[cfg(test)]
mod tests;

pub(crate) use checks::Checks;
pub(crate) use choice::{choose_again, connect, connect_accepting_loss};
pub(crate) use copies::{Copies, may_be_damage, read_around_damage};
pub(crate) use in_flight::{InFlight, Sets as CheckedSets};
pub(crate) use inspection::Occasion;
pub(crate) use lookout::{Adrift, Lookout};
pub(crate) use status::MirrorStatus;
pub(crate) use tending::{seek_mirrors, tell_checks, tend};
