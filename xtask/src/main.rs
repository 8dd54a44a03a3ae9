//! The project's own commands: `cargo verify`, the long campaigns, and packaging.

mod arm;
mod book;
mod chart;
mod claims;
mod compiler;
mod console;
mod crash_states;
mod dependencies;
mod dist;
mod driver;
mod flips;
mod fuzz;
mod kube;
mod libraries;
mod links;
mod manual;
mod models;
mod packages;
mod policy;
mod python;
mod queues;
mod release;
mod simulate;
mod sources;
mod step;
mod systemd;
mod test_runner;
mod tiers;
mod upgrade;
mod verify;
mod vm;
mod walks;

use std::process::ExitCode;

use clap::{Args, Parser};

use crate::step::Failure;

/// The project's own commands
///
/// Exit codes: 0 all holds, 1 something does not, 2 wrong usage.
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Command {
    Verify(verify::Options),
    /// Check only the dependencies and their licences
    Dependencies,
    CrashStates(crash_states::CrashStates),
    Flips(flips::Flips),
    /// Run seeds of the simulated whole system
    ///
    /// A first argument chooses the world. With --mirrored, regions have two copies, and with
    /// --copies the power fails while these change. With --hosts, whole hosts fail, with --drills
    /// as soon as the status is ok, and with --joins while they join and leave the site.
    Simulate(Passed),
    /// Check the rules of mirrored regions in every order of events, within bounds
    Models(Passed),
    /// Inject faults into real processes, and check what their clients were told
    Chaos(Passed),
    /// Run a command on a host of its own, in a network with three units (as root)
    Hosts(Passed),
    /// Compare Outlive with Redis, etcd, PostgreSQL and others, in turns
    Peers(Passed),
    Fuzz(fuzz::Options),
    Vm(vm::Options),
    Kube(kube::Options),
    /// Check only the Helm chart (skipped without Helm)
    Chart,
    /// Make an archive, a Debian package, an OCI image and a Python wheel in target/dist
    Dist {
        /// Start each where nothing else is (as root)
        #[arg(long = "try")]
        tries: bool,
    },
    /// Build the Python package, and run its checks and tests (skipped without Python 3.11)
    Python,
    /// Do the same with torch and its frameworks, which take several gigabytes
    Torch,
    /// Check the console's page, and test it in Chromium (skipped without Node.js 26)
    Console {
        /// Also renew docs/operating/console.png
        #[arg(long)]
        picture: bool,
    },
    /// Check only our own sources and documents
    Sources,
    /// Build the manual as a searchable site, in target/book (skipped without mdBook)
    Book,
}

// The arguments of another program, which also answers --help.
#[derive(Args)]
#[command(disable_help_flag = true)]
struct Passed {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl Passed {
    fn words(&self) -> Vec<&str> {
        self.arguments.iter().map(String::as_str).collect()
    }
}

fn main() -> ExitCode {
    run(Command::parse()).unwrap_or_else(|failure| {
        eprintln!("\nfailed: {failure}");
        ExitCode::FAILURE
    })
}

fn run(command: Command) -> Result<ExitCode, Failure> {
    match command {
        Command::Verify(options) => return Ok(options.run()),
        Command::Torch => return Ok(verify::Options::parse_from(["verify", "--all", "torch"]).run()),
        Command::Chaos(passed) => return driver::run(&driver::CHAOS, &passed.words()),
        Command::Hosts(passed) => return driver::run(&driver::HOSTS, &passed.words()),
        Command::Peers(passed) => return driver::run(&driver::PEERS, &passed.words()),
        Command::Fuzz(options) => return fuzz::run(&options),
        Command::Kube(options) => return kube::command(&options),
        Command::Vm(options) => return vm::command(options),
        Command::Dependencies => verify::dependencies()?,
        Command::Chart => verify::chart()?,
        Command::Sources => verify::sources()?,
        Command::Python => verify::python_lints().and_then(|()| verify::python())?,
        Command::Console { picture } => console::check(picture)?,
        Command::Book => step::run_if_possible("site of the manual", book::build)?,
        Command::Dist { tries } => dist::run(tries)?,
        Command::Flips(flips) => flips.run()?,
        Command::CrashStates(campaign) => campaign.run()?,
        Command::Simulate(passed) => simulate::Simulate::parse(&passed.words()).run()?,
        Command::Models(passed) => models::run(&passed.words())?,
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_arguments_reach_another_program() {
        <Command as clap::CommandFactory>::command().debug_assert();
        let words = ["--help", "--delay", "1", "--", "ls", "-l"];
        let command = Command::parse_from([&["xtask", "hosts"][..], &words].concat());
        assert!(matches!(command, Command::Hosts(passed) if passed.words() == words));
    }
}
