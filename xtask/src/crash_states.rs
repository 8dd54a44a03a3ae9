//! The long campaign of simulated power cuts. See `docs/internals/testing.md`.

use crate::step::{self, Failure, cargo, shown};

/// Cut the power of simulated media at every event of seeded scenarios
#[derive(clap::Args)]
pub(crate) struct CrashStates {
    /// The first seed; with `--states 1`, it replays a seed that has failed
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Stop after this many distinct crash states; default: 1,000,000
    #[arg(long, value_name = "N")]
    states: Option<u64>,
}

impl CrashStates {
    /// Runs the campaign in a release build.
    pub(crate) fn run(&self) -> Result<(), Failure> {
        step::run("crash states", || {
            let mut command = cargo(&[
                "test",
                "--release",
                "--locked",
                "--package",
                "outlive-media",
                "--test",
                "power",
                "--",
                "--ignored",
                "--exact",
                "--nocapture",
                "long::long_campaign",
            ]);
            let variables = [
                ("OUTLIVE_CRASH_SEED", self.seed),
                ("OUTLIVE_CRASH_STATES", self.states),
            ];
            for (name, value) in variables {
                if let Some(value) = value {
                    command.env(name, value.to_string());
                }
            }
            shown(&mut command)
        })
    }
}
