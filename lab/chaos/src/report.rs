//! The report of a run.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::path::PathBuf;

use serde::Serialize;

use crate::clients::Outcomes;

/// The result of one check.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    /// What must hold.
    pub what: &'static str,
    /// Whether it holds. An undecided check counts as failed.
    pub holds: bool,
    /// What was checked, or what is wrong.
    pub details: String,
}

/// What a run did and found.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The seed of the plan of faults. The processes' timing does not depend on it.
    pub seed: u64,
    /// How long faults were made, in seconds.
    pub seconds: f64,
    /// Number of faults of each kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Requests to the pair.
    pub requests: Outcomes,
    /// Commands of the checkpoint workload.
    pub checkpoints: Outcomes,
    /// Takeovers that the members reported.
    pub takeovers: u64,
    /// The longest time in which no client got any reply.
    pub longest_silence_ms: u64,
    /// How often each process ended by itself and was restarted.
    pub ended_by_themselves: BTreeMap<String, u64>,
    /// The results of all checks.
    pub verdicts: Vec<Verdict>,
    /// The folder with logs and histories, if they were kept.
    pub kept: Option<PathBuf>,
}

impl Report {
    /// Whether every check holds.
    pub fn holds(&self) -> bool {
        !self.verdicts.is_empty() && self.verdicts.iter().all(|verdict| verdict.holds)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: u64 = self.faults.values().sum();
        writeln!(f, "seed {}, {:.0} s, {faults} faults:", self.seed, self.seconds)?;
        let mut line = String::new();
        for (kind, count) in &self.faults {
            write!(
                line,
                "{}{kind} {count}",
                if line.is_empty() { "  " } else { ", " }
            )?;
            if line.len() > 100 {
                writeln!(f, "{line}")?;
                line.clear();
            }
        }
        if !line.is_empty() {
            writeln!(f, "{line}")?;
        }
        for (what, outcomes) in [("requests", self.requests), ("checkpoints", self.checkpoints)] {
            let Outcomes { ok, refused, unknown } = outcomes;
            writeln!(
                f,
                "{what}: {ok} acknowledged, {refused} refused, {unknown} unknown"
            )?;
        }
        writeln!(
            f,
            "{} takeovers, longest time without any reply {:.1} s",
            self.takeovers,
            f64::from(u32::try_from(self.longest_silence_ms).unwrap_or(u32::MAX)) / 1000.0
        )?;
        for (how, count) in &self.ended_by_themselves {
            writeln!(f, "started again {count} times after {how}")?;
        }
        for verdict in &self.verdicts {
            let holds = if verdict.holds { "ok    " } else { "FAILED" };
            writeln!(f, "{holds} {}: {}", verdict.what, verdict.details)?;
        }
        if let Some(kept) = &self.kept {
            writeln!(f, "logs and histories are in {}", kept.display())?;
        }
        Ok(())
    }
}
