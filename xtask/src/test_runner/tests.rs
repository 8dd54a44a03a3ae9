//! Runs a small workspace with both runners.

use std::fs;
use std::path::Path;
use std::time::Duration;

use super::binaries::{self, Binary};
use super::summary::{Outcome, Summary, TestResult};
use super::{nextest, plain};
use crate::packages::{Scope, package_name};
use crate::step::{Failure, captured, cargo};
use crate::tiers::{Tier, Tiers};

const MANIFEST: &str = "[workspace]\n[package]\nname = 'sample'\nedition = '2024'\n";
const LIBRARY: &str = r#"
#[test] fn passes() { println!("Skipped: a flush. Nothing is SKIPPED: <&> \x1b[1m \0"); }
#[test] #[ignore] fn passes_in_another_tier() {}
#[test] fn lacks_root() { eprintln!("SKIPPED: it needs root & <more>"); }
#[test] #[ignore] fn ignored() {}
"#;
const SUITE: &str = r#"
#[test] fn fails() { println!("SKIPPED in part: no disk"); panic!(); }
#[test] fn lacks_redis() { println!("SKIPPED: it needs Redis"); }
"#;
const PROGRAM: &str = "fn main() {} #[test] fn exits() { std::process::exit(3); }";

/// Each test has its own `version`, since `CARGO_TARGET_DIR` may give them one build folder.
fn assert_counts(version: &str, run: impl Fn(&Path, &[Binary]) -> Result<Vec<TestResult>, Failure>) {
    let folder = tempfile::tempdir().unwrap();
    let workspace = folder.path().canonicalize().unwrap();
    // The overrides name packages that the sample does not have.
    let (profiles, _) = include_str!("../../../.config/nextest.toml")
        .split_once("[[")
        .unwrap();
    for (name, text) in [
        ("Cargo.toml", format!("{MANIFEST}version = '{version}'").as_str()),
        (".config/nextest.toml", profiles),
        ("src/lib.rs", LIBRARY),
        ("src/main.rs", PROGRAM),
        ("tests/suite.rs", SUITE),
    ] {
        let path = workspace.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    captured(cargo(&["generate-lockfile", "--offline"]).current_dir(&workspace)).unwrap();
    let tiers = |test| Tiers::parse(&format!("[timing]\nsrc/lib.rs::{test}")).unwrap();
    let select = |test, tier| {
        let mut binaries = binaries::build(&workspace, &Scope::Workspace).unwrap();
        let selected = binaries
            .iter_mut()
            .try_for_each(|binary| binary.select(&tiers(test), tier));
        binaries.retain(|binary| !binary.tests.is_empty());
        selected.map(|()| binaries)
    };
    let refused = select("passes", Tier::Quick).unwrap_err().to_string();
    assert!(
        refused.contains("would run the long test sample passes"),
        "{refused}"
    );
    let long = run(
        &workspace,
        &select("passes_in_another_tier", Tier::Timing).unwrap(),
    )
    .unwrap();
    assert!(
        matches!(&long[..], [one] if one.outcome == Outcome::Passed),
        "{long:?}"
    );
    let binaries = select("passes_in_another_tier", Tier::Quick).unwrap();
    assert!(binaries.iter().any(|binary| binary.source == "tests/suite.rs"));

    let mut summary = Summary::default();
    let verdict = summary.add(run(&workspace, &binaries).unwrap(), Duration::ZERO);
    assert!(matches!(verdict, Err(Failure::Tests { count: 2 })), "{summary}");
    let text = summary.to_string();
    assert!(
        text.contains("sample lacks_root: it needs root & <more>\n"),
        "{text}"
    );
    assert!(
        text.contains("sample::suite lacks_redis: it needs Redis\n"),
        "{text}"
    );
    assert!(
        text.ends_with("3 tests run: 1 passed, 2 failed, 2 skipped\n"),
        "{text}"
    );
}

#[test]
fn a_test_that_cannot_run_is_skipped_with_nextest() {
    if !nextest::is_installed() {
        return eprintln!("SKIPPED: cargo-nextest is not installed");
    }
    assert_counts("1.0.0", |workspace, binaries| {
        nextest::run(workspace, &Scope::Workspace, binaries)
    });
}

#[test]
fn a_test_that_cannot_run_is_skipped_without_nextest() {
    assert_counts("2.0.0", |_, binaries| plain::run(binaries));
}

#[test]
fn a_skip_is_found_after_the_name_of_the_test() {
    let outcome = Outcome::of(true, "running 1 test\ntest a::b ... SKIPPED: no IPv6\nok\n");
    assert_eq!(outcome, Outcome::Skipped("no IPv6".to_owned()));
}

#[test]
fn both_forms_of_a_package_id_give_the_name() {
    for id in [
        "path+file:///a@b/outlive-kv#0.1.0",
        "path+file:///a/kv#outlive-kv@0.1.0",
    ] {
        assert_eq!(package_name(id), "outlive-kv");
    }
}
