//! A host without a role: it finds the region, and opens it unless another host is the owner.

use std::time::Duration;

use outlive_directory::RunError;

use super::host::{Host, Progress, exit};
use super::owner::Owner;
use super::standby::Standby;
use super::{Event, Outcome, RegionOwner, Role, Survey, Task, Transition, unexpected};
use crate::error::SupervisorError;

/// A manager that has just begun takes a dead owner for alive, but not for this long.
pub(crate) const OWNER_MAY_COME: Duration = Duration::from_secs(8);
/// Pause between two surveys while another host may own a region that this one is to adopt.
const ADOPTION_PAUSE: Duration = Duration::from_millis(100);
/// Pause before a host joins again whose region is being repaired.
const REPAIR_PAUSE: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) enum Joining {
    #[default]
    Opening,
    /// Another host seems to own the region that this one is to adopt.
    AwaitingAdoption {
        until: Duration,
    },
    BecomingStandby,
}

impl Joining {
    pub(super) fn begin(self, host: &Host) -> Transition {
        match host.progress {
            _ if host.orders.stop.is_some() => exit(Ok(Outcome::Stopped)),
            Progress::New => (Role::Joining(self), Task::FindRegion),
            _ => (Role::Joining(self), Task::Survey),
        }
    }

    pub(super) fn handle(self, host: &mut Host, event: Event) -> Transition {
        match event {
            Event::Done => self.begin(host),
            Event::Found { is_expected } => {
                (host.progress, host.was_expected) = (Progress::Found, is_expected);
                host.report_starting("");
                self.begin(host)
            }
            Event::Surveyed(_) | Event::Refused if host.orders.stop.is_some() => exit(Ok(Outcome::Stopped)),
            Event::Surveyed(survey) => self.choose_role(host, survey),
            Event::Refused => self.stand_by(host),
            Event::Owning(tenure) => Owner::begin(host, tenure),
            // The last supervisor of this directory may have been killed while it served.
            Event::Following => {
                host.release();
                Standby::default().read(host, Duration::ZERO)
            }
            Event::Failed(error) => {
                // The hook would undo that of a supervisor which has the directory.
                let has_directory =
                    matches!(&error, SupervisorError::Directory(it) if !matches!(it, RunError::InUse { .. }));
                if has_directory && matches!(self, Self::BecomingStandby) {
                    host.release();
                }
                host.after_error(error)
            }
            Event::Reported(error) => host.retry(&error, REPAIR_PAUSE),
            Event::Fatal(error) => exit(Err(error)),
            event => unexpected(&event),
        }
    }

    fn choose_role(self, host: &mut Host, survey: Survey) -> Transition {
        let is_alive = survey.owner == RegionOwner::Alive;
        // The lowest, because a region that was recreated counts from the beginning.
        host.notes_from = host.notes_from.min(survey.generation + u64::from(!is_alive));
        // Another host has closed the region. Its note, which a standby reads, may be of a stop.
        let has_unread_note = survey.owner == RegionOwner::None
            && host.unread_from.is_some_and(|from| from <= survey.generation);
        // An open would succeed after a short silence of the owner, and before its lease has ended.
        if is_alive || has_unread_note || host.yields() || !survey.may_open {
            return self.stand_by(host);
        }
        let has_joined = host.has_joined();
        (Role::Joining(self), Task::Open { has_joined })
    }

    /// A host whose directory is to be adopted never becomes a standby: it would set that aside.
    fn stand_by(self, host: &mut Host) -> Transition {
        let has_joined = host.has_joined();
        if has_joined || !host.config.adopts {
            return (Role::Joining(Self::BecomingStandby), Task::Follow { has_joined });
        }
        let until = match self {
            Self::AwaitingAdoption { until } => until,
            _ => {
                host.remark(format!(
                    "--adopt waits up to {OWNER_MAY_COME:?}, since another host seems to run the program, or it is paused"
                ));
                host.now + OWNER_MAY_COME
            }
        };
        if host.now >= until {
            let name = host.config.name.clone();
            return exit(Err(SupervisorError::NotStopped { name }));
        }
        (
            Role::Joining(Self::AwaitingAdoption { until }),
            Task::Pause(ADOPTION_PAUSE),
        )
    }
}
