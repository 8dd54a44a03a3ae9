//! The last reports of `outlive backup`, for the status.
//!
//! Reports are kept in memory. Every unit's catalog lists the backups that follow a name, so the
//! next manager misses one that no longer reports, whatever has become of its region. One catalog
//! is enough for that: a unit that has missed a backup's end raises a false alarm at worst.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outlive_identity::Caller;
use outlive_layout::catalog::{BackupPlace, Followers, MAX_NAME_BYTES, Purpose, Record, WHOLE_SITE};
use outlive_proto::ControlError;
use outlive_proto::v1::{ArchiveStatus, ErrorCode};
use tokio::time::Instant;

use crate::access::rights::{MayStay, Right, Want};
use crate::catalog::Change;
use crate::names::no_such_region;
use crate::site::majority::every;
use crate::site::units::Units;
use crate::unit::managed_unit::ManagedUnit;
use crate::{label, limits};

/// A follower reports every second, and is missed after this time.
const SILENT: Duration = Duration::from_secs(20);

type Reports = BTreeMap<String, BTreeMap<BackupPlace, Known>>;

#[derive(Debug)]
pub(crate) struct Archives {
    units: Arc<Units>,
    reports: Mutex<Reports>,
}

/// What is known of one place. Single runs are kept apart, so that they hide no follower.
#[derive(Clone, Debug, Default)]
struct Known {
    follower: Option<Heard>,
    single_run: Option<Heard>,
    /// A catalog lists a follower. Set only for the status.
    is_listed: bool,
}

#[derive(Clone, Debug)]
struct Heard {
    report: ArchiveStatus,
    identity: String,
    at: Instant,
}

impl Archives {
    pub(crate) fn new(units: Arc<Units>) -> Self {
        let reports = Mutex::default();
        Self { units, reports }
    }

    /// Keeps a mere reader from ending a watch that another identity has set. Returns the caller's
    /// name if the age in the report is its own from now on.
    ///
    /// # Errors
    /// `NO_ACCESS`.
    pub(crate) fn admit<'a>(
        &self,
        caller: &'a Caller,
        report: &ArchiveStatus,
    ) -> Result<Option<&'a str>, ControlError> {
        let (who, name) = (caller.name.as_str(), &report.region);
        let is_in_charge = || {
            self.units.is_administrator(caller) || self.units.authorise(caller, &Want::HandOver(name)).is_ok()
        };
        let refuse = |act: &str| {
            let message = format!(
                "{who} may only read region {name}, and so cannot {act}: ask an owner or an administrator to run `outlive backup forget {name}`"
            );
            Err(ControlError::new(ErrorCode::NoAccess, message).missing(Right::Owner.name()))
        };
        if is_withdrawal(report) && !self.known(name, &place_of(report)).is_only_of(who) && !is_in_charge() {
            return refuse("forget the backup of another identity");
        }
        let Some(max_age_s) = report.max_age_s else {
            return Ok(None);
        };
        let purpose = self.purpose(name);
        if purpose.max_backup_age_s == 0 || purpose.backup_watcher == who || is_in_charge() {
            Ok(Some(who))
        } else if (1..=purpose.max_backup_age_s).contains(&max_age_s) {
            Ok(None)
        } else {
            refuse("end or lengthen the --max-age that another identity has set")
        }
    }

    /// Whether the place that a report asks about has held a backup. The reports know that also
    /// after the region was created again.
    pub(crate) fn has_held_backup(&self, question: &ArchiveStatus) -> bool {
        let place = BackupPlace {
            target: question.asked_target.clone(),
            host: question.host.clone(),
        };
        let (name, has_state) = (&question.region, |it: &Heard| it.report.age_ms.is_some());
        !place.target.is_empty()
            && (self.purpose(name).backup_places.contains(&place)
                || self.known(name, &place).last().is_some_and(has_state))
    }

    fn purpose(&self, name: &str) -> Purpose {
        match name {
            WHOLE_SITE => self.units.site_purpose(),
            _ => self
                .units
                .named(name)
                .map(|it| it.purpose.clone())
                .unwrap_or_default(),
        }
    }

    fn known(&self, name: &str, place: &BackupPlace) -> Known {
        let reports = self.reports();
        let known = reports.get(name).and_then(|places| places.get(place));
        known.cloned().unwrap_or_default()
    }

    /// Records a report.
    ///
    /// # Errors
    /// `INVALID`, `NO_SUCH_REGION`; those of a catalog that could not be changed. The next report
    /// tries again.
    pub(crate) async fn record(
        &self,
        caller: &Caller,
        mut report: ArchiveStatus,
    ) -> Result<(), ControlError> {
        label::check_within(Followers::MAX_TARGET_BYTES, "a backup's target", &report.target)?;
        label::check_within(Followers::MAX_TARGET_BYTES, "a backup's host", &report.host)?;
        label::check_within(limits::ARCHIVE_FAILURE_BYTES, "a failure", &report.failure)?;
        label::check_within(MAX_NAME_BYTES, "a region's name", &report.went_back)?;
        // A follower that ends with a failure is still missed.
        report.follows = !report.is_single_run && (report.follows || !report.failure.is_empty());
        let (name, follows) = (report.region.clone(), report.follows);
        if name != WHOLE_SITE && follows && self.units.named(&name).is_none() {
            return Err(no_such_region(&name));
        }
        let mut place = place_of(&report);
        let (identity, at) = (caller.name.as_str().to_owned(), Instant::now());
        if !self.keep(&place, Heard { report, identity, at }) {
            return Ok(());
        }
        self.list(&name, &place, follows).await?;
        if place.target.starts_with('/') && !place.host.is_empty() {
            // Earlier programs listed a folder without its host.
            place.host.clear();
            self.list(&name, &place, false).await?;
        }
        Ok(())
    }

    async fn list(&self, name: &str, place: &BackupPlace, follows: bool) -> Result<(), ControlError> {
        let (name, place) = (name.to_owned(), place.clone());
        let change = Change::from(Record::FollowerListed { name, place, follows });
        let list = async |unit: &Arc<ManagedUnit>| match unit.in_reach() {
            Some(attachment) if !unit.catalog.reflects(&change) => {
                attachment.try_commit(change.clone()).await
            }
            _ => Ok(()),
        };
        let units = self.units.all();
        every(units.iter().map(list).collect())
            .await
            .into_iter()
            .collect()
    }

    /// Returns whether the report now speaks for the place's follower.
    fn keep(&self, place: &BackupPlace, heard: Heard) -> bool {
        let mut regions = self.reports();
        let places = regions.entry(heard.report.region.clone()).or_default();
        let counts = places.entry(place.clone()).or_default().take(heard);
        if places.len() > Followers::MAX_TARGETS {
            // One that has ended well is missed least, and then the one that is silent for longest.
            let least = places.iter().min_by_key(|(_, it)| {
                let has_failed = it.last().is_some_and(|last| !last.report.failure.is_empty());
                (it.following().is_some(), has_failed, it.heard_at())
            });
            if let Some(place) = least.map(|(place, _)| place.clone()) {
                places.remove(&place);
            }
        }
        if regions.len() > limits::ARCHIVED_REGIONS {
            let silent = regions
                .iter()
                .min_by_key(|(_, all)| all.values().map(Known::heard_at).max());
            if let Some(name) = silent.map(|(name, _)| name.clone()) {
                regions.remove(&name);
            }
        }
        counts
    }

    /// The backups of the names that `shows` accepts, with their present ages.
    pub(crate) fn status(&self, shows: impl Fn(&str) -> bool) -> Vec<ArchiveStatus> {
        let mut all = self.reports().clone();
        for followers in self.units.all().iter().map(|unit| unit.catalog.followers()) {
            for (name, place) in followers.all() {
                let places = all.entry(name.to_owned()).or_default();
                places.entry(place.clone()).or_default().is_listed = true;
            }
        }
        let shown = all.iter().filter(|(name, _)| shows(name));
        shown
            .flat_map(|(name, places)| {
                places
                    .iter()
                    .filter_map(|(place, known)| self.judge(name, place, known))
            })
            .collect()
    }

    /// `None` for a backup that is forgotten, or has ended and lost its region.
    fn judge(&self, name: &str, place: &BackupPlace, known: &Known) -> Option<ArchiveStatus> {
        let follows = known
            .follower
            .as_ref()
            .map_or(known.is_listed, |it| it.report.follows);
        let failure = match (self.units.named(name), known.following()) {
            (None, _) if name != WHOLE_SITE => follows.then(|| "no region has that name now".to_owned())?,
            (Some(region), Some(Heard { identity, .. }))
                if self.units.may_stay(identity, Some(region.id)) == MayStay::Nobody =>
            {
                format!(
                    "{identity} may not read the region; see `outlive region grant {name} --reader {identity}`"
                )
            }
            (_, Some(heard)) if heard.report.failure.is_empty() && heard.at.elapsed() >= SILENT => {
                "its process no longer reports".to_owned()
            }
            (_, Some(heard)) => heard.report.failure.clone(),
            _ if follows => {
                "its process has not reported to this manager: it has ended, or may not read the region"
                    .to_owned()
            }
            _ => known
                .last()
                .filter(|last| !last.is_empty())?
                .report
                .failure
                .clone(),
        };
        Some(ArchiveStatus {
            region: name.to_owned(),
            target: place.target.clone(),
            host: place.host.clone(),
            age_ms: known.last().and_then(Heard::age_ms),
            max_age_s: known.last().and_then(|it| it.report.max_age_s),
            before_loss_unix_ms: known.last().and_then(|it| it.report.before_loss_unix_ms),
            went_back: known
                .last()
                .map(|it| it.report.went_back.clone())
                .unwrap_or_default(),
            follows,
            failure,
            ..ArchiveStatus::default()
        })
    }

    fn reports(&self) -> MutexGuard<'_, Reports> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn place_of(report: &ArchiveStatus) -> BackupPlace {
    BackupPlace {
        target: report.target.clone(),
        host: report.host.clone(),
    }
}

/// Whether a report only names a place, as that of `outlive backup forget` does.
pub(crate) fn is_withdrawal(report: &ArchiveStatus) -> bool {
    let is_of_a_run = report.follows || report.is_single_run || report.process != 0;
    !report.target.is_empty() && !is_of_a_run && report.age_ms.is_none() && report.failure.is_empty()
}

impl Known {
    /// Whether this identity has reported, and no other.
    fn is_only_of(&self, identity: &str) -> bool {
        let mut all = self.single_run.iter().chain(&self.follower);
        self.last().is_some() && all.all(|it| it.identity == identity)
    }

    fn take(&mut self, mut heard: Heard) -> bool {
        // A process that has not read the place says nothing about the age of its backup.
        if heard.report.age_ms.is_none() && (heard.report.follows || !heard.is_empty()) {
            heard.report.age_ms = self.last().and_then(Heard::age_ms);
            heard.report.before_loss_unix_ms = self.last().and_then(|it| it.report.before_loss_unix_ms);
            heard.report.went_back = self
                .last()
                .map(|it| it.report.went_back.clone())
                .unwrap_or_default();
        }
        let ArchiveStatus {
            is_single_run,
            stands_by,
            process,
            ..
        } = heard.report;
        if is_single_run {
            self.single_run = Some(heard);
            return false;
        }
        let yields = stands_by && self.following().is_some_and(|it| it.report.process != process);
        if !yields {
            self.follower = Some(heard);
        }
        !yields
    }

    fn following(&self) -> Option<&Heard> {
        self.follower.as_ref().filter(|it| it.report.follows)
    }

    fn last(&self) -> Option<&Heard> {
        self.single_run
            .iter()
            .chain(&self.follower)
            .max_by_key(|it| it.at)
    }

    fn heard_at(&self) -> Option<Instant> {
        self.last().map(|it| it.at)
    }
}

impl Heard {
    fn is_empty(&self) -> bool {
        self.report.age_ms.is_none() && self.report.failure.is_empty()
    }

    fn age_ms(&self) -> Option<u64> {
        let since = u64::try_from(self.at.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.report.age_ms.map(|age| age.saturating_add(since))
    }
}
