//! Runs the list of tests: builds the programs, groups tests that need the same machine, and
//! reports each result.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use super::Trouble;
use super::list::{Kind, Program, Steps, TESTS, Test};
use super::machine::{self, Machine, quoted};
use super::running::End;
use crate::step::{self, Failure, Verdict, captured, root, shared_build};

/// Time limit of one test in the guest, in seconds.
const LIMIT: u64 = 600;

/// Runs these tests. If a machine is not available, its tests are skipped with the reason.
pub(super) fn run(tests: &[&Test]) -> Result<(), Failure> {
    let wanted: Vec<Program> = tests.iter().flat_map(|test| test.programs).copied().collect();
    let programs = build(&wanted)?;
    let alike = |one: &&Test, other: &&Test| {
        let host = |test: &Test| matches!(test.steps, Steps::Host(_));
        !host(one) && !host(other) && (one.net, one.dax) == (other.net, other.dax)
    };
    for group in tests.chunk_by(alike) {
        let names: Vec<&str> = group.iter().map(|test| test.name).collect();
        for test in group {
            println!("{}: {}", test.name, test.proves);
        }
        shown(&names.join(", "), || match group[0].steps {
            Steps::Host(check) => check(),
            Steps::Guest(_) => in_guest(group, &programs),
        })?;
    }
    Ok(())
}

/// Runs a test as a step. If no machine is available, it is skipped with the reason.
pub(super) fn shown(name: &str, test: impl FnOnce() -> Result<(), Trouble>) -> Result<(), Failure> {
    step::run_if_possible(&format!("virtual machine: {name}"), || match test() {
        Ok(()) => Ok(Verdict::Holds),
        Err(Trouble::Unavailable(why)) => Ok(Verdict::Skipped(why)),
        Err(Trouble::Failed(failure)) => Err(failure),
    })
}

/// The tests that `cargo verify --all` runs.
pub(super) fn short() -> Vec<&'static Test> {
    TESTS.iter().filter(|test| test.short).collect()
}

/// The test with this name.
pub(super) fn named(name: &str) -> Result<&'static Test, &'static str> {
    let found = TESTS.iter().find(|test| test.name == name);
    found.ok_or("there is no such test: see `cargo xtask vm --list`")
}

fn in_guest(tests: &[&Test], programs: &HashMap<Program, PathBuf>) -> Result<(), Trouble> {
    let machine = Machine {
        net: tests[0].net,
        dax: tests[0].dax,
        limit: Duration::from_secs(60 + LIMIT * tests.len() as u64),
        shared: vec![root().to_owned()],
        ..Machine::default()
    };
    let script = script(tests, programs);
    match machine.run(root(), &["bash", "-c", &script], &mut machine::show)? {
        End::Status(0) => Ok(()),
        End::Status(failed) => {
            Err(Failure::check("virtual machine", format!("{failed} test(s) failed")).into())
        }
        other => Err(Failure::check("virtual machine", other).into()),
    }
}

/// The guest's script. It runs the tests one after the other and prints the output of those that
/// fail. Its exit code is their number.
fn script(tests: &[&Test], programs: &HashMap<Program, PathBuf>) -> String {
    let mut script = "failed=0\n".to_owned();
    for test in tests {
        let Steps::Guest(steps) = test.steps else { continue };
        let paths: String = (test.programs.iter())
            .map(|program| {
                format!(
                    "{}={}; ",
                    program.name,
                    quoted(&programs[program].to_string_lossy())
                )
            })
            .collect();
        script += &format!(
            "start=$SECONDS\n\
             if timeout {LIMIT} bash -euc {steps} > /tmp/said 2>&1 < /dev/null\n\
             then echo \"ok      {name} ($((SECONDS - start)) s)\"\n\
             else echo \"FAILED  {name}, status $? after $((SECONDS - start)) s:\"; cat /tmp/said; failed=$((failed + 1)); fi\n",
            steps = quoted(&(paths + steps)),
            name = test.name,
        );
    }
    script + "exit $failed"
}

/// Builds the programs for the tests, in the same way as the rest of `cargo verify`. Returns their
/// paths.
pub(super) fn build(wanted: &[Program]) -> Result<HashMap<Program, PathBuf>, Failure> {
    if wanted.is_empty() {
        return Ok(HashMap::new());
    }
    let mut command = shared_build();
    command.arg("--message-format=json-render-diagnostics");
    for program in wanted {
        command.args([program.kind.option(), program.name]);
    }
    println!("$ {}", step::describe(&command));
    let messages = String::from_utf8_lossy(&captured(&mut command)?).into_owned();
    let mut built = HashMap::new();
    for message in messages
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok())
    {
        if let Some((program, path)) = executable(&message, wanted) {
            built.insert(program, path);
        }
    }
    match wanted.iter().find(|program| !built.contains_key(program)) {
        None => Ok(built),
        Some(missing) => Err(Failure::check(
            format!("cargo did not build {}", missing.name),
            "it told of no executable",
        )),
    }
}

/// The path of a wanted program, if this message of cargo contains one.
fn executable(message: &serde_json::Value, wanted: &[Program]) -> Option<(Program, PathBuf)> {
    let path = message["executable"].as_str()?;
    let target = &message["target"];
    let package = message["package_id"].as_str()?;
    let program = wanted.iter().find(|program| {
        target["name"] == program.name
            && target["kind"][0] == program.kind.name()
            && package.contains(&format!("/{}#", program.package))
    })?;
    Some((*program, path.into()))
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Bin => "bin",
            Self::Test => "test",
        }
    }

    fn option(self) -> &'static str {
        match self {
            Self::Bin => "--bin",
            Self::Test => "--test",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_have_names_of_their_own() {
        let names: Vec<&str> = TESTS.iter().map(|test| test.name).collect();
        for name in &names {
            assert_eq!(names.iter().filter(|other| *other == name).count(), 1, "{name}");
        }
        assert!(!short().is_empty());
    }

    #[test]
    fn a_program_is_found_by_package_name_and_kind() {
        let wanted = [Program {
            package: "outlive-fabric",
            name: "conformance",
            kind: Kind::Test,
        }];
        let message = |package: &str, kind: &str| {
            serde_json::json!({
                "package_id": format!("path+file:///x/crates/{package}#0.1.0"),
                "target": {"name": "conformance", "kind": [kind]},
                "executable": "/x/conformance-1",
            })
        };
        let found = executable(&message("outlive-fabric", "test"), &wanted);
        assert_eq!(found, Some((wanted[0], "/x/conformance-1".into())));
        assert_eq!(executable(&message("outlive-fabric", "bin"), &wanted), None);
        assert_eq!(executable(&message("outlive-unit", "test"), &wanted), None);
    }
}
