//! `outlive region rm`: deletes a region, or all regions of a group.

use clap::Args;
use outlive::group::Group;
use outlive::{Error, Session};
use serde_json::json;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::{count, size};
use crate::{confirm, contents};

#[derive(Debug, Args)]
pub(super) struct Remove {
    name: String,
    /// For a group, such as an MPI job: also delete the regions of its ranks, NAME.0 and so on
    #[arg(long)]
    group: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

impl Remove {
    pub(super) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let (session, name) = (invocation.session()?, &self.name);
        let ranks = match self.group {
            true => Group::new(&session, name).member_regions()?,
            false => Vec::new(),
        };
        let named = match session.describe(name) {
            Err(Error::NoSuchRegion { .. }) if !ranks.is_empty() => None,
            found => Some(found?),
        };
        // The manifest goes first, so that an interruption leaves no group that lacks a shard.
        let regions: Vec<_> = named.iter().chain(&ranks).collect();
        let (what, value) = match ranks.is_empty() {
            true => (format!("region {name}"), json!({"deleted": name})),
            false => (
                format!("group {name} with {}", count(regions.len() as u64, "region")),
                json!({"deleted": name, "ranks": ranks.iter().map(|it| &it.name).collect::<Vec<_>>()}),
            ),
        };
        let bytes = size(regions.iter().map(|region| region.size).sum());
        confirm::destroying(
            &format!("deleting {what} ({bytes}) and every checkpoint in it"),
            self.yes,
        )?;
        regions
            .iter()
            .try_for_each(|region| delete(&session, &region.name))?;
        if !self.group && leaves_ranks(&session, name) {
            invocation.output.warn(&format!(
                "the regions of its ranks stay: `outlive region rm {name} --group` deletes them"
            ));
        }
        invocation.output.result(&value, || format!("deleted {what}"))
    }
}

fn delete(session: &Session, name: &str) -> Result<(), Failure> {
    session.delete(name).map_err(|error| match error {
        Error::Owned { .. } if contents::has_members(session, name).unwrap_or(false) => {
            Failure::from(error).and(&format!("stop its members first with `outlive stop {name}`"))
        }
        error => error.into(),
    })
}

/// Whether regions of a group's ranks are known to stay behind under this name.
pub(super) fn leaves_ranks(session: &Session, name: &str) -> bool {
    let regions = Group::new(session, name).member_regions();
    regions.is_ok_and(|regions| !regions.is_empty())
}
