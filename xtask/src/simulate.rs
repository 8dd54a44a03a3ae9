//! The long campaign of the simulated whole system. See `docs/internals/testing.md`.

use std::os::unix::process::CommandExt;

use crate::step::{Failure, cargo};

/// The arguments for the simulation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Simulate {
    arguments: Vec<String>,
    /// The program, which depends on the simulated world.
    program: &'static str,
    /// Whether to compile the deliberate bugs in, which is the case only if the arguments need
    /// them.
    bugs: bool,
}

impl Simulate {
    /// Takes the simulation's own arguments. Without any, the simulation prints its help.
    pub(crate) fn parse(arguments: &[&str]) -> Self {
        let (program, arguments) = match arguments {
            ["--mirrored", rest @ ..] => ("mirrored", rest),
            ["--copies", rest @ ..] => ("copies", rest),
            ["--hosts", rest @ ..] => ("hosts", rest),
            ["--joins", rest @ ..] => ("joins", rest),
            ["--drills", rest @ ..] => ("drills", rest),
            arguments => ("outlive-simulation", arguments),
        };
        let named = |argument: &&str| *argument == "--bug" || argument.starts_with("--bug=");
        let bugs = arguments.first() == Some(&"teeth") || arguments.iter().any(named);
        let arguments = if arguments.is_empty() {
            &["--help"]
        } else {
            arguments
        };
        Self {
            arguments: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
            program,
            bugs,
        }
    }

    /// Replaces this process with the simulation, in a build that is as fast as a release but has
    /// more checks. Exit code and signals are therefore the simulation's own, and its report
    /// contains no other output. Returns only if the simulation cannot start.
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let mut command = cargo(&["run", "--profile", "campaign", "--locked", "--quiet"]);
        command.args(["--package", "outlive-simulation", "--bin", self.program]);
        if !self.bugs {
            command.arg("--no-default-features");
        }
        command.arg("--").args(&self.arguments);
        Err(Failure::Start {
            source: command.exec(),
            command: "cargo run --package outlive-simulation".to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deliberate_bugs_are_built_in_only_when_they_are_asked_for() {
        for (line, bugs) in [
            ("campaign --seeds 1..100", false),
            ("run --seed 3", false),
            ("run --seed 3 --bug x", true),
            ("run --seed 3 --bug=x", true),
            ("teeth", true),
        ] {
            let arguments: Vec<&str> = line.split(' ').collect();
            let parsed = Simulate::parse(&arguments);
            assert_eq!(parsed.bugs, bugs, "{line}");
            assert_eq!(parsed.arguments, arguments);
        }
    }

    #[test]
    fn each_world_is_a_program() {
        for (world, program) in [
            ("--mirrored", "mirrored"),
            ("--copies", "copies"),
            ("--hosts", "hosts"),
        ] {
            let parsed = Simulate::parse(&[world, "run", "--seed", "3"]);
            assert_eq!((parsed.program, parsed.bugs), (program, false));
            assert_eq!(parsed.arguments, ["run", "--seed", "3"]);
        }
        assert_eq!(Simulate::parse(&["run"]).program, "outlive-simulation");
    }

    #[test]
    fn without_arguments_it_says_which_there_are() {
        assert_eq!(Simulate::parse(&[]).arguments, ["--help"]);
    }
}
