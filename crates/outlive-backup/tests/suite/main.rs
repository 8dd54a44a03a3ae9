//! Backups of regions on a real server, to a store in memory whose requests can fail or wait.
#![allow(clippy::unwrap_used, reason = "tests")]

mod append_only;
mod checkpoints;
mod damage;
mod directories;
mod doubts;
mod encryption;
mod faults;
mod format_1;
mod hooked;
mod ranks;
mod retention;
mod shrinking;
mod sites;
mod support;
mod traffic;
