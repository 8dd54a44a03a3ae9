//! The README's first command counts no loss, and its count finds a deliberate bug.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::process::Command;

/// Whether the example has succeeded, and its last line.
fn run(options: &[&str]) -> (bool, String) {
    let example = outlive_harness::built::example("takeover");
    let output = Command::new(example).args(options).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let last = text.lines().last().unwrap_or_default();
    (output.status.success(), last.to_owned())
}

#[test]
fn no_write_is_lost_in_eight_kills() {
    let (has_succeeded, last) = run(&[]);
    assert!(
        has_succeeded && last.starts_with("8 kills") && last.ends_with(" 0 lost"),
        "{last}"
    );
}

#[test]
fn writes_that_were_not_committed_are_counted() {
    let (has_succeeded, last) = run(&["--with-bug"]);
    assert!(
        !has_succeeded && last.starts_with("8 kills") && !last.ends_with(" 0 lost"),
        "{last}"
    );
}
