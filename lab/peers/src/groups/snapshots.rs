//! `outlive save` and `outlive load` against `dd` with `fsync`, and against `cat`.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use outlive_harness::{Row, Target, Unit as Counts};

use crate::error::Result;
use crate::stage::{Stage, output};
use crate::unit::Unit;

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let (sizes, medium) = match stage.quick {
        true => ([1, 50], "200MiB"),
        false => ([1, 500], "1200MiB"),
    };
    let (unit, folder) = (
        Unit::start(stage, "snapshots", medium)?,
        stage.folder_of("copies")?,
    );
    let mut rows = Vec::new();
    for megabytes in sizes {
        let (name, bytes) = (format!("{megabytes}MB"), megabytes * 1_000_000_u32);
        let mut input = File::create(folder.join("input"))?;
        io::copy(&mut File::open("/dev/urandom")?.take(bytes.into()), &mut input)?;
        input.sync_all()?;
        let size = format!("{}MB", 2 * megabytes + 1);
        let create = ["region", "create", &name, "--slots", "2", "--size", &size];
        output(unit.command().args(create).args(["--max-snapshot", &name]))?;
        unit.await_zeroed()?;
        let (mut save, mut dd) = (unit.command(), Command::new("dd"));
        save.args(["save", &name, "input"]);
        dd.args(["if=input", "of=copy", "bs=1M", "conv=fsync"]);
        let (mut load, mut cat) = (unit.command(), Command::new("cat"));
        load.args(["load", &name]);
        cat.arg("input");
        for (act, peer, commands) in [("save", "dd, fsync", [save, dd]), ("load", "cat", [load, cat])] {
            let rate = |command: &mut Command| Ok(f64::from(bytes) / seconds(command, &folder)?);
            let [ours, theirs] = stage.compare(commands, stage.rounds(), Counts::BytesPerSecond, rate)?;
            rows.push(Row {
                group: "snapshots",
                case: format!("{act} of {megabytes} MB"),
                unit: Counts::BytesPerSecond,
                ours,
                baseline: Some((peer, theirs)),
                target: (megabytes > 1).then_some(Target::times(0.9)),
            });
        }
    }
    Ok(rows)
}

/// Runs a command whose output goes to a new file.
fn seconds(command: &mut Command, folder: &Path) -> Result<f64> {
    let printed = folder.join("output");
    command.current_dir(folder).stdout(File::create(&printed)?);
    let began = Instant::now();
    output(command)?;
    let seconds = began.elapsed().as_secs_f64();
    fs::remove_file(printed)?;
    Ok(seconds)
}
