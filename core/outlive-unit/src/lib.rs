//! Internal to Outlive: the unit, which exports a medium on a fabric. Programs that host one use
//! `outlive-embedded`, and clients use `outlive`.
//!
//! A [`Unit`] gives fabric connections access to regions of a [`Volume`](outlive_media::Volume).
//! Each connection has its own protection and translation table, filled from the single-use ticket
//! with which it was admitted. A region is a list of extents that appears as one range. A manager
//! programs all of this through the admin service ([`Unit::admin`], `proto/outlive/v1/unit.proto`).
//! The unit never interprets the payload of a set.
//!
//! Invariants:
//!
//! - One function (`Table::translate`) turns (key, offset, length, access) into bounded
//!   physical pieces or a typed refusal. Nothing else computes physical addresses for a client.
//! - Admission and fence take the same lock. So a fence either sees a write connection and stops
//!   it, or the connection is refused by the generation that the fence raised.
//! - Once a fence or a withdrawal has returned success, the connections that it names can write no
//!   more bytes. After one that was not confirmed, nothing is granted for the region until it is.
//! - The data path takes no lock that connections share, except the rendezvous in which concurrent
//!   persists share one flush (group commit), and the medium's own brief locks. A unit that may pin
//!   memory for RDMA also locks the cache of the connection's region.
//! - A call of a superseded manager changes nothing. Attach waits for calls in progress, then
//!   raises the generation that every later call must name.
//! - The audit log records what was admitted, stopped and refused. Allowed operations do not touch
//!   it.
//!
//! Errors: [`UnitError`] at start, a [`ControlError`](outlive_proto::ControlError) per control
//! call, and a [`Refusal`](outlive_fabric::Refusal) per operation. A failed flush poisons the
//! medium: everything is refused until a restart.

mod activity;
mod admin;
mod advice;
mod auditing;
mod background_flush;
mod cache;
mod core;
mod counters;
mod error;
mod events;
mod exposure;
mod file_watch;
mod flush_times;
mod gate;
mod gauges;
mod heartbeats;
mod last_commit;
mod leaving;
mod manager_presence;
mod options;
mod pages;
mod pending_owner;
mod programming;
mod rdma;
mod registry;
mod scrubbing;
mod standbys;
mod stop;
mod successor;
#[doc(hidden)]
pub mod table;
mod tickets;
#[doc(hidden)]
pub mod translation;
mod unit;
mod views;
mod write_behind;
mod writers;

pub use admin::AdminService;
pub use counters::Totals;
pub use error::UnitError;
pub use options::{AttachSecret, UnitOptions};
pub use outlive_fabric::tcp::TlsPolicy;
#[doc(hidden)]
pub use scrubbing::ScrubRequest;
pub use unit::Unit;
