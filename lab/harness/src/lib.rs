//! Internal to Outlive: starts, kills and measures server processes. Tests of services use the
//! `outlive-testing` crate, which starts no process.
//!
//! `outlive demo`, `outlive bench`, `cargo xtask chaos` and `cargo xtask peers` share this crate.
//!
//! - [`ChildProcess`] starts a server, signals it, and ends it. [`Event`] is what Outlive's own
//!   servers print.
//! - A [`Host`] knows its addresses, its files and the arguments of its servers, and [`start_site`]
//!   makes a site of three.
//! - `Machines` are three hosts with a real systemd, for `cargo verify --all systemd`.
//! - [`DiskSpeed`] slows a unit's disk, and [`Silence`] measures how long clients got no reply.
//! - [`in_turns`] measures several systems alike. A [`Row`] compares two [`Summary`]s, and
//!   [`comparison`] prints the rows.

pub mod built;
mod disk_speed;
mod event;
mod machines;
mod medium;
mod process;
mod row;
mod samples;
mod silence;
mod site;
mod spinner;

pub use disk_speed::DiskSpeed;
pub use event::{Event, TakeoverFigures};
pub use machines::{HostEvent, Machines};
pub use medium::find_mark;
pub use process::{ChildProcess, bound_to_this_thread};
pub use row::{Row, Target, Unit, comparison, table};
pub use samples::{Samples, Summary, in_turns};
pub use silence::Silence;
pub use site::{Host, member, serve, start_site, vacant};
pub use spinner::spinner;
