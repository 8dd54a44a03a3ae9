//! Counts tests as passed, failed or skipped.
//!
//! Rust's test harness cannot skip a test once it has started. A test that lacks root or a program
//! therefore prints a line `SKIPPED: reason` and returns, and is counted as skipped here.

use std::fmt;
use std::time::Duration;

use crate::step::Failure;

const SKIP_MARKER: &str = "SKIPPED";
/// How many of the slowest tests a summary names.
const SLOWEST: usize = 10;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    Failed,
    /// All or a part of the test could not run, for this reason.
    Skipped(String),
}

impl Outcome {
    pub(super) fn of(has_succeeded: bool, output: &str) -> Self {
        match output.lines().find_map(skip_reason) {
            _ if !has_succeeded => Self::Failed,
            Some(reason) => Self::Skipped(reason.to_owned()),
            None => Self::Passed,
        }
    }
}

fn skip_reason(line: &str) -> Option<&str> {
    // On one processor, the harness prints `test NAME ... ` before the test's first line.
    let after_name = line
        .strip_prefix("test ")
        .and_then(|rest| rest.split_once(" ... "));
    let line = after_name.map_or(line, |(_, rest)| rest);
    let (word, reason) = line.split_once([':', ' '])?;
    (word == SKIP_MARKER).then(|| reason.trim())
}

#[derive(Debug)]
pub(super) struct TestResult {
    pub(super) name: String,
    pub(super) seconds: f64,
    pub(super) outcome: Outcome,
}

/// The results of the Rust tests that have run so far. Without any, it displays nothing.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    /// The slowest test comes first.
    results: Vec<TestResult>,
    took: Duration,
}

impl Summary {
    /// Adds the results of a run, and fails if one of its tests has failed.
    pub(super) fn add(&mut self, results: Vec<TestResult>, took: Duration) -> Result<(), Failure> {
        let failed = count(&results, &Outcome::Failed);
        self.results.extend(results);
        self.results
            .sort_by(|one, other| other.seconds.total_cmp(&one.seconds));
        self.took += took;
        match failed {
            0 => Ok(()),
            count => Err(Failure::Tests { count }),
        }
    }
}

fn count(results: &[TestResult], outcome: &Outcome) -> usize {
    results.iter().filter(|result| result.outcome == *outcome).count()
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.results.is_empty() {
            return Ok(());
        }
        let mut line =
            |label: &str, seconds: f64, text: &str| writeln!(f, "{label:>12} [{seconds:>8.3}s] {text}");
        for result in self.results.iter().take(SLOWEST) {
            line("Slowest", result.seconds, &result.name)?;
        }
        for result in &self.results {
            if let Outcome::Skipped(why) = &result.outcome {
                line("SKIP", result.seconds, &format!("{}: {why}", result.name))?;
            }
        }
        for result in &self.results {
            if result.outcome == Outcome::Failed {
                line("FAIL", result.seconds, &result.name)?;
            }
        }
        let [passed, failed] =
            [Outcome::Passed, Outcome::Failed].map(|outcome| count(&self.results, &outcome));
        let run = passed + failed;
        let skipped = self.results.len() - run;
        let counts = format!("{run} tests run: {passed} passed, {failed} failed, {skipped} skipped");
        line("Summary", self.took.as_secs_f64(), &counts)
    }
}
