//! One step of a verification: prints a heading, runs a check and prints its duration.

use std::fmt;
use std::io;
use std::process::{Command, ExitStatus};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The exit code of a script if this machine lacks what it needs.
pub(crate) const IMPOSSIBLE: u8 = 3;

/// One line for each step that has ended, for [`print_times`].
static FINISHED: Mutex<Vec<String>> = Mutex::new(Vec::new());
/// How many steps have run and passed.
static PASSED: AtomicUsize = AtomicUsize::new(0);

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// A command failed and has printed the reason.
    #[error("`{command}` ended with {status}")]
    Command { command: String, status: ExitStatus },
    /// A command could not be started.
    #[error("cannot run `{command}`: {source}")]
    Start { command: String, source: io::Error },
    /// A check in this program has findings and has printed them.
    #[error("{count} finding(s), listed above, in step \"{check}\"")]
    Findings { check: &'static str, count: usize },
    /// Tests have failed, and their output was printed.
    #[error("{count} test(s) did not pass")]
    Tests { count: usize },
    /// A check could not be completed.
    #[error("{what}: {why}")]
    Check { what: String, why: String },
}

impl Failure {
    /// Fails if the check has printed any findings.
    pub(crate) fn if_findings(check: &'static str, count: usize) -> Result<(), Self> {
        match count {
            0 => Ok(()),
            count => Err(Self::Findings { check, count }),
        }
    }

    /// Whether a script has ended with [`IMPOSSIBLE`].
    pub(crate) fn is_impossible_here(&self) -> bool {
        matches!(self, Self::Command { status, .. } if status.code() == Some(IMPOSSIBLE.into()))
    }

    /// The check could not be completed, for this reason.
    pub(crate) fn check(what: impl Into<String>, why: impl fmt::Display) -> Self {
        Self::Check {
            what: what.into(),
            why: why.to_string(),
        }
    }
}

/// The result of a step that may not be possible on this machine.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The check was run and passed.
    Holds,
    /// The check is not possible here, for this reason.
    Skipped(String),
}

/// Prints the heading, runs the step and prints its duration.
pub(crate) fn run(heading: &str, step: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
    run_if_possible(heading, || step().map(|()| Verdict::Holds))
}

/// As [`run`], for a step that may not be possible here. A skipped step is not a failure.
pub(crate) fn run_if_possible(
    heading: &str,
    step: impl FnOnce() -> Result<Verdict, Failure>,
) -> Result<(), Failure> {
    println!("\n=== {heading} ===");
    let started = Instant::now();
    let result = step();
    PASSED.fetch_add(matches!(result, Ok(Verdict::Holds)).into(), Ordering::Relaxed);
    let verdict = match &result {
        Ok(Verdict::Holds) => "ok".to_owned(),
        Ok(Verdict::Skipped(why)) => format!("SKIPPED ({why})"),
        Err(_) => "FAILED".to_owned(),
    };
    let took = seconds(started.elapsed());
    println!("--- {heading}: {verdict} in {took}");
    let mut finished = FINISHED.lock().unwrap_or_else(PoisonError::into_inner);
    finished.push(format!("{took:>12}  {heading}: {verdict}"));
    result.map(drop)
}

/// Runs some steps, and fails if all of them are skipped.
pub(crate) fn require_any(steps: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
    let before = PASSED.load(Ordering::Relaxed);
    steps()?;
    match PASSED.load(Ordering::Relaxed) > before {
        true => Ok(()),
        false => Err(Failure::check(
            "all of it was skipped",
            "provide what its steps lack, as listed above",
        )),
    }
}

/// Prints the duration and the verdict of every step so far.
pub(crate) fn print_times(total: Duration) {
    println!("\n=== summary ===");
    for line in FINISHED.lock().unwrap_or_else(PoisonError::into_inner).iter() {
        println!("{line}");
    }
    println!("{:>12}  in total\n", seconds(total));
}

/// A cargo command in the workspace's root, without the variables that the surrounding `cargo run`
/// has set for this package.
pub(crate) fn cargo(arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(arguments).current_dir(root());
    for (name, _) in std::env::vars_os() {
        let about_this_package = name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") || name == "CARGO_BIN_NAME"
        });
        if about_this_package {
            command.env_remove(&name);
        }
    }
    command.stdin(std::process::Stdio::null());
    command
}

/// A `cargo build` to which the caller adds its targets. It selects the same features as the tests,
/// so that no crate is compiled twice: `--workspace` brings those of all packages, and `--examples`
/// those of their dev-dependencies.
pub(crate) fn shared_build() -> Command {
    cargo(&["build", "--workspace", "--locked", "--examples"])
}

/// Runs the command with visible output. Its name goes to standard error, because programs may read
/// standard output.
pub(crate) fn shown(command: &mut Command) -> Result<(), Failure> {
    let name = describe(command);
    eprintln!("$ {name}");
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Failure::Command {
            command: name,
            status,
        }),
        Err(source) => Err(Failure::Start {
            command: name,
            source,
        }),
    }
}

/// Runs the command and returns its standard output.
pub(crate) fn captured(command: &mut Command) -> Result<Vec<u8>, Failure> {
    let name = describe(command);
    command.stderr(std::process::Stdio::inherit());
    match command.output() {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(output) => Err(Failure::Command {
            command: name,
            status: output.status,
        }),
        Err(source) => Err(Failure::Start {
            command: name,
            source,
        }),
    }
}

/// The command as typed in a shell.
pub(crate) fn describe(command: &Command) -> String {
    let arguments = command.get_args().map(|argument| argument.to_string_lossy());
    let program = std::path::Path::new(command.get_program());
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    std::iter::once(name)
        .chain(arguments)
        .collect::<Vec<_>>()
        .join(" ")
}

/// The workspace's root.
pub(crate) fn root() -> &'static std::path::Path {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("this package lies one folder below the root")
}

fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

/// The absolute path of a file that an option names.
pub(crate) fn existing(path: &str) -> std::io::Result<std::path::PathBuf> {
    std::fs::canonicalize(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_fails_names_itself() {
        let failure = shown(&mut cargo(&["no-such-subcommand-of-cargo"])).expect_err("cargo refuses it");
        assert!(
            failure
                .to_string()
                .starts_with("`cargo no-such-subcommand-of-cargo` ended with")
        );
    }

    #[test]
    fn a_step_passes_its_failure_on() {
        let result = run("a step", || {
            Err(Failure::Findings {
                check: "a step",
                count: 3,
            })
        });
        assert!(matches!(result, Err(Failure::Findings { count: 3, .. })));
    }

    #[test]
    fn what_is_impossible_here_is_no_failure() {
        let skipped = || Ok(Verdict::Skipped("no network".to_owned()));
        assert!(run_if_possible("a step", skipped).is_ok());
    }
}
