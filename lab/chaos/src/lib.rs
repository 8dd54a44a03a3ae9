//! Internal to Outlive: real processes under faults. Tests of services use `outlive-testing`.
//!
//! Unit, manager, members of a pair and clients each run on a host of their own, and a history
//! records what the clients saw.
//!
//! This crate is the driver of `cargo xtask chaos`, and the network [lab] of other tests. It does
//! not depend on how Outlive works inside. It starts the `outlive` program, applies the faults of a
//! [plan()] to its processes, hosts and disk, and judges by the clients' requests and replies
//! ([`History`], [`Adds`]), which any user could observe.
//!
//! The [rig] adds the distance and the disks of a cloud to a lab, for measurements.
//!
//! Limits: the power never fails, and clocks are not changed. No member dies while the pair's state
//! is only in the memory of its members; the simulation covers that. Histories are checked key by
//! key, so anomalies across keys are not found.
//!
//! The plan is a function of a seed. The timing of real processes is not: running a failing seed
//! again may show the failure again, but is not a replay.

mod alone;
mod clients;
mod disk;
mod error;
pub mod etcd;
mod fault;
mod history;
pub mod hosts;
pub mod lab;
mod ledger;
mod linearizable;
pub mod packages;
mod process;
mod random;
mod report;
pub mod rig;
mod run;
mod sets;
mod system;
mod tool;
mod wire;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use clients::{Lie, Outcomes, Workload};
pub use error::ChaosError;
pub use fault::{Kind, Planned, Targets, plan};
pub use history::{Entry, History, Operation, Reply};
pub use linearizable::{Linearizable, check};
pub use report::{Report, Verdict};
pub use run::{Options, on_interrupt, run};
pub use sets::{Adds, SetsVerdict};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No holder leaves the data inconsistent, so ignore poisoning.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
