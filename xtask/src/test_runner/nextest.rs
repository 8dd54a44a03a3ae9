//! Runs tests with cargo-nextest, under the limits of `.config/nextest.toml`.
//!
//! Nextest reports a test that skips itself as passed. So its `PASS` lines and its summary are not
//! shown, and the results are read from its JUnit report, which has each test's output.

use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::{env, fs};

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::binaries::Binary;
use super::processors;
use super::summary::{Outcome, TestResult};
use crate::packages::Scope;
use crate::step::{Failure, cargo};

/// Most tests spend much of their time waiting for a process or a disk.
const TESTS_PER_PROCESSOR: usize = 2;
/// Where the profile `verify` writes its report. `CARGO_TARGET_DIR` does not move it.
const REPORT: &str = "target/nextest/verify/junit.xml";
/// How many lines of progress a run prints at most.
const PROGRESS_LINES: usize = 20;
const COMMAND: &str = "cargo nextest run";

pub(super) fn is_installed() -> bool {
    let mut probe = cargo(&["nextest", "--version"]);
    probe.stdout(Stdio::null()).stderr(Stdio::null());
    probe.status().is_ok_and(|status| status.success())
}

pub(super) fn run(workspace: &Path, scope: &Scope, binaries: &[Binary]) -> Result<Vec<TestResult>, Failure> {
    let mut command = scope.cargo(&["nextest", "run", "--all-targets", "--run-ignored=all"]);
    command
        .args(["--profile=verify", "--color=never"])
        .current_dir(workspace);
    for binary in binaries {
        let tests = binary.tests.join("|");
        command
            .arg("-E")
            .arg(format!("binary_id(={}) & test(/^({tests})$/)", binary.id));
    }
    if env::var_os("NEXTEST_TEST_THREADS").is_none() {
        command.arg(format!("--test-threads={}", TESTS_PER_PROCESSOR * processors()));
    }
    let report = workspace.join(REPORT);
    // An earlier run's report must not count for this one.
    let _ = fs::remove_file(&report);
    let expected = binaries.iter().map(|binary| binary.tests.len()).sum();
    let status = show_progress(&mut command, expected).map_err(|source| Failure::Start {
        command: COMMAND.to_owned(),
        source,
    })?;
    let incomplete = |why: String| Failure::check(format!("`{COMMAND}` ended with {status}"), why);
    let results = read(&report).map_err(|error| incomplete(format!("cannot read {REPORT}: {error}")))?;
    if results.len() != expected {
        return Err(incomplete(format!(
            "it ran {} of {expected} tests",
            results.len()
        )));
    }
    if !status.success() && results.iter().all(|result| result.outcome != Outcome::Failed) {
        return Err(incomplete("its report names no failed test".to_owned()));
    }
    Ok(results)
}

fn show_progress(command: &mut Command, expected: usize) -> io::Result<ExitStatus> {
    let mut child = command.stderr(Stdio::piped()).spawn()?;
    let output = child.stderr.take().expect("its standard error is a pipe");
    let mut finished = 0_usize;
    for line in BufReader::new(output).split(b'\n') {
        let line = line?;
        let mut line = String::from_utf8_lossy(&line);
        match line.trim_start().split_once(" [") {
            Some(("Summary", _)) => continue,
            Some(("PASS" | "LEAK", _)) => {
                finished += 1;
                if !finished.is_multiple_of(expected.div_ceil(PROGRESS_LINES)) {
                    continue;
                }
                line = format!("{:>12} {finished} of {expected} tests", "Finished").into();
            }
            _ => {}
        }
        // Ignore a closed terminal: the tests must still be counted.
        let _ = writeln!(io::stdout(), "{line}");
    }
    child.wait()
}

#[derive(Deserialize)]
struct Report {
    #[serde(default, rename = "testsuite")]
    suites: Vec<Suite>,
}

#[derive(Deserialize)]
struct Suite {
    #[serde(default, rename = "testcase")]
    cases: Vec<Case>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Case {
    #[serde(rename = "@classname")]
    binary: String,
    #[serde(rename = "@name")]
    name: String,
    #[serde(rename = "@time")]
    seconds: f64,
    failure: Option<IgnoredAny>,
    error: Option<IgnoredAny>,
    #[serde(default)]
    system_out: String,
    #[serde(default)]
    system_err: String,
}

fn read(report: &Path) -> io::Result<Vec<TestResult>> {
    let report: Report = quick_xml::de::from_str(&fs::read_to_string(report)?).map_err(io::Error::other)?;
    let cases = report.suites.into_iter().flat_map(|suite| suite.cases);
    let results = cases.map(|case| TestResult {
        name: format!("{} {}", case.binary, case.name),
        seconds: case.seconds,
        outcome: Outcome::of(
            case.failure.is_none() && case.error.is_none(),
            &format!("{}\n{}", case.system_out, case.system_err),
        ),
    });
    Ok(results.collect())
}
