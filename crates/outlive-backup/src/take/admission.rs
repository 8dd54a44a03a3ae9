//! Decides whether a process may write to a place. A backup belongs to one site, and holds either
//! one region or all of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use outlive::writing::RegionKind;

use super::{Plan, Scope, millis, report, retention, rewind, roster};
use crate::format::Head;
use crate::format::commit::{Format, Root, State};
use crate::store::folder;
use crate::{Error, Result, now_ms};

/// Units by which a commit names its site. The most recently seen ones stay.
const MOST_UNITS: usize = 32;

/// The ids by which a site is recognised. Keys and names cannot tell a site from one that was
/// restored from its backup, but units and regions get random ids when they are created.
pub(super) struct Origin {
    units: Vec<Vec<u8>>,
    regions: Vec<[u8; 16]>,
}

impl Origin {
    /// As much as the plan's identity may see.
    pub(super) fn of(plan: &Plan<'_>) -> Result<Self> {
        let mut units = match plan.scope {
            Scope::Region(name) => plan.session.units_of(name)?,
            Scope::Site(_) => Vec::new(),
        };
        units.extend(plan.session.status()?.units.into_iter().map(|unit| unit.id));
        // The manager may not know the id of a unit that it has never reached.
        units.retain(|id| id.iter().any(|byte| *byte != 0));
        let regions = plan.session.regions()?.iter().map(|region| region.id.0).collect();
        Ok(Self { units, regions })
    }

    /// One common id is enough, since a site replaces its units and regions one at a time.
    pub(super) fn has_written<'a>(&self, root: &Root, heads: impl Iterator<Item = &'a Head>) -> bool {
        if root.units.iter().any(|unit| self.units.contains(unit)) {
            return true;
        }
        let mut tracks = heads.flat_map(|head| &head.tracks);
        tracks.any(|track| self.regions.contains(&track.chain.region))
    }
}

impl Plan<'_> {
    /// Refuses a plan that cannot work, before it fences a writer that does.
    pub(super) fn check(&self) -> Result<()> {
        if !Self::INTERVALS.contains(&self.interval) {
            return Err(Error::Refused(
                "the time between commits must be from 100 ms to 30 s: a longer one would save nothing, since a backup also commits while it is idle".to_owned(),
            ));
        }
        if self.store.folder().is_some_and(outlive_directory::is_kept) {
            return Err(Error::Refused(format!(
                "{} lies in a directory of `outlive run`, so the backup would fill a region, and be lost with it: name a place outside",
                self.store.name()
            )));
        }
        if self.store.folder().is_some_and(folder::is_private_tmp) {
            return Err(Error::Refused(format!(
                "{} lies in this service's own temporary folder (PrivateTmp=), which systemd deletes when the service stops: name a place outside /tmp and /var/tmp",
                self.store.name()
            )));
        }
        if self.takes_over && self.session.status()?.is_restoring {
            return Err(Error::Refused(
                "the restore of this site has not ended: repeat `outlive restore --all` before --take-over"
                    .to_owned(),
            ));
        }
        match self.scope {
            Scope::Site(describe) => describe(&roster::regions(self)?).map(drop),
            Scope::Region(name) if self.session.describe(name)?.kind == RegionKind::Raw => {
                Err(Error::Refused(format!(
                    "region {name} is raw, so it has no commits to back up: copy its bytes with `outlive region read`"
                )))
            }
            Scope::Region(name) => Ok(self.session.backup(name).map(drop)?),
        }
    }

    /// Makes the `state` of a place that of this plan, or refuses to.
    pub(super) fn admit(&self, state: &mut State, origin: &Origin, is_first: bool) -> Result<()> {
        // Only once, or two sites would take a backup from each other for ever.
        let may_take_over = self.takes_over && is_first;
        let (name, place) = (self.name(), self.store.name());
        let is_used = state.heads.values().any(|head| head.has_times());
        if !is_used && state.heads.keys().next().is_none_or(|held| held != name) {
            *state = State::default();
            state.format = Format::Two;
            state.heads.insert(name.to_owned(), Arc::new(Head::named(name)));
        }
        // The site's head comes first.
        if let Some(held) = state.heads.keys().next().filter(|held| *held != name) {
            let held = if state.is_site() {
                "a whole site".to_owned()
            } else {
                format!("region {held}")
            };
            let own = if self.is_site() { "the whole site" } else { name };
            return Err(Error::Refused(format!(
                "{place} holds the backup of {held}: give {own} a place of its own"
            )));
        }
        if !origin.has_written(&state.root, state.heads.values().map(Arc::as_ref)) {
            if is_used && !may_take_over {
                return Err(self.other_site());
            }
            self.require_restored(state)?;
            disown(state);
        }
        rewind::unless_current(self.store, state)?;
        state.note_pause(now_ms());
        if is_first {
            retention::check_consent(self, state)?;
        }
        let Root {
            units, keep_for_ms, ..
        } = &mut state.root;
        for unit in origin.units.iter().rev() {
            units.retain(|known| known != unit);
            units.insert(0, unit.clone());
        }
        units.truncate(MOST_UNITS);
        if !self.is_interim {
            *keep_for_ms = self.keep_for.map(millis);
        }
        Ok(())
    }

    /// Refuses an empty place that has held the backup. A new one might lie below a mount point,
    /// and would pass for the old one.
    pub(super) fn may_begin(&self, has_written: bool) -> Result<()> {
        if !has_written && !report::has_held_backup(self.session, self.reported_name(), self.store)? {
            return Ok(());
        }
        Err(Error::Vanished {
            place: self.store.name().to_owned(),
            subject: if self.is_site() { "--all" } else { self.name() }.to_owned(),
        })
    }

    pub(super) fn other_site(&self) -> Error {
        Error::Refused(format!(
            "the backup in {} belongs to another site: give each site a place of its own or, if this site permanently replaces that one, restore the backup here and then run this once with --take-over",
            self.store.name()
        ))
    }

    /// An empty or half restored site would become the newest state, and let the real one expire.
    fn require_restored(&self, state: &State) -> Result<()> {
        let regions = self.session.regions()?;
        let names: BTreeSet<_> = regions.iter().map(|region| &region.name).collect();
        let mut stored = state
            .heads
            .values()
            .filter(|head| head.presence.removed_ms.is_none() && head.current.is_some())
            .peekable();
        // Services that start on a new site create empty regions with the same names.
        let is_restored = regions.iter().any(|region| region.purpose.restore_mark != 0);
        let is_unrelated = self.is_site() && !is_restored && stored.peek().is_some();
        match stored.find(|head| !names.contains(&head.name)) {
            None if is_unrelated => Err(Error::Refused(format!(
                "no region of this site comes from `outlive restore --all`, so the backup in {} was not taken over: restore it first, or back up to a new place",
                self.store.name()
            ))),
            None => Ok(()),
            Some(head) => Err(Error::Refused(format!(
                "this site lacks region {} of the backup in {}, so nothing was taken over: finish `outlive restore --all` first; to go on without that region, create an empty one of its name, or back up to a new place",
                head.name,
                self.store.name()
            ))),
        }
    }
}

/// Forgets the ids by which the site before would be recognised.
fn disown(state: &mut State) {
    state.root.units.clear();
    for head in state.heads.values_mut() {
        for track in &mut Arc::make_mut(head).tracks {
            track.chain.region = Default::default();
        }
    }
}
