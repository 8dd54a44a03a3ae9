//! What a supervisor says while it runs.

use std::time::Duration;

use outlive::Error;

use crate::machine::restarts::Failure;

/// What a supervisor says while it runs.
#[derive(Debug)]
#[non_exhaustive]
pub enum Notice {
    /// It makes the directory and the region equal. That takes long if much differs.
    Comparing,
    /// It follows the directory of another host, which has this address.
    StandingBy {
        /// How that host names itself; empty if it does not run.
        owner: String,
    },
    /// It has taken the directory over.
    TakenOver {
        /// What the takeover found.
        certificate: outlive::Certificate,
    },
    /// The program runs here.
    Running {
        /// The process id of the program's init.
        init: u32,
    },
    /// The program takes long to become ready. It may only be slow to start.
    NotReady {
        /// What it still lacks.
        reason: String,
    },
    /// The program has passed its [check](crate::supervisor::Supervision::check) for the first
    /// time.
    Ready,
    /// The program was frozen for want of word from the unit, and goes on.
    Resumed,
    /// A person should know this.
    Warning {
        /// What, and what to do.
        text: String,
    },
    /// The program failed and is started again after this pause.
    Restarting {
        /// How it failed.
        failure: Failure,
        /// The pause.
        pause: Duration,
    },
    /// The program failed too often here: another host is to run it.
    HandingOver {
        /// How it failed.
        failure: Failure,
    },
    /// Another host owns the directory now.
    Lost {
        /// Why this one lost it.
        reason: Error,
    },
    /// Something failed and is tried again.
    Retrying {
        /// What, and why.
        problem: String,
    },
}
