//! The command line of `cargo xtask hosts`.

use std::env;
use std::ffi::OsString;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use clap::Parser;
use outlive_chaos::ChaosError;
use outlive_chaos::hosts::Hosts;
use outlive_chaos::rig::{self, Rig, Site, ZoneFlags};

use crate::control;

/// Run a command on a host of its own, in a network with three units
///
/// The hosts are network namespaces, so it takes root. The command finds the units' manager
/// through OUTLIVE_CONTEXT. The exit code is the command's. With --zones, each host runs
/// `outlive serve` on a cloud disk.
///
/// The command has `outlive` and `rig` on its PATH. `rig` causes faults, runs programs on the
/// other hosts and counts bytes: see `cargo xtask hosts --no-site rig --help`.
///
/// Example: cargo xtask hosts --delay 100 outlive bench mirrored --quick
///
/// Example: cargo xtask hosts --zones --loss 3 sh -c 'rig blip 2 1.5; outlive status'
#[derive(Debug, Parser)]
#[command(name = "cargo xtask hosts", version)]
#[command(mut_group("DiskFlags", |group| group.requires("zones")))]
struct Arguments {
    #[command(flatten)]
    conditions: ZoneFlags,
    /// With --zones: the number of hosts, without the command's
    #[arg(long, default_value_t = 3, value_name = "N", requires = "zones")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=16))]
    hosts: u8,
    /// How much the command's host can send to each unit, in megabits a second; default: as
    /// much as this machine can
    #[arg(long, value_name = "MBIT", value_parser = clap::value_parser!(u32).range(1..))]
    #[arg(conflicts_with_all = ["zones", "link_rate", "no_site"])]
    rate: Option<u32>,
    /// The medium of each unit that holds mirrors
    #[arg(long, default_value = "memory:size=1GiB", conflicts_with_all = ["zones", "no_site"])]
    media: OsString,
    /// Start no servers, so that the command can start its own
    #[arg(long)]
    no_site: bool,
    /// The `outlive` program, if not the one beside this program
    #[arg(long)]
    program: Option<PathBuf>,
    /// The command; `outlive` is the program above
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<OsString>,
}

pub(crate) fn main() -> ExitCode {
    if env::args_os()
        .next()
        .is_some_and(|name| Path::new(&name).ends_with(control::NAME))
    {
        return control::main();
    }
    let arguments = Arguments::parse();
    let conditions = arguments.conditions.conditions(arguments.hosts.into());
    rig::run(&conditions, |rig| run(rig, arguments).unwrap_or_else(report)).unwrap_or_else(report)
}

fn run(rig: &Rig, arguments: Arguments) -> Result<ExitCode, ChaosError> {
    let beside = env::current_exe()?.with_file_name("outlive");
    let program = arguments.program.unwrap_or(beside);
    let (_site, _units);
    if arguments.conditions.zones && !arguments.no_site {
        _site = Site::start(rig, &program, Path::new(rig::FOLDER))?;
    } else if !arguments.no_site {
        let hosts = Hosts {
            program: program.clone(),
            delay: rig.conditions().delay,
            rate_mbit: arguments.rate,
            media: arguments.media,
        };
        _units = hosts.start_in(rig)?;
    }
    let mut command = Command::new(&arguments.command[0]);
    command
        .args(&arguments.command[1..])
        .env("PATH", path_with(&program)?);
    rig.apply_conditions()?;
    let status = rig.client().command(&command).stdin(Stdio::inherit()).status()?;
    rig.lift_limits()?;
    Ok(rig::exit_code(status))
}

/// A `PATH` that has `program` as `outlive`, and this program as `rig`.
fn path_with(program: &Path) -> io::Result<OsString> {
    let mut folders = Vec::from_iter(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    let mut installed = folders.iter().map(|folder| folder.join(program));
    let installed = installed.find(|path| program.components().count() == 1 && path.is_file());
    let own = Path::new(rig::FOLDER).join("bin");
    std::fs::create_dir(&own)?;
    symlink(
        std::path::absolute(installed.as_deref().unwrap_or(program))?,
        own.join("outlive"),
    )?;
    symlink(env::current_exe()?, own.join(control::NAME))?;
    folders.insert(0, own);
    env::join_paths(folders).map_err(io::Error::other)
}

fn report(error: ChaosError) -> ExitCode {
    let source = std::error::Error::source(&error).map_or(String::new(), |why| format!(": {why}"));
    eprintln!("error: {error}{source}");
    ExitCode::FAILURE
}
