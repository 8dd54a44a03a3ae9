//! `outlive region mirror`: changes the mirrors of one region, or of all.

use clap::Args;
use outlive::Session;
use outlive::status::RegionView;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::{mirrors, views};

#[derive(Debug, Args)]
pub(super) struct Mirror {
    #[arg(required_unless_present = "all")]
    name: Option<String>,
    /// Change each region that is mirrored or lacks its mirrors, as far as there is room
    #[arg(long, conflicts_with = "name")]
    all: bool,
    /// Number of mirrors. For a region that is not mirrored, 1 tells `outlive status` that this is
    /// intended
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=3))]
    copies: Option<u32>,
    /// Let commits wait while fewer mirrors than this are in sync; default: unchanged. If the
    /// number of mirrors changes, the default is 2 for three mirrors, and 1 for fewer
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=3))]
    min_copies: Option<u32>,
}

impl Mirror {
    pub(super) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let (session, output) = (invocation.session()?, invocation.output);
        let show = |region: RegionView| output.result(&views::region(&region), || text(&region));
        if let Some(name) = &self.name {
            return show(self.change(&session, name)?);
        }
        let (mut regions, mut left) = (session.status()?.regions, Vec::new());
        regions
            .retain(|it| !it.members.is_empty() || it.single_copy.as_ref().is_some_and(|it| !it.is_intended));
        if regions.is_empty() {
            output.warn("no region is mirrored, or lacks its mirrors");
        }
        for RegionView { name, .. } in regions {
            match self.change(&session, &name) {
                Ok(region) => show(region)?,
                Err(error) => {
                    output.warn(&format!("region {name} stays as it is: {error}"));
                    left.push(name);
                }
            }
        }
        match left.is_empty() {
            true => Ok(()),
            false => Err(Failure::new(
                Exit::Failure,
                format!("not changed: {}", left.join(", ")),
            )),
        }
    }

    fn change(&self, session: &Session, name: &str) -> outlive::Result<RegionView> {
        session.mirror_with(name, self.copies.unwrap_or(0), self.min_copies.unwrap_or(0))
    }
}

fn text(region: &RegionView) -> String {
    let mirrors = region.members.iter().filter(|member| !member.witness).count();
    let (name, has) = (&region.name, mirrors::text(region));
    match region.copies {
        1 => format!("region {name} has one copy"),
        copies if copies as usize == mirrors => format!("region {name} has {has}"),
        copies => format!("region {name} is getting {copies} copies; now it has {has}"),
    }
}
