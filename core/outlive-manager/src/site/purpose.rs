//! Changes a region's purpose in the catalogs of its units.
//!
//! A change is made under the region's lock, and is done when most units have it. The greatest
//! record on any unit counts, and reconciliation gives it to the others. So a unit that has missed
//! a change can still take part in the next grant.

use std::sync::Arc;

use outlive_fabric::RegionId;
use outlive_layout::catalog::{Content, Duty, Purpose, WHOLE_SITE, valid_name};
use outlive_proto::v1::{Declaration, MemberKind, MemberStatus, RegionPurpose};
use outlive_proto::{ControlError, owner_labels};

use crate::catalog::now_ms;
use crate::error::invalid;
use crate::site::parts::{KnownRegion, Part};
use crate::site::units::Units;
use crate::unit::region_table::LockFor;

const SITE: RegionId = RegionId(Purpose::SITE.0);

impl Units {
    /// What is expected of the backup of the whole site.
    pub(crate) fn site_purpose(&self) -> Purpose {
        self.all()
            .iter()
            .map(|unit| unit.catalog.purpose(SITE))
            .max()
            .unwrap_or_default()
    }

    /// Changes that, and gives it to the units that lack it.
    ///
    /// # Errors
    /// Those of the units.
    pub(crate) async fn revise_site_purpose(
        &self,
        change: impl FnOnce(&mut Purpose),
    ) -> Result<(), ControlError> {
        let _lock = self.regions.lock_region(SITE, LockFor::Change).await;
        let purpose = &revised(&self.site_purpose(), change);
        self.on_most(|unit| async move {
            match unit.catalog.purpose_change(SITE, purpose) {
                Some(record) => unit.presence().await?.try_commit(record).await,
                None => Ok(()),
            }
        })
        .await
    }

    /// Gives a restored region the purpose of its original. The site takes only the mark, which it
    /// has while it is being restored.
    ///
    /// # Errors
    /// `INVALID`; those of the region's units.
    pub(crate) async fn restore_purpose(
        &self,
        name: &str,
        stored: &RegionPurpose,
    ) -> Result<(), ControlError> {
        if name == WHOLE_SITE {
            return self
                .revise_site_purpose(|it| it.restore_mark = stored.restore_mark)
                .await;
        }
        check_parent(&stored.parent)?;
        let restored = |region: &KnownRegion| {
            region.revised(|purpose| {
                // What the restore has declared comes from the data itself, and so stays.
                purpose.content = purpose.content.or(Content::from_code(stored.content));
                if purpose.parent.is_empty() {
                    purpose.parent.clone_from(&stored.parent);
                }
                purpose.duty = Duty::from_code(stored.duty);
                (purpose.members, purpose.pause) = (stored.members, stored.paused.into());
                (purpose.max_backup_age_s, purpose.restore_mark) =
                    (stored.max_backup_age_s, stored.restore_mark);
            })
        };
        self.revise_purpose(name, restored).await
    }

    /// Changes the purpose of the region with this name, if there is one.
    ///
    /// # Errors
    /// Those of the region's units.
    pub(crate) async fn revise_purpose(
        &self,
        name: &str,
        revised: impl Fn(&KnownRegion) -> Purpose,
    ) -> Result<(), ControlError> {
        let Some(known) = self.named(name).filter(|region| region.lacks(&revised(region))) else {
            return Ok(());
        };
        let reached = known.reached().await?;
        let _lock = self.regions.lock_region(reached.id, LockFor::Change).await;
        let mut region = self.refreshed(reached)?;
        let purpose = &revised(&region.known);
        let commit = |part: Arc<Part>| async move {
            match part.unit.catalog.purpose_change(part.record.id, purpose) {
                Some(record) => part.commit(record).await,
                None => Ok(()),
            }
        };
        region.on_majority(commit).await.map(drop)
    }
}

impl KnownRegion {
    /// Its purpose after a change.
    pub(crate) fn revised(&self, change: impl FnOnce(&mut Purpose)) -> Purpose {
        revised(&self.purpose, change)
    }

    /// Whether this is a new purpose that a unit would record.
    pub(crate) fn lacks(&self, purpose: &Purpose) -> bool {
        *purpose != self.purpose
            && self
                .units
                .iter()
                .any(|unit| unit.catalog.purpose_change(self.id, purpose).is_some())
    }

    /// Its purpose under a new owner, while so many members are `living`.
    ///
    /// # Errors
    /// `INVALID`, also if the region has got another content since the owner checked it.
    pub(crate) fn declared(
        &self,
        declaration: Option<&Declaration>,
        living: u64,
    ) -> Result<Purpose, ControlError> {
        // `outlive takeover` retires a service only if none of its members is left.
        let remaining = if living > 0 { self.purpose.members } else { 0 };
        let Some(said) = declaration else {
            return Ok(self.revised(|it| (it.content, it.duty, it.members) = (None, None, remaining)));
        };
        check_parent(&said.parent)?;
        let (content, duty) = (said.content.map(Content::from_code), Duty::from_code(said.duty));
        if let (Some(held), Some(Some(wanted))) = (self.purpose.content, content)
            && held.excludes(wanted)
            && said.checked.is_some_and(|checked| checked != held.code())
        {
            return Err(invalid(format!(
                "region {} holds {held} now: choose another name",
                self.name
            )));
        }
        Ok(self.revised(|purpose| {
            if let Some(content) = content {
                if said.checked.is_none() || purpose.content.is_some_and(|held| Some(held) != content) {
                    (purpose.members, purpose.pause) = (0, 0);
                    purpose.is_inactive = said.inactive && content == Some(Content::Pair);
                }
                (purpose.content, purpose.parent) = (content, said.parent.clone());
            }
            if duty == Some(Duty::Job) {
                purpose.members = purpose.members.min(remaining);
            }
            purpose.duty = duty.or(purpose.duty);
        }))
    }

    /// Its purpose under another name. Members and backups go by names, so what the region that it
    /// replaces expects of them comes first.
    pub(crate) fn renamed(&self, replaced: &Purpose) -> Purpose {
        self.revised(|purpose| {
            let is_alike = purpose.content.is_none() || purpose.content == replaced.content;
            if is_alike && (replaced.members, replaced.pause) != (0, 0) {
                (purpose.members, purpose.pause) = (replaced.members, replaced.pause);
            }
            if replaced.max_backup_age_s > 0 {
                purpose.max_backup_age_s = replaced.max_backup_age_s;
                purpose.backed_up_ms = replaced.backed_up_ms;
                purpose.backup_watcher.clone_from(&replaced.backup_watcher);
            }
            purpose.backup_places.extend(&replaced.backup_places);
        })
    }

    /// Whether its present or last owner, which has this label, is expected to keep running.
    pub(crate) fn is_service(&self, owner: &str) -> bool {
        !owner.is_empty()
            && self
                .purpose
                .duty
                .map_or_else(|| owner_labels::is_service(owner), |duty| duty != Duty::Job)
    }

    /// Whether a process that has not opened it yet will be refused for its content.
    pub(crate) fn excludes(&self, member: &MemberStatus) -> bool {
        let wanted = match member.kind() {
            MemberKind::Service | MemberKind::KeyValue => Content::Pair,
            MemberKind::Program => Content::Directory,
            MemberKind::Heap => Content::Heap,
            MemberKind::Unspecified => return false,
        };
        let is_new = member.generation == 0 && member.held.is_none();
        is_new && self.purpose.content.is_some_and(|held| held.excludes(wanted))
    }
}

/// A purpose, as clients see it.
pub(crate) fn shown(purpose: &Purpose) -> Option<RegionPurpose> {
    (purpose.revision > 0).then(|| RegionPurpose {
        content: purpose.content.map_or(0, Content::code),
        parent: purpose.parent.clone(),
        duty: purpose.duty.map_or(0, Duty::code),
        members: purpose.members,
        restore_mark: purpose.restore_mark,
        paused: purpose.pause % 2 == 1,
        inactive: purpose.is_inactive,
        max_backup_age_s: purpose.max_backup_age_s,
        backup_age_s: (purpose.backed_up_ms > 0)
            .then(|| now_ms().saturating_sub(purpose.backed_up_ms) / 1000),
    })
}

/// A purpose after a change.
pub(crate) fn revised(before: &Purpose, change: impl FnOnce(&mut Purpose)) -> Purpose {
    let mut purpose = before.clone();
    change(&mut purpose);
    if purpose != *before {
        // The time lets this change outrank a failed one that only an unreachable unit has.
        purpose.revision = before.revision.saturating_add(1).max(now_ms());
    }
    purpose
}

fn check_parent(parent: &str) -> Result<(), ControlError> {
    match parent.is_empty() || valid_name(parent) {
        true => Ok(()),
        false => Err(invalid("the parent is no valid name of a region")),
    }
}
