//! Tests of the command lines that need no running system.

use std::process::Command;

#[test]
fn an_unknown_fault_is_wrong_usage_and_the_known_ones_are_named() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_outlive-chaos"));
    // Any program works here, since none is started.
    command.args(["--faults", "nonsense", "--program", "/proc/self/exe"]);
    let output = command.output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{said}");
    for known in ["slow-disk", "lost-medium", "older-medium"] {
        assert!(said.contains(known), "{known} in {said}");
    }
}

#[test]
fn an_option_of_hosts_that_would_have_no_effect_is_wrong_usage() {
    for options in [
        "--disk-iops 100",
        "--hosts 5",
        "--zones --media memory:",
        "--zones --rate 10",
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_outlive-hosts"));
        let output = command
            .args(options.split(' '))
            .arg("true")
            .output()
            .expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{options}: {said}");
        assert!(said.contains("--zones"), "{said}");
    }
}
