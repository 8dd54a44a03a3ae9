//! Work on files in the mount of `outlive run`, at level *persistent* and with a standby. The same
//! work in a file system that only passes through shows how much of the cost is FUSE's.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use outlive_harness::{Row, Samples, Summary, Target, Unit as Counts};

use crate::error::Result;
use crate::server::Server;
use crate::stage::{Stage, summary};
use crate::unit::Unit;
use crate::{file_work, pass_through};

/// In the order of [`round`], each with its target.
const CASES: [(&str, Counts, f64); 7] = [
    ("8 threads append 100 B and sync", Counts::PerSecond, 0.9),
    ("writes of 100 B without sync", Counts::PerSecond, 0.5),
    ("untar of small files", Counts::PerSecond, 0.4),
    ("rm -rf of them", Counts::PerSecond, 0.4),
    ("500 MB written and synced", Counts::BytesPerSecond, 0.8),
    ("500 MB read", Counts::BytesPerSecond, 0.9),
    ("500 MB read again", Counts::BytesPerSecond, 0.9),
];

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let [kept, passed, plain] = ["kept", "passed", "plain"].map(|name| stage.folder_of(name));
    let folders = [kept?, passed?, plain?];
    // This needs root, and so does a mount of `outlive run` that this process can see.
    let _mounted = pass_through::mount(&folders[1])?;
    let unit = Unit::start(stage, "files", "4GiB")?;
    let mut idle = Command::new("sleep");
    let command = unit.keep("files", "persistent", &folders[0], idle.arg("infinity"));
    let _owner = Server::start("files", stage.folder, &command, "runs the program")?;
    let _standby = unit.stand_by(stage, "files", &idle)?;
    let sizes = if stage.quick { (500, 50) } else { (5000, 477) };
    file_work::pack(stage.folder, sizes.0)?;
    let mut found = CASES.map(|_| <[Samples; 3]>::default());
    for _ in 0..stage.rounds() {
        for (side, folder) in folders.iter().enumerate() {
            for (samples, rate) in found.iter_mut().zip(round(stage, folder, sizes)?) {
                samples[side].push(rate);
            }
        }
    }
    let cases = CASES.into_iter().zip(found);
    let rows = cases.flat_map(|((case, unit, target), sides)| {
        rows(
            "files",
            case,
            unit,
            sides.map(|samples| summary(samples, unit)),
            target,
        )
    });
    Ok(rows.collect())
}

/// Compares `outlive run` and plain FUSE with the plain directory.
pub(super) fn rows(
    group: &'static str,
    case: &str,
    unit: Counts,
    [kept, passed, plain]: [Summary; 3],
    target: f64,
) -> [Row; 2] {
    let row = |case, ours, target| Row {
        group,
        case,
        unit,
        ours,
        baseline: Some(("the plain directory", plain)),
        target,
    };
    [
        row(case.to_owned(), kept, Some(Target::times(target))),
        row(format!("{case}: FUSE alone"), passed, None),
    ]
}

fn round(stage: &Stage<'_>, folder: &Path, (files, pieces): (u32, u32)) -> Result<[f64; CASES.len()]> {
    // No case pays for what the one before has left to write.
    let settled = |rate: Result<f64>| {
        File::create(folder.join("settled"))?.sync_all()?;
        rustix::fs::syncfs(File::open(stage.folder)?).map_err(std::io::Error::from)?;
        stage.check().and(rate)
    };
    let run = |program, arguments: [&str; 2]| {
        file_work::command(Command::new(program).args(arguments).current_dir(folder), files)
    };
    let large = folder.join("large");
    let rates = [
        settled(file_work::append(folder, 8, true, 2 * stage.round_time()))?,
        settled(file_work::append(folder, 1, false, stage.round_time()))?,
        settled(run("tar", ["xf", "../tree.tar"]))?,
        settled(run("rm", ["-rf", "tree"]))?,
        settled(file_work::write(&large, pieces))?,
        file_work::read(&large, pieces)?,
        file_work::read(&large, pieces)?,
    ];
    fs::remove_file(large)?;
    settled(Ok(0.0)).map(|_| rates)
}
