//! The open findings of a unit's scrub. Each stays until a complete pass no longer finds it.

use std::collections::BTreeMap;

use outlive_layout::RegionId;
use outlive_proto::v1::ScrubState;

use super::verifier::Outcome;

/// Most findings listed in the status; the log has all of them.
const MOST_FINDINGS: usize = 16;
/// Most damaged regions that are named to the manager. Others follow when those are repaired.
const MOST_REGIONS: usize = 1024;

/// The last outcome of the catalog and of each region, unless it was clean.
#[derive(Debug)]
pub(super) struct Ledger {
    catalog: RegionId,
    open: BTreeMap<RegionId, Outcome>,
}

impl Ledger {
    pub(super) fn new(catalog: RegionId) -> Self {
        let open = BTreeMap::new();
        Self { catalog, open }
    }

    pub(super) fn of(&self, id: RegionId) -> Option<&Outcome> {
        self.open.get(&id)
    }

    /// Replaces what is known of a region, and logs the difference. Returns whether either outcome
    /// has something to report.
    pub(super) fn record(&mut self, id: RegionId, mut outcome: Outcome) -> bool {
        let before = self.open.remove(&id).unwrap_or_default();
        if let Some(reason) = &outcome.unread {
            if before.unread.as_ref() != Some(reason) {
                tracing::error!(reason, "scrubbing did not read everything");
            }
            // An incomplete pass cannot show that anything is gone.
            outcome.is_mirrored |= before.is_mirrored;
            outcome
                .damage
                .extend(before.damage.clone().into_iter().take(MOST_FINDINGS));
        }
        // The text of the same finding changes with each commit, so only the number is compared.
        let counts = |outcome: &Outcome| (outcome.damage.len(), outcome.superseded.len());
        if counts(&outcome) != counts(&before) {
            log_difference(&before, &outcome);
        }
        if outcome.is_clean() {
            return !before.is_clean();
        }
        self.open.insert(id, outcome);
        true
    }

    pub(super) fn record_catalog(&mut self, outcome: Outcome) {
        self.record(self.catalog, outcome);
    }

    pub(super) fn forget_regions_unless(&mut self, exists: impl Fn(RegionId) -> bool) {
        self.open.retain(|id, _| *id == self.catalog || exists(*id));
    }

    /// The regions to verify again soon.
    pub(super) fn suspects(&self) -> Vec<RegionId> {
        let regions = self.regions().filter(|(_, outcome)| may_improve(outcome));
        regions.map(|(id, _)| *id).collect()
    }

    /// Whether the catalog or a region is to be verified again soon.
    pub(super) fn has_suspects(&self) -> bool {
        self.open.values().any(may_improve)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.open.values().all(|outcome| outcome.unread.is_none())
    }

    /// Adds the findings to the figures of the rounds.
    pub(super) fn report(&self, rounds: ScrubState) -> ScrubState {
        let damage = self.open.values().flat_map(|outcome| &outcome.damage);
        let listed = damage.clone().take(MOST_FINDINGS);
        let (findings, places) = listed.map(|(text, place)| (text.clone(), place.clone())).unzip();
        let mut unread = self.open.values().filter_map(|outcome| outcome.unread.as_ref());
        let named = |is_one: fn(&Outcome) -> bool| {
            let regions = self.regions().filter(|(_, outcome)| is_one(outcome));
            regions.take(MOST_REGIONS).map(|(id, _)| id.0.to_vec()).collect()
        };
        ScrubState {
            found: damage.count() as u64,
            findings,
            places,
            superseded: self
                .open
                .values()
                .map(|outcome| outcome.superseded.len() as u64)
                .sum(),
            incomplete: match (unread.next(), unread.count()) {
                (None, _) => String::new(),
                (Some(reason), 0) => reason.clone(),
                (Some(reason), more) => format!("{reason}; and {more} more, which the log has"),
            },
            damaged_mirrors: named(|outcome| outcome.is_mirrored && outcome.has_damage()),
            damaged_regions: named(|outcome| !outcome.is_mirrored && !outcome.damage.is_empty()),
            is_catalog_damaged: self.of(self.catalog).is_some_and(Outcome::has_damage),
            ..rounds
        }
    }

    fn regions(&self) -> impl Iterator<Item = (&RegionId, &Outcome)> {
        self.open.iter().filter(|(id, _)| **id != self.catalog)
    }
}

/// Nothing repairs an earlier state that has no mirror, so the next round is soon enough for it.
fn may_improve(outcome: &Outcome) -> bool {
    outcome.is_mirrored || !outcome.damage.is_empty() || outcome.unread.is_some()
}

fn log_difference(before: &Outcome, outcome: &Outcome) {
    for finding in outcome
        .damage
        .keys()
        .filter(|it| !before.damage.contains_key(*it))
    {
        tracing::error!(finding, "scrubbing found damage");
    }
    for finding in outcome.superseded.difference(&before.superseded) {
        tracing::warn!(finding, "scrubbing found damage in an earlier state");
    }
    for finding in before
        .damage
        .keys()
        .filter(|it| !outcome.damage.contains_key(*it))
    {
        tracing::info!(finding, "scrubbing found damage before, and not any more");
    }
}
