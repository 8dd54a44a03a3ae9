//! The command line.

use std::fs::Permissions;
use std::num::NonZeroUsize;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use outlive_chaos::on_interrupt;
use outlive_chaos::rig::{self, Rig, ZoneFlags};
use outlive_harness::{Row, comparison};
use tempfile::{Builder, TempDir};

use crate::error::{PeerError, Result};
use crate::groups::{Group, name};
use crate::stage::Stage;
use crate::zones::resync::Selection;
use crate::zones::size::Amounts;
use crate::zones::{self, Zones};
use outlive_chaos::packages::Programs;

const FAILED: u8 = 1;
const MISSING: u8 = 3;
const INTERRUPTED: u8 = 130;

/// The same work on Outlive and on what people use today, in turns, on this machine
///
/// Peers that are not installed are fetched with apt-get and unpacked beside this program; nothing
/// is installed on the system and no service is touched. Only ratios of one run mean something.
///
/// With --zones, which takes root, the systems run one after the other on three hosts with distance
/// and cloud disks. The groups are then redis (against Redis with a replica, and etcd), failover
/// (also with a silent host), pgbench (against a synchronous standby), patroni-gap, resync, size
/// and gate.
///
/// Exit codes: 0 measured, 1 something could not be, 2 wrong usage, 3 a peer is neither installed
/// nor to be had, or this machine cannot have zones, 130 interrupted.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask peers", version)]
#[command(mut_group("LinkFlags", |group| group.requires("zones")))]
#[command(mut_group("DiskFlags", |group| group.requires("zones")))]
#[command(mut_arg("link_rate", |option| option.requires("zones")))]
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
    #[command(flatten)]
    conditions: ZoneFlags,
    /// With --zones: how often each case is measured, except in resync and size; default: 5, or 3
    /// for patroni-gap and for the download of gate
    #[arg(long, value_name = "N", requires = "zones")]
    rounds: Option<NonZeroUsize>,
    /// With --zones: keep the servers' logs in a new folder below this one
    #[arg(long, value_name = "DIR", requires = "zones")]
    logs: Option<PathBuf>,
    #[command(flatten)]
    resync: Selection,
    #[command(flatten)]
    size: Amounts,
}

pub(crate) fn main() -> ExitCode {
    if let Ok(settings) = std::env::var(zones::heap::MEMBER) {
        return report(zones::heap::serve(&settings).err().as_slice());
    }
    let mut arguments = Arguments::parse();
    let in_zones = arguments.conditions.zones;
    let possible = Group::all(in_zones);
    if let Some(group) = arguments.groups.iter().find(|group| !possible.contains(group)) {
        let only = if in_zones { "without" } else { "with" };
        let why = format!("the group {} runs only {only} --zones", name(group));
        Arguments::command()
            .error(ErrorKind::ArgumentConflict, why)
            .exit();
    }
    if arguments.groups.is_empty() {
        arguments.groups = possible;
    }
    if in_zones {
        return compare_in_zones(&arguments).unwrap_or_else(|error| report(&[error]));
    }
    compare(&arguments, None)
}

fn compare_in_zones(arguments: &Arguments) -> Result<ExitCode> {
    // The rig hides /run, where the settings of the resolver may be, so packages are fetched first.
    for group in &arguments.groups {
        Programs::provide(&packages()?, &group.programs(true))?;
    }
    let conditions = arguments.conditions.conditions(zones::SERVERS);
    Ok(rig::run(&conditions, |rig| {
        eprintln!("{conditions}");
        rig.client().host().run(|| compare(arguments, Some(rig)))
    })?)
}

fn compare(arguments: &Arguments, rig: Option<&Rig>) -> ExitCode {
    let (rows, failures) = match Bench::new(arguments) {
        Ok(bench) => bench.measure(arguments, rig),
        Err(error) => (Vec::new(), vec![error]),
    };
    if arguments.json {
        let rows: Vec<_> = rows.iter().map(Row::json).collect();
        println!("{}", serde_json::Value::from(rows));
    } else if !rows.is_empty() {
        println!("{}", comparison(&rows));
    }
    report(&failures)
}

fn report(failures: &[PeerError]) -> ExitCode {
    for failure in failures {
        eprintln!("error: {failure}");
    }
    match failures.last() {
        None => ExitCode::SUCCESS,
        Some(PeerError::Interrupted) => ExitCode::from(INTERRUPTED),
        Some(PeerError::Missing { .. }) => ExitCode::from(MISSING),
        Some(PeerError::Rig(error)) if error.is_missing_something() => ExitCode::from(MISSING),
        Some(_) => ExitCode::from(FAILED),
    }
}

/// The folder into which missing peers are unpacked.
fn packages() -> Result<PathBuf> {
    Ok(std::env::current_exe()?.with_file_name("peers"))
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
        let parent = match &arguments.logs {
            Some(logs) => std::fs::create_dir_all(logs).map(|()| logs.clone())?,
            None if arguments.conditions.zones => rig::FOLDER.into(),
            None => std::env::temp_dir(),
        };
        let program = arguments.program.clone().unwrap_or_else(beside);
        Ok(Self {
            // Some servers start in another folder. A bare name is left for the search in PATH.
            outlive: if program.components().count() > 1 {
                std::path::absolute(program)?
            } else {
                program
            },
            packages: packages()?,
            folder: Builder::new()
                .prefix("outlive-peers-")
                .permissions(permissions)
                .disable_cleanup(arguments.logs.is_some())
                .tempdir_in(parent)?,
            interrupted: on_interrupt()?,
        })
    }

    /// The measured rows, and the errors. An error in one group does not affect the others.
    fn measure(&self, arguments: &Arguments, rig: Option<&Rig>) -> (Vec<Row>, Vec<PeerError>) {
        let (mut rows, mut failures) = (Vec::new(), Vec::new());
        for group in &arguments.groups {
            let measured = Programs::provide(&self.packages, &group.programs(rig.is_some()))
                .map_err(PeerError::from)
                .and_then(|programs| {
                    let stage = Stage {
                        outlive: &self.outlive,
                        programs: &programs,
                        folder: self.folder.path(),
                        interrupted: &self.interrupted,
                        quick: arguments.quick,
                        rounds: arguments.rounds.map(NonZeroUsize::get),
                        zone: None,
                    };
                    match rig {
                        Some(rig) => group.measure_in(
                            &Zones { stage, rig },
                            &arguments.resync,
                            &arguments.size,
                            &mut rows,
                        ),
                        None => group.measure(&stage).map(|measured| rows.extend(measured)),
                    }
                });
            match measured {
                Ok(()) => {}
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
        Arguments::command().debug_assert();
    }
}
