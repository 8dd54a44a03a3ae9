//! Internal to Outlive: starts, kills and measures server processes. Tests of services use the
//! `outlive-testing` crate, which starts no process.
//!
//! `outlive demo`, `outlive bench`, `cargo xtask chaos` and `cargo xtask peers` share this crate.
//!
//! - [`ChildProcess`] starts a server, signals it, and ends it. [`serve`], [`unit()`], [`manager`]
//!   and [`member`] are the arguments of Outlive's own servers, and [`Event`] is what they print.
//! - `Machines` are three hosts with a real systemd, for `cargo verify --all systemd`.
//! - [`DiskSpeed`] slows a unit's disk, and [`Silence`] measures how long clients got no reply.
//! - [`in_turns`] measures several systems alike. A [`Row`] compares two [`Summary`]s, and
//!   [`comparison`] prints the rows.

mod disk_speed;
mod event;
#[cfg(target_os = "linux")]
mod machines;
mod medium;
mod process;
mod row;
mod samples;
mod server;
mod silence;

pub use disk_speed::DiskSpeed;
pub use event::{Event, TakeoverFigures};
#[cfg(target_os = "linux")]
pub use machines::{HostEvent, Machines};
pub use medium::find_mark;
pub use process::{ChildProcess, bound_to_this_thread};
pub use row::{Row, Target, Unit, comparison, table};
pub use samples::{Samples, Summary, in_turns};
pub use server::{manager, member, serve, unit};
pub use silence::Silence;
