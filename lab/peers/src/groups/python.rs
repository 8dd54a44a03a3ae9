//! The Python package against torch, safetensors and numpy. `python/bench.py` has the cases.

use std::process::Command;

use outlive_harness::{Row, Samples, Target, Unit as Counts};
use serde::Deserialize;

use crate::error::{PeerError, Result};
use crate::stage::{Stage, in_workspace, output, summary};

/// What the figures of a line count.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Unit {
    BytesPerSecond,
    Microseconds,
    Percent,
}

/// A line of the script.
#[derive(Deserialize)]
struct Compared {
    case: String,
    peer: String,
    unit: Unit,
    target: Option<f64>,
    ours: Vec<f64>,
    theirs: Vec<f64>,
}

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let mut script = Command::new("python3");
    script
        .arg(in_workspace("python/bench.py"))
        .args(["--rounds", &stage.rounds().to_string()])
        .args(["--divide", if stage.quick { "10" } else { "1" }])
        .env("OUTLIVE_COMMAND", stage.outlive)
        .current_dir(stage.folder_of("python")?);
    output(&mut script)?.lines().map(row).collect()
}

fn row(line: &str) -> Result<Row> {
    let compared: Compared = serde_json::from_str(line).map_err(|_| PeerError::Answer {
        peer: "bench.py",
        answer: line.to_owned(),
    })?;
    let unit = match compared.unit {
        Unit::BytesPerSecond => Counts::BytesPerSecond,
        Unit::Microseconds => Counts::Microseconds,
        Unit::Percent => Counts::Percent,
    };
    let [ours, theirs] = [compared.ours, compared.theirs].map(|figures| {
        let mut samples = Samples::default();
        figures.into_iter().for_each(|figure| samples.push(figure));
        summary(samples, unit)
    });
    Ok(Row {
        group: "python",
        case: compared.case,
        unit,
        ours,
        baseline: Some((compared.peer.leak(), theirs)),
        target: compared.target.map(Target::times),
    })
}
