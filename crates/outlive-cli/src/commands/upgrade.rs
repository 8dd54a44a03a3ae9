//! `outlive upgrade`: lets an upgraded site use the formats of its new release.

use clap::{Args, Subcommand};
use outlive::Error;
use outlive_proto::formats;
use serde_json::json;

use crate::confirm;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;

/// Finish an upgrade, after which hosts cannot go back
///
/// Restart hosts and members with the new release, one at a time. `outlive status` shows the build
/// of each. Until the upgrade is finished, the site writes only formats that the previous release
/// reads, so every host can go back to it.
#[derive(Debug, Args)]
pub(crate) struct Upgrade {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Let the site use the newest formats; ends with code 13 while a build is older or unknown
    Finish(Finish),
}

#[derive(Debug, Args)]
struct Finish {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

impl Upgrade {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let Action::Finish(Finish { yes }) = self.action;
        let session = invocation.session()?;
        let status = session.status()?;
        // The manager may be newer than this command.
        let (before, manager) = (status.format_level, status.build);
        let newest = manager.as_ref().map_or(formats::NEWEST, |it| it.format_level);
        // An older manager knows of nothing to finish, although the site lacks this build's level.
        if let Some(older) = manager.filter(|_| before == newest && newest < formats::NEWEST) {
            let reason = format!(
                "the upgrade cannot be finished yet: the active manager runs {}",
                older.version
            );
            return Err(Failure::new(Exit::Found, reason).and("start all hosts with the new release"));
        }
        if before < newest {
            confirm::destroying("giving up the way back to the previous release", yes)?;
        }
        let level = session.finish_upgrade().map_err(|error| match error {
            Error::Invalid { reason } => {
                Failure::new(Exit::Found, reason).and("start them with the new release, or remove them")
            }
            error => error.into(),
        })?;
        let shown = json!({"format_level": level, "previous_format_level": before});
        invocation.output.result(&shown, || match level == before {
            true => format!("nothing to finish: the site is at format level {level}"),
            false => format!("finished the upgrade: the site is at format level {level}"),
        })
    }
}
