//! Tests of media through their public interfaces.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod crash;
mod file_volume;
mod growth;
mod poison;
mod redo;
mod redo_by_threads;
mod simulated;
mod slowed;
