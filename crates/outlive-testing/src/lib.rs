//! Test support for services on Outlive. The tests need only `cargo test`.
//!
//! - [`Server`] is a unit and its manager in the test's own process, in memory or on a file. It can
//!   be stopped and started again.
//! - [`Process`] simulates a process that can be killed: all its sessions are cut off at the same
//!   instant.
//! - [`check_deterministic`] carries out a service's commands as the two members of a pair would,
//!   and compares the results.
//! - [`Rehearsal`] runs a service on a real pair, through kills, deploys and the passing of time.
//!
//! ```
//! use outlive::{OpenOptions, RegionSpec, TakeoverOptions};
//! use outlive_testing::Server;
//!
//! # fn main() -> Result<(), outlive::Error> {
//! let server = Server::in_memory("8MiB");
//! server.session().create("orders", &RegionSpec::checkpoint(1 << 20))?;
//!
//! let first = server.process();
//! let primary = first.session().primary("orders", &OpenOptions::default())?;
//! primary.append(b"order 17")?.wait()?;
//! first.kill();
//!
//! let mut backup = server.session().backup("orders")?;
//! let taken = backup.takeover(&TakeoverOptions::owner("another host"))?;
//! assert_eq!(taken.unread[0].bytes, b"order 17");
//! # Ok(())
//! # }
//! ```
//!
//! A member of a pair is killed in the same way: start it with a session of a [`Process`]. After
//! [`Process::kill`] the other member takes over.
//!
//! All functions panic on failure, because a failed step is a failed test.

mod deterministic;
#[doc(hidden)]
pub mod job;
mod process;
mod rehearsal;
mod server;

pub use deterministic::{Difference, check_deterministic};
pub use process::Process;
pub use rehearsal::Rehearsal;
pub use server::Server;

/// Tests the example in the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
