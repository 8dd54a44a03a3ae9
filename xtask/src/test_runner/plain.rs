//! Runs tests without cargo-nextest. Like `cargo test`, it takes one binary after the other, runs
//! one test on each processor, and has no time limit.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Instant;
use std::{fs, io, thread};

use super::binaries::Binary;
use super::processors;
use super::summary::{Outcome, TestResult};
use crate::step::Failure;

pub(super) fn run(binaries: &[Binary]) -> Result<Vec<TestResult>, Failure> {
    let (finished, results) = mpsc::channel();
    for binary in binaries {
        println!("{}: {} tests", binary.id, binary.tests.len());
        let next = AtomicUsize::new(0);
        thread::scope(|scope| {
            for _ in 0..processors() {
                scope.spawn(|| {
                    while let Some(test) = binary.tests.get(next.fetch_add(1, Ordering::Relaxed)) {
                        finished
                            .send(run_one(binary, test))
                            .expect("the receiver outlives the scope");
                    }
                });
            }
        });
    }
    let results: io::Result<_> = results.try_iter().collect();
    results.map_err(|error| Failure::check("cannot run a test", error))
}

fn run_one(binary: &Binary, test: &str) -> io::Result<TestResult> {
    // A pipe would stay open for as long as any process that the test has left behind.
    let log = tempfile::NamedTempFile::new()?;
    let mut command = binary.command();
    command.args(["--exact", test, "--include-ignored", "--nocapture"]);
    command.stdout(log.as_file().try_clone()?);
    command.stderr(log.as_file().try_clone()?);
    let started = Instant::now();
    let status = command.status()?;
    let output = fs::read(&log)?;
    let output = String::from_utf8_lossy(&output);
    let name = format!("{} {test}", binary.id);
    if !status.success() {
        println!(
            "{name} ended with {status}:\n    {}",
            output.replace('\n', "\n    ")
        );
    }
    Ok(TestResult {
        name,
        seconds: started.elapsed().as_secs_f64(),
        outcome: Outcome::of(status.success(), &output),
    })
}
