//! The Python package against torch, safetensors and numpy. `python/bench.py` has the cases.

use std::process::Command;

use outlive_harness::{Row, Samples, Target, Unit as Counts};
use serde::Deserialize;

use crate::error::{PeerError, Result};
use crate::stage::{Stage, in_workspace, output, summary};

/// A line of the script. Its figures are bytes a second.
#[derive(Deserialize)]
struct Compared {
    case: String,
    peer: String,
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
    let [ours, theirs] = [compared.ours, compared.theirs].map(|rates| {
        let mut samples = Samples::default();
        rates.into_iter().for_each(|rate| samples.push(rate));
        summary(samples, Counts::BytesPerSecond)
    });
    Ok(Row {
        group: "python",
        case: compared.case,
        unit: Counts::BytesPerSecond,
        ours,
        baseline: Some((compared.peer.leak(), theirs)),
        target: compared.target.map(Target::times),
    })
}
