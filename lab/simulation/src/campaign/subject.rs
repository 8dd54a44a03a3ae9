//! What a campaign runs, and what each run reports.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::machine::{Failure, Outcome};

/// A simulated world that runs with a seed and a plan. Parts of the plan can be left out.
pub trait Subject: Sync {
    /// The faults of a run, and its amount of work. A part of a plan is a valid plan.
    type Plan: Clone + Serialize + DeserializeOwned;

    /// The command line that runs it, for reports.
    fn command(&self) -> &'static str {
        "cargo xtask simulate"
    }

    /// The plan that a seed draws.
    fn draw(&self, seed: u64) -> Self::Plan;

    /// How many events a plan has.
    fn events(&self, plan: &Self::Plan) -> usize;

    /// The plan with only these of its events.
    fn keep(&self, plan: &Self::Plan, kept: &[bool]) -> Self::Plan;

    /// The plan with less work, if possible.
    fn shorter(&self, _plan: &Self::Plan) -> Option<Self::Plan> {
        None
    }

    /// Deliberate bugs that can be switched on. Only special builds have them.
    fn bugs(&self) -> &'static [Bug] {
        &[]
    }

    /// Runs it in this process, which does nothing else.
    fn run(&self, seed: u64, plan: &Self::Plan, bug: Option<&str>) -> Report;
}

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bug {
    /// Its name.
    pub name: &'static str,
    /// What the product does wrong.
    pub what: &'static str,
    /// Where the search for a seed that catches the bug begins.
    pub seed: u64,
}

/// The result of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The rule that the run broke, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broken: Option<Broken>,
    /// Digest of everything that happened; 0 if the run did not end by itself.
    pub digest: u64,
    /// Length of the run in virtual time.
    pub virtual_ms: u64,
    /// How often the turn passed to another thread.
    pub switches: u64,
    /// Counters of actions and findings, by name. A campaign adds them up.
    pub counters: BTreeMap<String, u64>,
}

/// A rule that a run broke.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Broken {
    /// The kind of failure, without details that differ between runs. Shrinking keeps the kind.
    pub kind: String,
    /// What happened in detail.
    pub text: String,
}

impl Broken {
    pub(super) fn new(kind: &str, text: impl Into<String>) -> Self {
        Self {
            kind: kind.to_owned(),
            text: text.into(),
        }
    }
}

impl From<&Failure> for Broken {
    fn from(failure: &Failure) -> Self {
        Self::new(failure.kind(), failure.to_string())
    }
}

impl Report {
    /// The report of a run whose main thread returns the counters.
    pub fn of(outcome: Outcome<BTreeMap<String, u64>>) -> Self {
        let (broken, counters) = match outcome.result {
            Ok(counters) => (None, counters),
            Err(failure) => (Some(Broken::from(&failure)), BTreeMap::new()),
        };
        Self {
            broken,
            digest: outcome.digest,
            virtual_ms: ms(outcome.elapsed),
            switches: outcome.switches,
            counters,
        }
    }

    pub(super) fn kind(&self) -> Option<&str> {
        self.broken.as_ref().map(|broken| broken.kind.as_str())
    }
}

pub(super) fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
