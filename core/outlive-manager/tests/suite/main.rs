//! The manager, with units on simulated media or files.

#![allow(
    clippy::unwrap_used,
    clippy::cast_possible_truncation,
    reason = "a failed step is a failed test"
)]

#[path = "../support/mod.rs"]
mod support;

mod crash;
mod crowd;
mod full_disk;
mod growing_unit;
mod laps;
mod layers;
mod ownership;
mod power;
mod random;
mod regions;
mod restart;
mod several_units;
mod slow_disk;
mod successors;
mod unattended;
mod with_etcd;

/// For [`several_units`].
const ETCD: bool = false;
