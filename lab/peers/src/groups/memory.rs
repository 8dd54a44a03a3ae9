//! The resident memory of small values in `outlive kv` and in Redis. Each case has new servers.

#[path = "../../../../crates/outlive-kv/tests/memory/shapes.rs"]
mod shapes;

use std::net::SocketAddr;

use outlive_harness::{Row, Samples, Target, Unit as Counts};

use crate::error::{PeerError, Result};
use crate::redis_server::RedisServer;
use crate::stage::{Stage, summary};
use crate::unit::{Listens, Unit};

const PIPELINE: usize = 500;

pub(super) fn measure(stage: &Stage<'_>) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (number, (name, _, command)) in shapes::SHAPES.iter().enumerate() {
        let folder = format!("memory-{number}");
        let unit = Unit::start(stage, &folder, "600MiB")?;
        let member = unit.member("member", Listens::somewhere()?, "placed", "primary")?;
        let redis = RedisServer::start(stage, &format!("{folder}/redis"), "no", &["--appendonly", "no"])?;
        let [ours, reported] = growth(stage, member.listens.clients, *command)?;
        let [theirs, _] = growth(stage, redis.address, *command)?;
        rows.push(row((*name).to_owned(), [ours, theirs], "Redis", Some(1.5)));
        rows.push(row(
            format!("{name}: used_memory"),
            [reported, ours],
            "resident",
            None,
        ));
        drop((redis, member, unit));
        std::fs::remove_dir_all(stage.folder.join(folder))?;
    }
    Ok(rows)
}

/// What one command adds to the server's resident memory, and to its `used_memory`.
fn growth(stage: &Stage<'_>, address: SocketAddr, command: shapes::Command) -> Result<[f64; 2]> {
    let commands = if stage.quick { 20_000 } else { 300_000 };
    let mut connection = RedisServer::connect(address)?;
    let mut before = [0.0; 2];
    for first in (0..=commands).step_by(PIPELINE) {
        stage.check()?;
        let mut pipeline = redis::pipe();
        for line in (first..first + PIPELINE).map(command) {
            let words: Vec<&str> = line.split(' ').collect();
            pipeline.cmd(words[0]).arg(&words[1..]);
        }
        pipeline.exec(&mut connection)?;
        // The first pipeline also allocates the connection's buffers.
        if first == 0 {
            before = memory(&mut connection)?;
        }
    }
    let after = memory(&mut connection)?;
    Ok([0, 1].map(|at| (after[at] - before[at]) / commands as f64))
}

/// The kernel's count of the server's anonymous resident memory, and its `used_memory`.
fn memory(connection: &mut redis::Connection) -> Result<[f64; 2]> {
    let info: String = redis::cmd("INFO").query(connection)?;
    let status = std::fs::read_to_string(format!("/proc/{}/status", number(&info, "process_id:")?))?;
    Ok([
        number(&status, "RssAnon:")? * 1024.0,
        number(&info, "used_memory:")?,
    ])
}

fn number(text: &str, name: &str) -> Result<f64> {
    let found = text
        .split_once(name)
        .and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok());
    found.ok_or_else(|| PeerError::from(std::io::Error::other(format!("no number behind `{name}`"))))
}

fn row(case: String, figures: [f64; 2], baseline: &'static str, target: Option<f64>) -> Row {
    let [ours, theirs] = figures.map(|figure| {
        let mut samples = Samples::default();
        samples.push(figure);
        summary(samples, Counts::Bytes)
    });
    Row {
        group: "memory",
        case,
        unit: Counts::Bytes,
        ours,
        baseline: Some((baseline, theirs)),
        target: target.map(Target::times),
    }
}
