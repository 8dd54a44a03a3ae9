//! Restores regions with their settings: one, or all of a site.
//!
//! A region gets its name only with its data, rights and purpose. When a whole site is restored,
//! that purpose has a mark, by which a repeated restore knows what is done.

use std::collections::{BTreeMap, BTreeSet};

use outlive::admin::{AccessRight, WHOLE_SITE};
use outlive::status::RegionView;
use outlive::{RegionSpec, Session};
use outlive_proto::v1::RegionPurpose;

use super::description::{Description, Settings};
use crate::restore::{Sizing, Staging};
use crate::{Contents, Error, Progress, Restore, Restored, Result, family};

/// Hosts that a mirrored region needs, since a third one votes.
const MIRROR_HOSTS: usize = 3;
/// Ends the advice about missing copies, if a whole site is restored.
const OR_REPEAT: &str = ", or repeat `restore --all`";

/// A site onto which a backup is restored.
pub struct Target<'a> {
    pub(super) session: &'a Session,
    pub(super) contents: &'a Contents,
    pub(super) warn: &'a dyn Fn(&str),
    adjust: &'a dyn Fn(RegionSpec) -> RegionSpec,
    identity: String,
    /// The most copies that a region can have here.
    most_copies: u32,
    /// The administrators of the stored site.
    administrators: BTreeSet<String>,
}

/// What the restore of a site has made of one region.
#[derive(Clone, Copy, Debug)]
pub enum Outcome {
    /// It has its data.
    Restored(Restored),
    /// The original held nothing.
    Empty,
    /// An earlier run of the same restore has made it.
    Done,
}

type Regions = BTreeMap<String, Settings>;

impl<'a> Target<'a> {
    /// Copies that `adjust` asks for replace the stored ones. `warn` is told what stays different
    /// from the original.
    ///
    /// # Errors
    /// [`Error::Region`].
    pub fn new(
        session: &'a Session,
        contents: &'a Contents,
        adjust: &'a dyn Fn(RegionSpec) -> RegionSpec,
        warn: &'a dyn Fn(&str),
    ) -> Result<Self> {
        let units = session.status()?.units;
        let hosts = |or_witness: bool| {
            let units = units
                .iter()
                .filter(|it| !it.draining && (or_witness || !it.witness));
            units.map(|it| &it.host).collect::<BTreeSet<_>>().len()
        };
        let most_copies = match (hosts(true), hosts(false)) {
            (_, MIRROR_HOSTS..) => 3,
            (MIRROR_HOSTS.., 2) => 2,
            _ => 1,
        };
        // A restore reports a damaged description where it needs one.
        let identities = Description::at(contents, None).unwrap_or_default().identities;
        let administrators = identities.into_iter().filter(|it| it.administrator);
        Ok(Self {
            administrators: administrators.map(|it| it.name).collect(),
            session,
            contents,
            warn,
            adjust,
            most_copies,
            identity: session.who_am_i()?.name,
        })
    }

    /// Restores one region and its ranks as `name`. They get the original's copies, and the caller
    /// owns them. The backup of a site also gives them their rights.
    ///
    /// # Errors
    /// As for [`Restore::to_regions`].
    pub fn region(&self, restore: &Restore, name: &str, progress: Progress<'_>) -> Result<Restored> {
        let regions = match self.settings_of(restore) {
            Err(Error::Damaged(what)) => {
                (self.warn)(&format!(
                    "{name} gets only its data, since its settings are damaged: {what}"
                ));
                Regions::new()
            }
            regions => regions?,
        };
        let is_site = self.contents.is_site();
        let spec = |original: &str, spec| {
            // The backup of one region records no copies for its ranks.
            let region = regions.get(original).or(regions.get(restore.name()));
            self.mirrored(&original.replacen(restore.name(), name, 1), region, spec, "")
        };
        let finish = |original: &str, staged: &str| -> Result<()> {
            let Some(region) = regions.get(original) else {
                return Ok(());
            };
            let purpose = match name == restore.name() {
                true => region.purpose(0),
                // Members and backups go by names, so none are expected for another name.
                false => RegionPurpose {
                    content: region.purpose.content,
                    ..RegionPurpose::default()
                },
            };
            self.session.restore_purpose(staged, purpose)?;
            if is_site {
                region.grant(self.session, staged)
            } else {
                Ok(())
            }
        };
        let sizing = self.sizing(regions.get(restore.name()));
        restore.to_finished_regions(self.session, name, sizing, spec, finish, progress)
    }

    /// Restores all regions as of a time, or else their newest states. One that is damaged or does
    /// not fit keeps no other from being restored.
    ///
    /// # Errors
    /// [`Error::Refused`] unless the site is new, or has a part of this restore;
    /// [`Error::NoSuchTime`]; errors of the store and of the site.
    pub fn all_regions(
        &self,
        at_ms: Option<u64>,
        progress: Progress<'_>,
    ) -> Result<BTreeMap<String, Result<Outcome>>> {
        self.session.describe_site(&[])?;
        let regions = self.regions_at(at_ms)?;
        let done = self.done(&regions, at_ms)?;
        if done.is_empty() {
            set_restoring(self.session, true)?;
        }
        let mut outcomes = BTreeMap::<String, Result<Outcome>>::new();
        // By name, so a checkpoint comes before its ranks.
        for (name, region) in &regions {
            if outcomes.contains_key(name) {
                continue;
            }
            let outcome = match (done.get(name), outcomes.get(parent_of(name, region))) {
                (Some(found), _) => self.add_mirrors(found, region).map(|()| Outcome::Done),
                // A program would take a region full of zeros for its state.
                _ if region.is_raw => Err(Error::Raw(vec![name.clone()])),
                _ if self.contents.was_empty(name, at_ms) => self.create(name, region, at_ms),
                // No complete step of its checkpoint has a part in it.
                (_, Some(Ok(_))) if self.contents.region(name).is_err() => self.create(name, region, at_ms),
                _ => self
                    .fill(name, &regions, at_ms, progress)
                    .map(|(outcome, members)| {
                        outcomes.extend(members.into_iter().map(|member| (member, Ok(outcome))));
                        outcome
                    }),
            };
            match outcome {
                Err(error) if !concerns_one_region(&error) => return Err(error),
                outcome => outcomes.insert(name.clone(), outcome),
            };
        }
        Ok(outcomes)
    }

    /// Ends the status's report of an unfinished restore. Call it when nothing has failed.
    ///
    /// # Errors
    /// [`Error::Region`].
    pub fn complete(&self) -> Result<()> {
        set_restoring(self.session, false)
    }

    fn regions_at(&self, at_ms: Option<u64>) -> Result<Regions> {
        let mut regions = Description::at(self.contents, at_ms)?.regions;
        let Some(at_ms) = at_ms else { return Ok(regions) };
        // Fails for a time outside the backup.
        self.contents.description(Some(at_ms))?;
        // A region's history can begin before the backup's first look at it.
        for catalog in self.contents.catalogs() {
            if regions.contains_key(catalog.name()) || catalog.removed_ms().is_some_and(|it| it <= at_ms) {
                continue;
            }
            let found = match Restore::at(&catalog, Some(at_ms)) {
                Err(Error::NoSuchTime { .. }) => continue,
                restore => self.settings_of(&restore?)?,
            };
            // One that was renamed later is there under its earlier name.
            let members = catalog.members(Some(at_ms))?;
            if members
                .iter()
                .all(|(_, id)| regions.values().all(|it| it.id != *id))
            {
                regions.extend(found);
            }
        }
        Ok(regions)
    }

    /// The settings of a moment's regions: as of then, or else as of the end of their backup.
    fn settings_of(&self, restore: &Restore) -> Result<Regions> {
        let catalog = self.contents.region(restore.name())?;
        let (names, mut regions) = (restore.names(), Regions::new());
        let last_ms = catalog
            .removed_ms()
            .map(|removed_ms| catalog.until_ms().min(removed_ms.saturating_sub(1)));
        for at_ms in [last_ms, restore.chosen_ms().or(last_ms)] {
            let described = Description::at(self.contents, at_ms)?.regions.into_iter();
            regions.extend(described.filter(|(name, _)| names.contains(name)));
        }
        Ok(regions)
    }

    /// The regions that this restore has made already. Refuses a site that has only others.
    fn done(&self, regions: &Regions, at_ms: Option<u64>) -> Result<BTreeMap<String, RegionView>> {
        let is_done = |it: &RegionView| {
            regions
                .get(&it.name)
                .is_some_and(|region| region.restore_mark(at_ms) == it.purpose.restore_mark)
        };
        let present = self
            .session
            .regions()?
            .into_iter()
            .filter(|it| !family::is_temporary(&it.name));
        let (done, others): (Vec<_>, Vec<_>) = present.partition(is_done);
        let Some(other) = others.first().filter(|_| done.is_empty()) else {
            return Ok(done.into_iter().map(|it| (it.name.clone(), it)).collect());
        };
        let origin = if other.purpose.restore_mark == 0 {
            " (if services have started too early, stop them, and delete their regions with `outlive region rm`)"
        } else {
            " from another backup or another --at (to start over, delete its regions with `outlive region rm`)"
        };
        Err(Error::Refused(format!(
            "--all needs a new site, and this one has region {}{origin}; nothing was changed: check --context, or restore single regions by name",
            other.name
        )))
    }

    /// Also returns the names of the regions that it has made.
    fn fill(
        &self,
        name: &str,
        regions: &Regions,
        at_ms: Option<u64>,
        progress: Progress<'_>,
    ) -> Result<(Outcome, Vec<String>)> {
        let catalog = self.contents.region(name)?;
        let restore = match Restore::at(&catalog, at_ms) {
            Err(Error::NoSuchTime {
                before_ms: before_ms @ Some(_),
                after_ms: None,
            }) if catalog.removed_ms().is_some() => {
                (self.warn)(&format!(
                    "{name} was removed before the next backup, so it gets its last state before"
                ));
                Restore::at(&catalog, before_ms)?
            }
            restore => restore?,
        };
        let spec = |original: &str, spec| {
            self.mirrored(
                original,
                regions.get(original).or(regions.get(name)),
                spec,
                OR_REPEAT,
            )
        };
        let finish = |original: &str, staged: &str| match regions.get(original) {
            Some(region) => self.finish(region, staged, at_ms),
            // The description does not have this rank yet.
            None => regions[name].grant(self.session, staged),
        };
        let sizing = self.sizing(regions.get(name));
        let restored = restore.to_finished_regions(self.session, name, sizing, spec, finish, progress)?;
        Ok((Outcome::Restored(restored), restore.names()))
    }

    /// Owners that are no administrators may grow a region only if the servers allow that.
    fn sizing(&self, region: Option<&Settings>) -> Sizing<'_> {
        let may_grow = |owner: &String| *owner == self.identity || self.administrators.contains(owner);
        Sizing {
            may_be_fixed: region.is_some_and(|region| !region.owners.iter().all(may_grow)),
            warn: self.warn,
        }
    }

    fn create(&self, name: &str, region: &Settings, at_ms: Option<u64>) -> Result<Outcome> {
        let spec = self.mirrored(name, Some(region), region.spec(), OR_REPEAT);
        let mut staging = Staging::new(self.session, vec![name.to_owned()], None)?;
        self.finish(region, &staging.create_empty(0, &spec)?.name, at_ms)?;
        staging.publish(Vec::new()).map(|()| Outcome::Empty)
    }

    fn finish(&self, region: &Settings, staged: &str, at_ms: Option<u64>) -> Result<()> {
        self.session.deny(staged, &self.identity, AccessRight::Owner)?;
        region.grant(self.session, staged)?;
        Ok(self
            .session
            .restore_purpose(staged, region.purpose(region.restore_mark(at_ms)))?)
    }

    /// `spec` with the copies that the user asks for, or else the original's, if they fit here.
    fn mirrored(&self, name: &str, region: Option<&Settings>, spec: RegionSpec, or_else: &str) -> RegionSpec {
        let spec = (self.adjust)(spec);
        let Some(region) = region.filter(|it| it.min_copies > 0) else {
            if spec.copies == 0 {
                (self.warn)(&format!(
                    "the backup does not say how many copies the original had, so {name} gets this site's default: change that with `outlive region mirror {name} --copies N --min-copies N`"
                ));
            }
            return spec;
        };
        let copies = region.copies;
        // The stored numbers belong together, so each applies only beside a suitable option.
        if ![0, copies].contains(&spec.copies) || spec.min_copies > copies {
            return spec;
        }
        let min_copies = if spec.min_copies == 0 {
            region.min_copies
        } else {
            spec.min_copies
        };
        if spec.copies == 0 && copies > self.most_copies {
            (self.warn)(&format!(
                "this site has too few hosts for the {copies} copies of {name}: when more have joined, run `outlive region mirror {name} --copies {copies} --min-copies {min_copies}`{or_else}"
            ));
            return spec;
        }
        spec.copies(copies).min_copies(min_copies)
    }

    /// Mirrors a region that was restored before enough hosts had joined.
    fn add_mirrors(&self, found: &RegionView, region: &Settings) -> Result<()> {
        // The manager may have given it the default number of copies since.
        let has_default = found.copies == 2 && (2, found.min_copies) < (region.copies, region.min_copies);
        if has_default || found.single_copy.as_ref().is_some_and(|it| !it.is_intended) {
            let wanted = self.mirrored(&found.name, Some(region), region.spec(), OR_REPEAT);
            let copies = if wanted.copies == 0 { 2 } else { wanted.copies };
            self.session.mirror_with(&found.name, copies, wanted.min_copies)?;
        }
        Ok(())
    }
}

/// Has the site's status report an unfinished restore, or ends that.
pub(crate) fn set_restoring(session: &Session, is_restoring: bool) -> Result<()> {
    let purpose = RegionPurpose {
        restore_mark: is_restoring.into(),
        ..RegionPurpose::default()
    };
    Ok(session.restore_purpose(WHOLE_SITE, purpose)?)
}

/// The checkpoint that a region holds a part of. May be empty.
fn parent_of<'a>(name: &'a str, region: &'a Settings) -> &'a str {
    match name.rsplit_once('+') {
        Some((parent, _)) if family::suffix_of(parent, name, None).is_some() => parent,
        _ => &region.purpose.parent,
    }
}

fn concerns_one_region(error: &Error) -> bool {
    match error {
        Error::Region(error) => !matches!(
            error,
            outlive::Error::Unreachable { .. } | outlive::Error::Owned { .. }
        ),
        _ => matches!(
            error,
            Error::Refused(_)
                | Error::Exists(_)
                | Error::Raw(_)
                | Error::NoSuchTime { .. }
                | Error::Damaged(_)
                | Error::Directory(_)
        ),
    }
}
