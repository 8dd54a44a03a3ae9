//! Records in a region's purpose what later managers must expect: its members, a pause, and the
//! age of its backup. The reports themselves are kept in memory only.
//!
//! The number of members is the most that have served together. A member that leaves on request
//! lowers it, so a rolling deploy or a smaller team raises no alarm. The last one does not, because
//! a reboot ends members in the same way.

use std::sync::Arc;

use outlive_layout::catalog::{Duty, Purpose, WHOLE_SITE};
use outlive_proto::ControlError;
use outlive_proto::v1::{ArchiveStatus, DirectResponse, ErrorCode, MemberKind, MemberStatus, PairOrder};
use tokio::sync::Semaphore;

use crate::access::rights::Sight;
use crate::catalog::now_ms;
use crate::mirrors::unused::UnusedRegions;
use crate::pairs::Attendance;
use crate::site::parts::KnownRegion;
use crate::{archives, limits};

/// Changes that reports may have under way. A member's next report repeats one that was left out.
const UNDER_WAY: usize = 256;

#[derive(Clone, Debug)]
pub(crate) struct Expectations {
    site: Arc<UnusedRegions>,
    under_way: Arc<Semaphore>,
}

/// Why the members of a region are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Occasion {
    /// The number can only rise.
    Report,
    /// A member has left on request, or an operator accepts the present number.
    Reduction,
    /// An operator has stopped the members.
    Stop,
    /// An operator has stopped a service of which no member was left.
    Retirement,
}

impl Expectations {
    pub(crate) fn new(site: Arc<UnusedRegions>) -> Self {
        Self {
            site,
            under_way: Arc::new(Semaphore::new(UNDER_WAY)),
        }
    }

    /// Records in the background what a member's report has changed.
    pub(crate) fn note_report(&self, region: &KnownRegion) {
        if region.lacks(&self.expected(region, Occasion::Report))
            && let Ok(permit) = Arc::clone(&self.under_way).try_acquire_owned()
        {
            let (this, name) = (self.clone(), region.name.clone());
            tokio::spawn(async move {
                if let Err(error) = this.write(&name, Occasion::Report).await {
                    tracing::debug!(region = name, %error, "its members are not recorded yet");
                }
                drop(permit);
            });
        }
    }

    /// Records that a member ends.
    pub(crate) async fn note_departure(&self, name: &str, member: &MemberStatus) {
        // A heap needs a backup only if it has had one, so that must not be forgotten.
        let leaves_heap_alone =
            member.kind() == MemberKind::Heap && self.site.pairs.attendance(name).living < 2;
        let occasion = match member.why.is_empty() && !leaves_heap_alone {
            true => Occasion::Reduction,
            false => Occasion::Report,
        };
        // The member ends whatever the answer is.
        drop(self.record(name, occasion).await);
    }

    /// Records an operator's order once `directing` has given it to the members. A service that
    /// only the catalog knows can be stopped, too.
    ///
    /// # Errors
    /// Those of `directing`; for such a service, those of the region's units.
    pub(crate) async fn order(
        &self,
        name: &str,
        order: PairOrder,
        directing: impl Future<Output = Result<DirectResponse, ControlError>>,
    ) -> Result<DirectResponse, ControlError> {
        let done = match directing.await {
            Err(error)
                if error.code == ErrorCode::NoSuchPair
                    && order == PairOrder::Stop
                    && self.is_missed(name) =>
            {
                self.record(name, Occasion::Retirement).await?;
                return Ok(DirectResponse::default());
            }
            directed => directed?,
        };
        let occasion = match order {
            PairOrder::Activate => return self.activate(name).await.map(|()| done),
            PairOrder::Stop if done.obeyed.is_empty() => Occasion::Retirement,
            PairOrder::Stop => Occasion::Stop,
            PairOrder::ForgetMissing => Occasion::Reduction,
            _ => Occasion::Report,
        };
        // Members obey also while their region is unreachable.
        if let Err(error) = self.record(name, occasion).await {
            tracing::warn!(pair = name, %error, "an order is not recorded yet");
        }
        Ok(done)
    }

    async fn activate(&self, name: &str) -> Result<(), ControlError> {
        let units = &self.site.units;
        if units.named(name).is_none() {
            let message = format!("there is no region {name}");
            return Err(ControlError::new(ErrorCode::NoSuchRegion, message));
        }
        let active = |region: &KnownRegion| region.revised(|it| it.is_inactive = false);
        units.revise_purpose(name, active).await
    }

    /// Returns when the change is recorded, since a shutdown of the whole site ends the manager
    /// next. The work goes on if the caller does not wait.
    ///
    /// # Errors
    /// Those of the region's units; `TIMED_OUT`.
    async fn record(&self, name: &str, occasion: Occasion) -> Result<(), ControlError> {
        let (this, pair) = (self.clone(), name.to_owned());
        let recording = tokio::spawn(async move { this.write(&pair, occasion).await });
        match tokio::time::timeout(limits::UNIT_STATUS, recording).await {
            Ok(Ok(recorded)) => recorded,
            _ => Err(ControlError::new(
                ErrorCode::TimedOut,
                format!("the units of region {name} have not recorded that yet: repeat it"),
            )),
        }
    }

    /// Whether the catalog expects a service for this region, and nothing owns it.
    fn is_missed(&self, name: &str) -> bool {
        self.site.units.named(name).is_some_and(|region| {
            let is_expected = region.purpose.members > 0 || region.is_service(region.lost_owner());
            is_expected
                && !region.owner_is_alive()
                && region.lacks(&self.expected(&region, Occasion::Retirement))
        })
    }

    /// Records where a backup is, how old it may be and, if that is declared, how old it is. A
    /// backup of the whole site counts for each region, too. `watcher` is the identity to which the
    /// age in the report belongs from now on.
    ///
    /// # Errors
    /// Those of the units.
    pub(crate) async fn note_backup(
        &self,
        report: &ArchiveStatus,
        watcher: Option<&str>,
    ) -> Result<(), ControlError> {
        let (units, place) = (&self.site.units, archives::place_of(report));
        let reached_ms = report.age_ms.map_or(0, |age| now_ms().saturating_sub(age));
        let credit = |purpose: &mut Purpose| credit_backup(purpose, reached_ms, report.follows);
        let declare = |purpose: &mut Purpose| {
            purpose.max_backup_age_s = report.max_age_s.unwrap_or(purpose.max_backup_age_s);
            match watcher {
                _ if purpose.max_backup_age_s == 0 => purpose.backup_watcher.clear(),
                Some(watcher) => watcher.clone_into(&mut purpose.backup_watcher),
                None => {}
            }
            if archives::is_withdrawal(report) {
                purpose.backup_places.remove(&place);
            } else if report.age_ms.is_some() && !report.target.is_empty() {
                purpose.backup_places.insert(&place);
            }
            credit(purpose);
        };
        if report.region != WHOLE_SITE {
            return units
                .revise_purpose(&report.region, |it| it.revised(declare))
                .await;
        }
        units.revise_site_purpose(declare).await?;
        for region in units.page_in(Sight::All, "", limits::REGIONS) {
            if region.purpose.max_backup_age_s > 0 && region.created_ms <= reached_ms {
                units
                    .revise_purpose(&region.name, |it| it.revised(credit))
                    .await?;
            }
        }
        Ok(())
    }

    async fn write(&self, name: &str, occasion: Occasion) -> Result<(), ControlError> {
        let revised = |region: &KnownRegion| self.expected(region, occasion);
        self.site.units.revise_purpose(name, revised).await
    }

    fn expected(&self, region: &KnownRegion, occasion: Occasion) -> Purpose {
        let now = self.site.pairs.attendance(&region.name);
        region.revised(|purpose| {
            purpose.members = members(purpose.members, &now, occasion);
            purpose.pause = purpose.pause.max(now.pause);
            if occasion == Occasion::Retirement && !region.owner_is_alive() {
                purpose.duty = Some(Duty::Job);
            }
        })
    }
}

fn credit_backup(purpose: &mut Purpose, reached_ms: u64, follows: bool) {
    // Of the many reports of a follower, ten are recorded within the allowed age.
    let step_ms = if follows {
        purpose.max_backup_age_s.saturating_mul(100)
    } else {
        100
    };
    if purpose.max_backup_age_s == 0 {
        purpose.backed_up_ms = 0;
    } else if reached_ms.saturating_sub(purpose.backed_up_ms) > step_ms {
        purpose.backed_up_ms = reached_ms;
    }
}

fn members(expected: u64, now: &Attendance, occasion: Occasion) -> u64 {
    match occasion {
        _ if now.is_stopped => 0,
        Occasion::Report => expected.max(now.serving),
        Occasion::Reduction => expected.min(now.living.max(1)),
        Occasion::Stop | Occasion::Retirement => 0,
    }
}
