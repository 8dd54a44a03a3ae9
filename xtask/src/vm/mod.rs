//! The test bed for virtual machines with software RDMA and persistent memory. See
//! `docs/internals/testing.md`.

mod bed;
mod cuts;
mod file_cuts;
mod flushes;
mod host_lost;
mod list;
mod machine;
mod options;
mod persistent;
mod runner;
mod running;
mod stores;

use std::process::ExitCode;

use crate::step::Failure;
use list::TESTS;
use machine::Machine;
use options::Action;
pub(crate) use options::Options;
use running::End;

/// Why a run did not succeed.
#[derive(Debug)]
pub(crate) enum Trouble {
    /// This computer cannot run such a machine, for this reason.
    Unavailable(String),
    /// A step failed that should have worked.
    Failed(Failure),
}

impl From<Failure> for Trouble {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

/// Exit code for a command that exceeded its time limit, as used by `timeout`.
const TIMED_OUT: u8 = 124;
/// Exit code if there was no machine, or it broke.
const NO_MACHINE: u8 = 125;

/// Runs `cargo xtask vm` and returns its exit code.
pub(crate) fn command(options: Options) -> Result<ExitCode, Failure> {
    match options.action {
        Some(Action::Run(asked)) => {
            let command = Vec::from_iter(asked.command.iter().map(String::as_str));
            return Ok(ExitCode::from(run(&asked.machine(), &command)));
        }
        Some(Action::PowerCuts(asked)) => runner::shown("power cuts", || asked.run())?,
        None if options.list => {
            for test in TESTS {
                let when = if test.short { "" } else { " (--all)" };
                println!("{}{when}: {}", test.name, test.proves);
            }
        }
        None if options.all => runner::run(&Vec::from_iter(TESTS))?,
        None if options.tests.is_empty() => verify()?,
        None => runner::run(&options.tests)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs the short list of tests, as a part of `cargo verify --all`.
pub(crate) fn verify() -> Result<(), Failure> {
    runner::run(&runner::short())
}

fn run(machine: &Machine, command: &[&str]) -> u8 {
    let folder = std::env::current_dir().unwrap_or_default();
    let said = match machine.run(&folder, command, &mut machine::show) {
        Ok(End::Status(status)) => return status,
        Ok(End::TimedOut) => {
            eprintln!("error: killed after {} s (--timeout)", machine.limit.as_secs());
            return TIMED_OUT;
        }
        Ok(broken @ End::Broken(_)) => format!("error: {broken}"),
        Err(Trouble::Unavailable(why)) => format!("skipped: no virtual machine here: {why}"),
        Err(Trouble::Failed(failure)) => format!("error: {failure}"),
    };
    eprintln!("{said}");
    NO_MACHINE
}
