//! `outlive bench`: measures a unit against hand-written code for the same work.
//!
//! The machine's speed varies from second to second, so only ratios count: a case and its baselines
//! take turns in short rounds of one run. The baselines are as good as we can make them: they wait
//! in the same way, send the same bytes, and run in as many processes.

mod accounts;
mod backups;
mod commit;
mod cpu;
mod delta;
mod deploy;
mod heap;
mod idle;
mod in_place;
mod line;
mod mirrored;
mod pages;
mod parts;
mod peer;
mod persistent;
mod pipelined;
mod plot;
mod race;
mod raw;
mod rdma;
mod rig;
mod scale;
mod snapshot;
mod takeover;
mod writers;

use clap::ValueEnum;

use crate::Failure;

pub(crate) use accounts::available_bytes;
pub use heap::serve as serve_heap;
pub use idle::IdleOptions;
pub use outlive_harness::{Row, comparison as table};
pub use parts::{follow, own};
pub use peer::{Contact, Peer};
pub use plot::draw;
pub use rig::{Effort, Named, Rig};

/// What is measured together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Group {
    /// One commit at a time, placed
    Commit,
    /// Several commits of one writer in flight together, placed
    Pipelined,
    /// One commit at a time, persistent on a file
    Persistent,
    /// Commits of many concurrent writers, persistent on a file
    PersistentWriters,
    /// Saving a state
    Snapshot,
    /// Loading it again
    Restore,
    /// A commit and a save by RDMA, against raw verbs; needs an adapter
    Rdma,
    /// Saving a state of which a hundredth has changed
    Delta,
    /// Commits and takeovers of a heap
    Heap,
    /// Backup processes that follow a primary
    Backups,
    /// From a primary's end to its successor's first commit
    Takeover,
    /// The pause while a pair's state passes to new code
    Deploy,
    /// Mirrors on two units, one of which fails
    Mirrored,
    /// Many connections, many regions
    Scale,
    /// Many idle pairs on three hosts, one of which falls silent
    Idle,
    /// The CPU that the unit takes
    Cpu,
}

impl Group {
    /// The group's name on the command line and in results.
    fn name(self) -> String {
        let value = self.to_possible_value().expect("no group is hidden");
        value.get_name().to_owned()
    }

    fn measure(self, rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
        match self {
            Self::Commit => commit::measure(rig, rows),
            Self::Pipelined => pipelined::measure(rig, rows),
            Self::Persistent => persistent::measure(rig, rows),
            Self::PersistentWriters => writers::measure(rig, rows),
            Self::Snapshot => snapshot::save(rig, rows),
            Self::Restore => snapshot::restore(rig, rows),
            Self::Rdma => rdma::measure(rig, rows),
            Self::Delta => delta::measure(rig, rows),
            Self::Heap => heap::measure(rig, rows),
            Self::Backups => backups::measure(rig, rows),
            Self::Takeover => takeover::measure(rig, rows),
            Self::Deploy => deploy::measure(rig, rows),
            Self::Mirrored => mirrored::measure(rig, rows),
            Self::Scale => scale::measure(rig, rows),
            Self::Idle => idle::measure(rig, rows),
            Self::Cpu => cpu::measure(rig, rows),
        }
    }
}

/// Measures the groups one after the other. If a group fails, the others still run, and the failure
/// is returned beside the rows. Ctrl-C ends the run with the rows measured so far.
pub fn measure(groups: &[Group], rig: &Rig<'_>) -> (Vec<Row>, Option<Failure>) {
    if cfg!(debug_assertions) {
        rig.tell("this program was built without --release: its figures mean nothing");
    }
    let mut rows = Vec::new();
    let mut failed: Option<Failure> = None;
    for group in groups {
        rig.show(&group.name());
        let Err(failure) = group.measure(rig, &mut rows) else {
            continue;
        };
        if rig.interrupt.is_set() {
            return (rows, Some(failure));
        }
        let failure = failure.of(&group.name());
        failed = Some(match failed {
            None => failure,
            Some(before) => before.and(&failure.to_string()),
        });
    }
    (rows, failed)
}
