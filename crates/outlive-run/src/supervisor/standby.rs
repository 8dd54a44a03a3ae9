//! Standing by: following the owner's directory until the owner is gone.

use std::time::Duration;

use outlive::{Backup, BackupOptions, Error, Follow, TakenOver, TakeoverOptions};

use super::note::Note;
use super::options::Forwarding;
use super::report::Doing;
use super::{Held, Notice, Order, Outcome, Supervisor, SupervisorError};
use crate::{Follower, Owned, RunError};

/// How often new sets are read, and orders are looked at.
const FOLLOW_EVERY: Duration = Duration::from_millis(20);
/// How often a local failure is tried again before it counts.
const MAX_FAILURES: u32 = 3;
/// Pause after a failed attempt to follow.
const PAUSE: Duration = Duration::from_millis(500);

/// Why a host stands by no longer.
pub(super) enum End {
    /// It is the owner.
    TakenOver(Held),
    /// There is nothing left to do.
    Over(Outcome),
    /// Another host was faster, or the connection was lost: begin again.
    Again,
}

impl Supervisor<'_> {
    pub(super) fn stand_by(&mut self) -> Result<End, SupervisorError> {
        match self.follow() {
            // The owner was faster. What was fetched stays, so the next attempt has less to do.
            Err(SupervisorError::Directory(RunError::Outdated { sequence }))
                if self.outdated.replace(sequence) != Some(sequence) =>
            {
                Ok(End::Again)
            }
            Err(error) if is_passing(&error) && self.failures < MAX_FAILURES => {
                self.failures += u32::from(!is_unreachable(&error));
                (self.tell)(Notice::Retrying {
                    problem: error.to_string(),
                });
                match self.await_order(PAUSE) {
                    Some(Order::Stop) => Ok(End::Over(Outcome::Stopped)),
                    Some(Order::HandOver) | None => Ok(End::Again),
                }
            }
            end => end,
        }
    }

    fn follow(&mut self) -> Result<End, SupervisorError> {
        let options = self.options;
        let mut backup = self.session.backup_with(
            &options.name,
            &BackupOptions {
                follow: Follow::Updates,
                suspect_after: options.suspect_after,
                stand_by: Some(options.open()),
                ..BackupOptions::default()
            },
        )?;
        let region = backup.region();
        let mut follower = Follower::open(&options.program.directory, &mut backup, options.owner.replace)?;
        (self.tell)(Notice::Comparing);
        read_all_new(&mut backup, &mut follower)?;
        (self.tell)(Notice::StandingBy {
            owner: region.owner.clone(),
        });
        let mut forwards_to = None;
        loop {
            match read_all_new(&mut backup, &mut follower) {
                // The backup stays, since only a manager could give another one its tickets.
                Err(error @ SupervisorError::Region(Error::Unreachable { .. })) if backup.stands_by() => {
                    let problem = error.to_string();
                    (self.tell)(Notice::Retrying { problem });
                    if let Some(Order::Stop) = self.await_order(FOLLOW_EVERY) {
                        return Ok(End::Over(Outcome::Stopped));
                    }
                    continue;
                }
                caught_up => caught_up?,
            }
            self.failures = 0;
            let owner = backup.region().owner;
            if forwards_to.as_ref() != Some(&owner) {
                self.forward_to(Forwarding::relay_of(&owner).ok().flatten());
                forwards_to = Some(owner);
            }
            self.reporter.set(Doing::Following {
                generation: backup.region().generation,
                sequence: follower.sequence(),
            });
            if let Ok(Order::Stop) = self.orders.try_recv() {
                return Ok(End::Over(Outcome::Stopped));
            }
            match backup.await_failure(FOLLOW_EVERY) {
                Ok(Some(_)) => {}
                Ok(None) => continue,
                Err(Error::Unreachable { .. }) if backup.stands_by() => continue,
                Err(error) => return Err(error.into()),
            }
            if self.yields() {
                if let Some(Order::Stop) = self.await_order(FOLLOW_EVERY) {
                    return Ok(End::Over(Outcome::Stopped));
                }
                continue;
            }
            // An owner that gave the region up wrote a note before, and nothing after it.
            read_all_new(&mut backup, &mut follower)?;
            let note = follower.note().and_then(Note::decode);
            match note {
                Some(Note::Finished) => return Ok(End::Over(Outcome::Finished)),
                Some(Note::FailedEverywhere(failure)) => return Err(SupervisorError::Fails { failure }),
                _ => {}
            }
            self.forward_to(None);
            forwards_to = None;
            let taken = backup.takeover(&TakeoverOptions {
                open: self.options.open(),
                ..TakeoverOptions::default()
            });
            return match taken {
                // The backup has tickets to succeed the winner, which only a manager could replace.
                Err(Error::LostRace { .. }) if backup.stands_by() => continue,
                Err(Error::LostRace { .. } | Error::Owned { .. }) => Ok(End::Again),
                taken => self.own(taken?, follower, note),
            };
        }
    }

    fn own(&self, taken: TakenOver, follower: Follower, note: Option<Note>) -> Result<End, SupervisorError> {
        let (generation, certificate) = (taken.primary.generation(), taken.certificate.clone());
        let directory = Owned::take_over(taken, follower, &self.options.owner)?;
        self.reporter.taken_over(&certificate);
        (self.tell)(Notice::TakenOver { certificate });
        let elsewhere = match note {
            Some(Note::Failed(failure)) => Some(failure),
            _ => None,
        };
        Ok(End::TakenOver(Held {
            directory,
            generation,
            elsewhere,
        }))
    }
}

fn read_all_new(backup: &mut Backup, follower: &mut Follower) -> Result<(), SupervisorError> {
    loop {
        let fresh = backup.read_new()?;
        let is_last = fresh.sets.is_empty() || !fresh.more;
        follower.apply(fresh.sets)?;
        if is_last {
            return Ok(());
        }
    }
}

/// Whether trying again can help: the connection may be back, or a former mount gone.
fn is_passing(error: &SupervisorError) -> bool {
    is_unreachable(error)
        || matches!(
            error,
            SupervisorError::Directory(RunError::InUse { .. } | RunError::Change { .. })
        )
}

fn is_unreachable(error: &SupervisorError) -> bool {
    let (SupervisorError::Region(error) | SupervisorError::Directory(RunError::Region(error))) = error else {
        return false;
    };
    matches!(
        error,
        Error::Unreachable { .. }
            | Error::FenceUnconfirmed { .. }
            | Error::Limit { .. }
            | Error::LostRace { .. }
            | Error::Owned { .. }
    )
}
