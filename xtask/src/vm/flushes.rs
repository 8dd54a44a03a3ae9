//! Proves that each write-back and each fence in the unit's media is necessary: a build without one
//! of them loses bytes at a power cut.

use std::path::{Path, PathBuf};

use super::Trouble;
use super::bed::Bed;
use super::machine::{Dax, Machine};
use super::persistent::Persistent;
use super::running::End;
use crate::step::{Failure, captured, cargo, root};

const UNIT: &str = "what_the_unit_stores";
const ADAPTER: &str = "what_an_adapter_places";

/// The test of `outlive-media` that writes the bytes, and the operation that is left out.
const CASES: [(&str, Option<&str>); 6] = [
    (UNIT, None),
    (UNIT, Some("dax-store-not-written-back")),
    (UNIT, Some("dax-store-not-fenced")),
    (ADAPTER, None),
    (ADAPTER, Some("dax-persist-not-written-back")),
    (ADAPTER, Some("dax-persist-not-fenced")),
];

/// For each case: writes bytes, cuts the power, and looks for the bytes in another machine.
pub(super) fn check() -> Result<(), Trouble> {
    let bed = Bed::ready(Machine::default().kernel)?;
    let tests = build()?;
    let mut wrong = 0;
    for (placing, left_out) in CASES {
        let run = bed.run_folder();
        let run = run.map_err(|error| Failure::check("cannot use the cache", error))?;
        let image = run.path().join("image");
        let bug = left_out.map(|step| format!("OUTLIVE_DAX_BUG={step}"));
        let placed = test(&tests, &image, true, placing, bug.as_deref())?;
        if placed != End::Status(0) {
            return Err(Failure::check(placing, placed).into());
        }
        let found = match test(&tests, &image, false, "is_there", None)? {
            End::Status(0) => true,
            End::Status(_) => false,
            broken => return Err(Failure::check("is_there", broken).into()),
        };
        let (step, outcome) = (left_out.unwrap_or("nothing"), if found { "kept" } else { "lost" });
        println!("{placing}, {step} left out: {outcome}");
        wrong += usize::from(found != left_out.is_none());
    }
    Ok(Failure::if_findings("flushes", wrong)?)
}

/// Runs one test on the device with this image. Its output is discarded, because some tests must
/// fail.
fn test(tests: &Path, image: &Path, lossy: bool, name: &str, bug: Option<&str>) -> Result<End, Trouble> {
    let machine = Machine {
        dax: Dax::Device,
        persistent: Persistent {
            size: 64,
            image: Some(image.to_owned()),
            lossy,
            cuts: None,
        },
        shared: tests.parent().map(Path::to_owned).into_iter().collect(),
        ..Machine::default()
    };
    let program = tests.to_string_lossy();
    let mut words = vec!["env", "OUTLIVE_DAX_DEVICE=/dev/dax0.0"];
    words.extend(bug);
    words.extend([&*program, "--ignored", name]);
    machine.run(Path::new("/"), &words, &mut |_, _| Ok(()))
}

/// Builds the unit tests of `outlive-media` with the deliberate bugs, which leave operations out.
fn build() -> Result<PathBuf, Failure> {
    let mut command = cargo(&[
        "test",
        "--locked",
        "--package",
        "outlive-media",
        "--lib",
        "--no-run",
    ]);
    command.args([
        "--features",
        "deliberate-bugs",
        "--message-format=json-render-diagnostics",
    ]);
    let messages = String::from_utf8_lossy(&captured(&mut command)?).into_owned();
    let mut messages = messages
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok());
    let found =
        messages.find_map(|message: serde_json::Value| Some(root().join(message["executable"].as_str()?)));
    found.ok_or_else(|| {
        Failure::check(
            "cargo did not build outlive-media's tests",
            "it told of no executable",
        )
    })
}
