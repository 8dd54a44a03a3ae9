//! The command line.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::{Parser, ValueEnum};
use outlive_chaos::on_interrupt;
use outlive_harness::{Row, comparison};
use tempfile::{Builder, TempDir};

use crate::error::{PeerError, Result};
use crate::groups::Group;
use crate::stage::Stage;
use outlive_chaos::packages::Programs;

const FAILED: u8 = 1;
const MISSING: u8 = 3;
const INTERRUPTED: u8 = 130;

/// The same work on Outlive and on what people use today, in turns, on this machine
///
/// Peers that are not installed are fetched with apt-get and unpacked beside this program; nothing
/// is installed on the system and no service is touched. Only ratios of one run mean something.
///
/// Exit codes: 0 measured, 1 something could not be, 2 wrong usage, 3 a peer is neither installed
/// nor to be had, 130 interrupted.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask peers", version)]
struct Arguments {
    /// What to compare; default: everything
    #[arg(value_enum, value_name = "GROUP")]
    groups: Vec<Group>,
    /// Each system once, and not for long: to see that it works
    #[arg(long)]
    quick: bool,
    /// One JSON array instead of a table
    #[arg(long)]
    json: bool,
    /// The `outlive` program, if not the one beside this program
    #[arg(long)]
    program: Option<PathBuf>,
}

pub(crate) fn main() -> ExitCode {
    let mut arguments = Arguments::parse();
    if arguments.groups.is_empty() {
        arguments.groups = Group::value_variants().to_vec();
    }
    let (rows, failures) = match Bench::new(&arguments) {
        Ok(bench) => bench.measure(&arguments),
        Err(error) => (Vec::new(), vec![error]),
    };
    if arguments.json {
        let rows: Vec<_> = rows.iter().map(Row::json).collect();
        println!("{}", serde_json::Value::from(rows));
    } else if !rows.is_empty() {
        println!("{}", comparison(&rows));
    }
    for failure in &failures {
        eprintln!("error: {failure}");
    }
    match failures.last() {
        None => ExitCode::SUCCESS,
        Some(PeerError::Interrupted) => ExitCode::from(INTERRUPTED),
        Some(PeerError::Missing { .. }) => ExitCode::from(MISSING),
        Some(_) => ExitCode::from(FAILED),
    }
}

/// What all groups share.
struct Bench {
    outlive: PathBuf,
    packages: PathBuf,
    folder: TempDir,
    interrupted: Arc<AtomicBool>,
}

impl Bench {
    fn new(arguments: &Arguments) -> Result<Self> {
        let here = std::env::current_exe()?;
        let beside = || here.with_file_name("outlive");
        // Allows other users to enter the folder, since PostgreSQL does not run as root.
        let permissions = Permissions::from_mode(0o711);
        Ok(Self {
            outlive: arguments.program.clone().unwrap_or_else(beside),
            packages: here.with_file_name("peers"),
            folder: Builder::new()
                .prefix("outlive-peers-")
                .permissions(permissions)
                .tempdir()?,
            interrupted: on_interrupt()?,
        })
    }

    /// The measured rows, and the errors. An error in one group does not affect the others.
    fn measure(&self, arguments: &Arguments) -> (Vec<Row>, Vec<PeerError>) {
        let (mut rows, mut failures) = (Vec::new(), Vec::new());
        for group in &arguments.groups {
            let measured = Programs::provide(&self.packages, &group.programs())
                .map_err(PeerError::from)
                .and_then(|programs| {
                    group.measure(&Stage {
                        outlive: &self.outlive,
                        programs: &programs,
                        folder: self.folder.path(),
                        interrupted: &self.interrupted,
                        quick: arguments.quick,
                    })
                });
            match measured {
                Ok(measured) => rows.extend(measured),
                // Ctrl-C also reaches the servers, so every other error is a consequence of it.
                Err(_) if self.interrupted.load(Ordering::Relaxed) => {
                    failures.push(PeerError::Interrupted);
                    break;
                }
                Err(failure) => failures.push(failure),
            }
        }
        (rows, failures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usage_is_sound() {
        <Arguments as clap::CommandFactory>::command().debug_assert();
    }
}
