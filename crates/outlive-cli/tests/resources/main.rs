//! Resources that the system can run out of or take away: descriptors, threads, memory, disk space,
//! media, terminals. In each case the affected process reports it in one line, nothing ends without
//! need, and work continues when the resource is available again. The tests limit real processes
//! from outside (`ulimit`, `prlimit`, a full `tmpfs`).
//!
//! Limits: small allocations end the process when memory runs out, as in every Rust program; only
//! large ones are refused. A file that is truncated and extended again between two flushes goes
//! unnoticed. Clocks do not jump here, because Linux has no wall clock for a single process; the
//! simulation covers that. Liveness, tickets and timeouts use the monotonic clock.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

#[path = "../support/mod.rs"]
mod support;

mod descriptors;
mod disk;
mod media;
mod memory;
mod terminals;
mod threads;

use std::process::Command;

use support::World;

impl World {
    /// `outlive` with a limit, given as arguments of `ulimit`.
    fn limited(&self, limit: &str, arguments: &[&str]) -> Command {
        let script = format!("ulimit {limit} && exec \"$0\" \"$@\"");
        self.wrapped("sh", &["-c", &script], arguments)
    }
}

/// Prints why a test is skipped.
fn skipped(why: &str) {
    println!("SKIPPED: {why}");
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}
