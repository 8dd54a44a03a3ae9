//! Long fuzzing: runs the targets of `outlive-fuzz` with libFuzzer. See `docs/internals/testing.md`
//! for what the targets check.
//!
//! It works with the stable toolchain, because every toolchain's compiler has the options for
//! instrumentation. libFuzzer itself is C++ and needs a C++ compiler. Without one, nothing is run,
//! and the exit code says so.

mod build;
mod outcome;
mod target;

use std::collections::VecDeque;
use std::num::NonZero;
use std::process::ExitCode;
use std::sync::Mutex;
use std::thread;

use self::outcome::{Found, Outcome};
use self::target::Fuzzed;
use crate::step::{Failure, root};

/// Exit code if nothing was run because a tool is missing.
const SKIPPED: u8 = 3;

/// Fuzz every decoder of bytes from outside, until a promise is broken or the time is over
///
/// An input that breaks a promise is made as short as it gets, saved in lab/fuzz/corpus, and named
/// with the command that replays it.
///
/// Exit codes: 0 nothing was found, 1 something was, or it could not be carried out, 2 wrong usage,
/// 3 a C++ compiler is missing.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The time for each target
    #[arg(long, value_name = "N", default_value = "60")]
    seconds: NonZero<u64>,
    /// Targets at the same time
    #[arg(long, value_name = "N", default_value = "1")]
    jobs: NonZero<usize>,
    /// Add what was new to lab/fuzz/corpus, reduced to what each target's coverage needs
    #[arg(long)]
    keep: bool,
    /// Show the targets, and do nothing
    #[arg(long)]
    list: bool,
    /// Print the outcomes as JSON on standard output
    #[arg(long)]
    json: bool,
    /// What to fuzz; default: everything
    targets: Vec<String>,
}

/// Runs the command with these options.
///
/// # Errors
/// Fails if the command could not be completed.
pub(crate) fn run(options: &Options) -> Result<ExitCode, Failure> {
    let known = targets()?;
    if let Some(unknown) = options.targets.iter().find(|name| !known.contains(name)) {
        eprintln!("error: there is no target {unknown}; `cargo xtask fuzz --list` shows them");
        return Ok(ExitCode::from(2));
    }
    if options.list {
        known.iter().for_each(|name| println!("{name}"));
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(missing) = build::missing() {
        if options.json {
            println!("{}", serde_json::json!({ "skipped": missing }));
        }
        eprintln!("SKIPPED: {missing}");
        return Ok(ExitCode::from(SKIPPED));
    }
    let binary = build::binary()?;
    let chosen = if options.targets.is_empty() {
        known
    } else {
        options.targets.clone()
    };
    let waiting = Mutex::new(chosen.into_iter().collect::<VecDeque<_>>());
    let outcomes = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..options.jobs.get() {
            scope.spawn(|| {
                while let Some(name) = waiting.lock().expect("no thread panics").pop_front() {
                    let outcome = Fuzzed::new(&binary, &name, options).run();
                    outcomes.lock().expect("no thread panics").push(outcome);
                }
            });
        }
    });
    let outcomes: Result<Vec<Outcome>, Failure> = outcomes
        .into_inner()
        .expect("no thread panics")
        .into_iter()
        .collect();
    Ok(report(&outcomes?, options))
}

/// The names of the targets, which are those of the corpus folders. A test of `outlive-fuzz`
/// compares these folders with its list of targets.
fn targets() -> Result<Vec<String>, Failure> {
    let corpus = root().join("lab/fuzz/corpus");
    let failure = |error| Failure::check(corpus.display().to_string(), error);
    let mut names = Vec::new();
    for entry in std::fs::read_dir(&corpus).map_err(failure)? {
        names.push(entry.map_err(failure)?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

fn report(outcomes: &[Outcome], options: &Options) -> ExitCode {
    if options.json {
        let text = serde_json::to_string_pretty(outcomes).expect("names and numbers can be written as JSON");
        println!("{text}");
    }
    let found: Vec<&Found> = outcomes
        .iter()
        .filter_map(|outcome| outcome.found.as_ref())
        .collect();
    if found.is_empty() {
        return ExitCode::SUCCESS;
    }
    for found in &found {
        eprintln!("\n{found}");
    }
    eprintln!("\nfailed: {} target(s) broke a promise", found.len());
    ExitCode::FAILURE
}
