//! `outlive serve --recover`: shows what a medium holds, asks, and makes a site of it.

use std::ops::ControlFlow;

use clap::Args;
use outlive_proto::Epoch;
use outlive_server::daemon::UnitConfig;
use outlive_server::daemon::host::HostConfig;
use outlive_server::daemon::host::recovery::{Condition, Due, Found, Plan};
use serde_json::{Value, json};

use crate::confirm;
use crate::failure::Failure;
use crate::output::{Output, table, time};

#[derive(Debug, Args)]
pub(super) struct Recover {
    /// Most hosts are lost for good: list what this medium holds, ask, and serve it as the first
    /// host of the recovered site, with or without its trust folder. Later starts ignore the
    /// option, and name the EPOCH with which to recover the site once more
    #[arg(long, value_name = "EPOCH", num_args = 0..=1, require_equals = true, default_missing_value = "0", conflicts_with = "join")]
    recover: Option<u32>,
    /// With --recover: do not ask
    #[arg(long, requires = "recover")]
    yes: bool,
    /// With --recover: only list what the medium holds, and end
    #[arg(long, requires = "recover", conflicts_with = "yes")]
    dry_run: bool,
}

impl Recover {
    pub(super) fn is_wanted(&self) -> bool {
        self.recover.is_some()
    }

    /// Returns whether the server is to start.
    pub(super) fn run(
        &self,
        config: &HostConfig,
        unit: &UnitConfig,
        output: Output,
    ) -> Result<ControlFlow<()>, Failure> {
        match Plan::make(config, unit, Epoch(self.recover.unwrap_or_default()))? {
            Due::Done(Epoch(epoch)) => output.warn(&format!(
                "--recover is ignored, because the site was recovered at {}: remove it, or if most hosts are lost again, say --recover={epoch}",
                time(u64::from(epoch) * 1000)
            )),
            Due::Now(plan) => {
                output.result(&value(&plan), || text(&plan))?;
                if !self.dry_run {
                    confirm::destroying("recovering the site from this medium alone", self.yes)?;
                    let Epoch(epoch) = plan.apply(config, unit)?;
                    output.result(&json!({"event": "recovered", "epoch": epoch}), || {
                        "recovered: each region has one copy until two more hosts have joined; commits that need more wait (see `outlive status`)".to_owned()
                    })?;
                }
            }
        }
        Ok(if self.dry_run {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    }
}

fn value(plan: &Plan) -> Value {
    let region = |found: &Found| {
        json!({
            "name": found.name,
            "condition": word(found.condition).replace(' ', "_"),
            "last_commit_unix_ms": found.last_commit_unix_ms,
            "reason": found.reason,
        })
    };
    json!({
        "event": "recovery_plan",
        "control": plan.host.manager,
        "regions": plan.regions.iter().map(region).collect::<Vec<_>>(),
        "given_up": plan.given_up,
        "new_authority": plan.has_new_authority,
    })
}

fn text(plan: &Plan) -> String {
    let row = |found: &Found| {
        let last_commit = found.last_commit_unix_ms.map_or_else(|| "-".to_owned(), time);
        [
            found.name.clone(),
            word(found.condition).to_owned(),
            last_commit,
            found.reason.clone(),
        ]
    };
    let has = |condition| plan.regions.iter().any(|found| found.condition == condition);
    let regions = table(
        ["region", "condition", "last commit", "why"],
        plan.regions.iter().map(row),
    );
    let first = format!("This host becomes the site's only one, at {}.", plan.host.manager);
    let given_up = format!(
        "The units at {} are given up, and can return only with new media.",
        plan.given_up.join(" and ")
    );
    let lines = [
        (
            true,
            if plan.regions.is_empty() {
                "This medium knows of no region."
            } else {
                &regions
            },
        ),
        (
            has(Condition::PossiblyBehind),
            "A copy that verifies is complete up to its last commit. One medium cannot show whether later commits exist.",
        ),
        (
            true,
            "Commits, regions and revocations from after this medium was last in the site are not on it.",
        ),
        (
            has(Condition::PossiblyBehind),
            "Leave running pairs running: a primary writes its newer state back.",
        ),
        (
            has(Condition::Absent),
            "An absent region's name becomes free: `outlive rehome` its running pair, start its program, or restore it.",
        ),
        (
            has(Condition::Absent),
            "If another medium turns up, recover it apart with a new --trust and --site, and `outlive copy` from it.",
        ),
        (
            has(Condition::Damaged),
            "A damaged region stays as it is: `outlive scrub` then says what is lost.",
        ),
        (true, &first),
        (!plan.given_up.is_empty(), &given_up),
        (
            plan.has_new_authority,
            "There is no trust folder, so the site gets a new authority, and every client must log in again.",
        ),
    ];
    let shown = lines
        .into_iter()
        .filter_map(|(is_shown, line)| is_shown.then_some(line));
    shown.collect::<Vec<_>>().join("\n")
}

fn word(condition: Condition) -> &'static str {
    match condition {
        Condition::Whole => "whole",
        Condition::PossiblyBehind => "possibly behind",
        Condition::Damaged => "damaged",
        Condition::Absent => "absent",
    }
}
