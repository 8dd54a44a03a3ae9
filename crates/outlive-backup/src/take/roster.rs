//! Which regions of a site are stored under their own names. Ranks and shards are stored with the
//! checkpoint that they belong to.

use std::collections::{BTreeMap, BTreeSet};

use outlive::layers::Content;
use outlive::status::RegionView;
use outlive::writing::RegionKind;

use super::Plan;
use crate::format::commit::Heads;
use crate::{Error, Result, family};

#[derive(Default)]
pub(super) struct Roster<'a> {
    /// Each name with the time at which its region was created.
    pub(super) names: BTreeMap<&'a str, u64>,
    /// Regions that may turn out to belong to a checkpoint which has not been read yet.
    pub(super) postponed: BTreeSet<&'a str>,
}

/// The site's regions, without the skipped ones and those that are being filled to replace another.
pub(super) fn regions(plan: &Plan<'_>) -> Result<Vec<RegionView>> {
    let is_skipped = |it: &RegionView| it.kind == RegionKind::Raw && plan.skipped_raw.contains(&it.name);
    let mut regions = plan.session.regions()?;
    regions.retain(|region| !family::is_temporary(&region.name) && !is_skipped(region));
    Ok(regions)
}

/// Fails if some of the regions are raw, so that the backup lacks their bytes.
pub(super) fn check_storable(regions: &[RegionView]) -> Result<()> {
    let raw = regions.iter().filter(|it| it.kind == RegionKind::Raw);
    Error::if_any_raw(raw.map(|it| it.name.clone()))
}

impl<'a> Roster<'a> {
    pub(super) fn new(regions: &'a [RegionView], heads: &Heads, was_read: impl Fn(&str) -> bool) -> Self {
        let checkpoints = regions.iter().filter(|it| it.kind == RegionKind::Checkpoint);
        let checkpoints: BTreeMap<_, _> = checkpoints.map(|it| (it.name.as_str(), it)).collect();
        let (mut roster, mut members) = (Self::default(), BTreeSet::new());
        // In the order of names, a checkpoint comes before its members.
        for (&name, region) in &checkpoints {
            let parent = family::possible_parent(name).filter(|parent| roster.names.contains_key(parent));
            let is_declared = parent.is_some_and(|parent| {
                let is_group = checkpoints[parent].purpose.content == Some(Content::Group);
                region.purpose.parent == parent
                    && (is_group || family::suffix_of(parent, name, None).is_some())
            });
            if is_declared || members.contains(name) {
                continue;
            }
            let may_belong = region.purpose.content.is_none() || !region.purpose.parent.is_empty();
            if may_belong && !heads.contains_key(name) && parent.is_some_and(|parent| !was_read(parent)) {
                roster.postponed.insert(name);
                continue;
            }
            roster.names.insert(name, region.created_unix_ms);
            let parts = heads
                .get(name)
                .and_then(|head| head.current.as_ref())
                .map_or(&[][..], |span| &span.parts);
            if parts
                .first()
                .is_some_and(|first| first.chain.region == region.id.0)
            {
                members.extend(parts.iter().map(|part| format!("{name}{}", part.suffix)));
            }
        }
        roster
    }
}
