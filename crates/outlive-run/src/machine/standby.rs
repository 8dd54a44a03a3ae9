//! A standby: it follows the owner's directory, and takes over when the owner is gone.

use std::time::Duration;

use outlive_directory::RunError;

use super::bugs::Bug;
use super::host::{Host, Progress, exit};
use super::owner::Owner;
use super::{
    Clients, Doing, Effect, Event, Followed, Lack, Note, Outcome, Read, Role, Suspected, Task, Topic,
    Transition, unexpected,
};
use crate::error::SupervisorError;
use crate::notice::Notice;

/// How often a standby reads new sets, and looks at its orders, while sets arrive.
pub(crate) const FOLLOW_EVERY: Duration = Duration::from_millis(20);
/// A host that has just handed a failing service over waits so long before it takes it back. One
/// whose failure is older waits for a fraction of that, so each host gets its turn.
const TURN_PAUSE: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Standby {
    /// It has said that it is a standby.
    is_announced: bool,
    /// Why this host must not start the service, as it has said last.
    said_lack: Option<String>,
}

impl Standby {
    pub(super) fn read(self, host: &mut Host, pause: Duration) -> Transition {
        if host.orders.stop.is_some() {
            return leave(host, Ok(Outcome::Stopped));
        }
        let read = Read {
            pause,
            notes_from: host.notes_from,
            awaited_port: host.failed.and_then(|it| it.port),
        };
        (Role::Standby(self), Task::Read(read))
    }

    pub(super) fn handle(mut self, host: &mut Host, event: Event) -> Transition {
        match event {
            Event::Done => self.read(host, Duration::ZERO),
            Event::Followed(Followed {
                lack: Some(Lack::Lasting(lack)),
                ..
            }) if !host.has_joined() => {
                host.effect(Effect::Joined);
                leave(host, Err(SupervisorError::Unfit(lack)))
            }
            Event::Followed(seen) => {
                self.report(host, &seen);
                match seen.suspected.filter(|_| host.orders.stop.is_none()) {
                    Some(suspected) => self.succeed(host, &seen, suspected),
                    None => self.read(host, Duration::ZERO),
                }
            }
            Event::Owning(tenure) => Owner::begin(host, tenure),
            Event::Refused => {
                host.effect(Effect::StopFollowing { is_orderly: false });
                host.join()
            }
            Event::Failed(error) => {
                host.effect(Effect::StopFollowing { is_orderly: false });
                host.after_error(error)
            }
            event => unexpected(&event),
        }
    }

    /// Tells the manager and the operator where this host stands.
    fn report(&mut self, host: &mut Host, seen: &Followed) {
        if seen.sequence == 0 {
            return;
        }
        if seen.is_behind {
            host.effect(Effect::SayRetrying(RunError::Behind.to_string()));
            return host.report_starting(RunError::Behind.to_string());
        }
        host.reach(Progress::Joined);
        host.effect(Effect::Joined);
        host.unread_from = Some(seen.generation);
        let is_cured = host
            .failed
            .take_if(|it| seen.is_port_free || seen.recovered_in > it.generation);
        if is_cured.is_some() {
            host.effect(Effect::Show(Topic::FailedHere, None));
        }
        match &seen.lack {
            Some(lack) => {
                let why = format!("it cannot take over: {}", lack.text());
                if *lack != Lack::Unchecked && self.said_lack.replace(why.clone()).as_ref() != Some(&why) {
                    host.remark(&why);
                }
                host.report_starting(why);
            }
            None => {
                self.said_lack = None;
                host.effect(Effect::Report(Doing::Following {
                    generation: seen.generation,
                    sequence: seen.sequence,
                    requirements: seen.requirements,
                }));
            }
        }
        if seen.may_own && !std::mem::replace(&mut self.is_announced, true) {
            let owner = seen.owner.clone();
            host.say(Notice::StandingBy { owner });
        }
    }

    /// Decides what follows the end of the owner.
    fn succeed(self, host: &mut Host, seen: &Followed, suspected: Suspected) -> Transition {
        // During a pause, the host that ran the program last starts it again. After a crash it is a
        // standby first, since the unit keeps the connection of its dead process for a while.
        let may_take_over = suspected.may_take_over || seen.is_paused && seen.was_last_owner;
        let may_give_up = !host.is_service() || Bug::GivesServiceUp.is_planted();
        match seen.note {
            _ if host.yields() && seen.was_last_owner => {}
            Some(Note::Finished) if seen.is_alike => {
                host.effect(Effect::ReportFinished);
                host.remark("the program has finished or was stopped on another host, and does not run here");
                return leave(host, Ok(Outcome::Finished));
            }
            // A host that was away has not had its turn.
            Some(Note::FailedEverywhere(failure)) if may_give_up && host.failed.is_some() => {
                return leave(host, Err(SupervisorError::Fails { failure }));
            }
            _ if !may_take_over || seen.is_behind || seen.lack.is_some() => {}
            Some(Note::Failed(_)) if host.now < suspected.since + turn_pause(host, seen.generation) => {}
            _ => {
                host.effect(Effect::Admit(Clients::Wait));
                let (notes_from, has_joined) = (host.notes_from, host.has_joined());
                return (
                    Role::Standby(self),
                    Task::TakeOver {
                        notes_from,
                        has_joined,
                    },
                );
            }
        }
        self.read(host, FOLLOW_EVERY)
    }
}

/// How long this host leaves a service that has failed in this generation to the others.
fn turn_pause(host: &Host, generation: u64) -> Duration {
    let failed = host.failed.filter(|_| host.is_service());
    failed.map_or(Duration::ZERO, |failed| {
        let owners_since = generation.saturating_sub(failed.generation);
        TURN_PAUSE / u32::try_from(owners_since + 1).unwrap_or(u32::MAX)
    })
}

fn leave(host: &mut Host, outcome: Result<Outcome, SupervisorError>) -> Transition {
    host.effect(Effect::StopFollowing { is_orderly: true });
    exit(outcome)
}
