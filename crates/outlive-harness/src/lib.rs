//! Internal to Outlive: starts, kills and measures server processes. Tests of services use the
//! `outlive-testing` crate, which starts no process.
//!
//! `outlive demo`, `outlive bench`, `cargo xtask chaos` and `cargo xtask peers` share this crate.
//!
//! - [`ChildProcess`] starts a server, signals it, and ends it. [`serve`], [`unit()`], [`manager`]
//!   and [`member`] are the arguments of Outlive's own servers, and [`Event`] is what they print.
//! - [`DiskSpeed`] slows a unit's disk, and [`Silence`] measures how long clients got no reply.
//! - [`in_turns`] measures several systems alike. A [`Row`] compares two [`Summary`]s, and
//!   [`comparison`] prints the rows.

mod disk_speed;
mod event;
mod medium;
mod process;
mod row;
mod samples;
mod server;
mod silence;

pub use disk_speed::DiskSpeed;
pub use event::{Event, TakeoverFigures};
pub use medium::find_mark;
pub use process::{ChildProcess, bound_to_this_thread};
pub use row::{Row, Target, Unit, comparison, table};
pub use samples::{Samples, Summary, in_turns};
pub use server::{manager, member, serve, unit};
pub use silence::Silence;
